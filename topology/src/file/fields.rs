//! The fields of a world file. The reader refuses any other field, and the reference is printed
//! from this list.

/// One field of a section.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Field {
    /// The section: empty for the top of the file, `region` for `[[region]]`.
    pub section: &'static str,
    /// Its key.
    pub key: &'static str,
    /// Its form.
    pub example: &'static str,
    /// The default; none: the field is required, unless `optional`.
    pub default: Option<&'static str>,
    /// It may be left out although it has no default.
    pub optional: bool,
    /// What it means.
    pub doc: &'static str,
}

const fn must(
    section: &'static str,
    key: &'static str,
    example: &'static str,
    doc: &'static str,
) -> Field {
    Field { section, key, example, default: None, optional: false, doc }
}

const fn may(
    section: &'static str,
    key: &'static str,
    example: &'static str,
    doc: &'static str,
) -> Field {
    Field { section, key, example, default: None, optional: true, doc }
}

const fn or(
    section: &'static str,
    key: &'static str,
    default: &'static str,
    doc: &'static str,
) -> Field {
    Field { section, key, example: default, default: Some(default), optional: false, doc }
}

/// Every field there is, in the order of the reference.
pub const FIELDS: &[Field] = &[
    must("", "name", r#""three-regions""#, "What people call the world."),
    must("region", "id", "1", "Its number in ids and certificates, from 1; never reused."),
    must(
        "region",
        "name",
        r#""eu-west""#,
        "What people call it, of a-z, 0-9 and -; also the name of its folder.",
    ),
    must("region", "lat", "53.35", "Degrees north, -90 to 90."),
    must("region", "lon", "-6.26", "Degrees east, -180 to 180."),
    or("region", "cores", "2", "How many cores it starts with, 1 to 64."),
    or("region", "edges", "1", "How many edges it starts with, 1 to 64."),
    or(
        "region",
        "successors",
        "[]",
        "Who serves its multi-region conversations when it is lost, best first; regions left out come after, nearest first.",
    ),
    must("zone", "id", "1", "Its number in ids, from 1; never reused."),
    must("zone", "name", r#""global""#, "What people call it, of a-z, 0-9 and -."),
    must("zone", "regions", r#"["eu-west"]"#, "Where its data may rest. Append, never reorder."),
    or(
        "zone",
        "transit",
        r#""allow""#,
        "Whether edges of other regions may carry its frames: \"allow\" or \"deny\".",
    ),
    or("zone", "shards", "4", "Shards per home region and durability class, 1 to 1024."),
    or(
        "zone",
        "fence",
        r#""read""#,
        "How owners of multi-region conversations make sure that they still are: \"read\" the fence at every commit, which \
         trusts no clock, or hold a timed \"lease\", which saves a round trip and trusts that no clock is far off.",
    ),
    may(
        "zone",
        "max_rpo_s",
        "60",
        "A lost region of the zone is failed over by itself if no more than its last so many seconds may be missing of its \
         single-region shards, 10 to 65535. Left out: only operators do that.",
    ),
    or(
        "zone",
        "log_days",
        "14",
        "How long the logs of its shards keep what everyone has read, 1 to 30 days: so late may a lost region return with \
         messages that it alone has.",
    ),
    may(
        "zone",
        "founding_regions",
        r#"["eu-west"]"#,
        "The regions it had when it first held data; direct conversations and users' own streams are spread over these \
         for ever. All of `regions` when left out: set it before you append one.",
    ),
    may("zone", "founding_shards", "4", "The `shards` it had when it first held data. As above."),
    must("tenant", "name", r#""demo""#, "Its name in tokens, 1 to 128 bytes."),
    must("tenant", "zone", r#""global""#, "Where its data may rest."),
    must(
        "tenant",
        "durability",
        r#""multi-region""#,
        "The class of its conversations: \"region\" or \"multi-region\".",
    ),
    may(
        "tenant",
        "home",
        r#""eu-west""#,
        "Where its groups are born; where their creator is, when left out.",
    ),
    may(
        "tenant",
        "issuer",
        r#""https://id.example.org""#,
        "The `iss` of its users' tokens, if these have the claim `tenant`; needs jwks_file or jwks. [[issuer]] fits any provider.",
    ),
    may(
        "tenant",
        "jwks_file",
        r#""example.jwks.json""#,
        "The issuer's public keys (RFC 7517), relative to this file.",
    ),
    may("tenant", "jwks", r#"'{"keys":[]}'"#, "The issuer's public keys, here."),
    may(
        "tenant",
        "client_id",
        r#""hearth-web""#,
        "The public client with which pages sign in at the issuer. `GET /v1/config` then names the tenant to anybody.",
    ),
    may(
        "tenant",
        "scopes",
        r#""openid offline_access""#,
        "What that client asks for; `openid` when left out.",
    ),
    may(
        "tenant",
        "resource",
        r#""https://chat.example.org""#,
        "The resource indicator that it sends (RFC 8707).",
    ),
    or(
        "tenant",
        "known_members_only",
        "false",
        "Whether only users who have shown a token once can be added to a conversation. Others: `not_found`.",
    ),
    or(
        "tenant",
        "directory",
        r#""off""#,
        "Whether its users may look for each other by name: \"on\" or \"off\".",
    ),
    or(
        "tenant",
        "sends_per_second",
        "20",
        "Messages that a user may send in a second. Over it: `rate_limited`, as for all below.",
    ),
    or("tenant", "sends_burst", "60", "Messages that a user may send at once, after a pause."),
    may(
        "tenant",
        "tenant_sends_per_second",
        "5000",
        "Messages that all its users may send in a second at one edge. Left out: no limit.",
    ),
    or(
        "tenant",
        "conversations_per_minute",
        "5",
        "Conversations that a user may open in a minute.",
    ),
    or(
        "tenant",
        "conversations_burst",
        "50",
        "Conversations that a user may open at once, after a pause.",
    ),
    or(
        "tenant",
        "members_added_per_hour",
        "10000",
        "Users that a user may add to conversations in an hour.",
    ),
    or("tenant", "requests_per_minute", "600", "HTTP requests that a user may make in a minute."),
    or(
        "tenant",
        "frames_per_second",
        "50",
        "Frames other than messages that a user may send in a second.",
    ),
    or(
        "tenant",
        "sessions_per_device_type",
        "10",
        "Sessions that a user may have at one edge from devices of one type: the part of `device_id` before the first digit, - or _.",
    ),
    or(
        "tenant",
        "conversations_per_user",
        "10000",
        "Conversations that a user may be in when they open another.",
    ),
    or("tenant", "bot_sends_per_second", "50", "Messages of a bot in a second."),
    or("tenant", "bot_sends_burst", "150", "Messages of a bot at once."),
    or("tenant", "bot_requests_per_minute", "3000", "HTTP requests of a bot in a minute."),
    may(
        "tenant",
        "edit_window_s",
        "172800",
        "How long authors may edit a message, in seconds; 0: never. For ever, when left out.",
    ),
    must(
        "issuer",
        "url",
        r#""https://id.example.org/realms/acme""#,
        "The `iss` of an identity provider's tokens, byte for byte. Edges find its keys there by OpenID Connect Discovery.",
    ),
    must(
        "issuer",
        "tenant",
        r#""demo""#,
        "The tenant that it signs for. One provider of several tenants stands once for each.",
    ),
    may(
        "issuer",
        "jwks_file",
        r#""example.jwks.json""#,
        "Its public keys, relative to this file, in place of discovery.",
    ),
    may("issuer", "jwks", r#"'{"keys":[]}'"#, "Its public keys, here, in place of discovery."),
    may(
        "issuer",
        "audience",
        r#"["hearth"]"#,
        "A token's `aud` has one of these. Left out: `hearth`, or any if `clients` is given.",
    ),
    may("issuer", "clients", r#"["hearth-web"]"#, "A token was issued to one of these clients."),
    or("issuer", "client_claim", r#""client_id""#, "The claim that names that client."),
    may(
        "issuer",
        "require",
        r#"{ org_id = "org_acme" }"#,
        "Claims that a token of this tenant has, each with a value or a list of allowed values. A name that starts with / is a JSON pointer.",
    ),
    or(
        "issuer",
        "user_claim",
        r#""sub""#,
        "The claim that names the user. Users must not be able to change it.",
    ),
    may(
        "issuer",
        "user_prefix",
        r#""partner:""#,
        "Stands before that name, so that two providers of a tenant cannot name each other's users.",
    ),
    may(
        "issuer",
        "client_id",
        r#""hearth-web""#,
        "The public client with which the chat page signs in there. `GET /v1/config` then names the provider to anybody.",
    ),
    may(
        "issuer",
        "name",
        r#""Acme""#,
        "What the sign-in button says; the tenant's name when left out.",
    ),
    may(
        "issuer",
        "scopes",
        r#""openid offline_access""#,
        "What that client asks for; `openid` when left out.",
    ),
    may(
        "issuer",
        "resource",
        r#""https://chat.example.org""#,
        "The resource indicator that it sends (RFC 8707).",
    ),
    must(
        "link",
        "between",
        r#"["eu-west", "us-east"]"#,
        "The two regions; both directions are alike.",
    ),
    must("link", "delay_ms", "34", "One way, milliseconds, 0 to 10000."),
    or("link", "loss", "0.0", "Share of datagrams lost, from 0 to below 1."),
];

/// The fields of a section.
pub(super) fn of(section: &str) -> impl Iterator<Item = &'static Field> {
    FIELDS.iter().filter(move |field| field.section == section)
}

/// The reference of the format, for people.
#[must_use]
pub fn reference() -> String {
    let mut text = String::new();
    let mut section = "";
    for field in FIELDS {
        if field.section != section {
            section = field.section;
            text.push_str(&format!("\n[[{section}]]\n"));
        }
        let presence = match (field.default, field.optional) {
            (Some(_), _) => "default",
            (None, true) => "optional",
            (None, false) => "required",
        };
        text.push_str(&format!("{} = {}  # {presence}. {}\n", field.key, field.example, field.doc));
    }
    text
}
