//! The types that appear in the API.

use schemars::generate::SchemaSettings;
use schemars::{JsonSchema, SchemaGenerator};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use wire::client::{
    Envelope, Request, accounts, check, content, directory, event, http, media, mls, person,
    read_state, request, rights, thread,
};

use crate::documents::{LOCAL_REF_PREFIX, Schemas};
use crate::normalize::normalize;

/// A type of `wire::client`.
struct Type {
    name: String,
    add_schema: fn(&mut SchemaGenerator),
    reserialize: fn(Value) -> serde_json::Result<Value>,
}

fn api_type<T: JsonSchema + Serialize + DeserializeOwned>() -> Type {
    Type {
        name: T::schema_name().into(),
        add_schema: |generator| drop(generator.subschema_for::<T>()),
        reserialize: |value| serde_json::to_value(serde_json::from_value::<T>(value)?),
    }
}

macro_rules! types {
    ($($module:ident: $($name:ident)+;)+) => { vec![$($(api_type::<$module::$name>()),+),+] };
}

/// Types that clients send. A field is required if the server cannot parse the type without it.
fn requests() -> Vec<Type> {
    types! {
        accounts: ChangePassword CheckInvitation CreateAccount CreateInvitation LoginRequest
            PatchAccount RefreshRequest ResetPassword;
        content: AttachmentPayload MessageContent;
        http: ChangeMembers ChangeSettings CreateGroup CreateInvite DevTokenRequest EditMessage
            OpenConversation PostMessage StreamTokenRequest;
        media: CreateMedia;
        mls: ClaimKeyPackages PostCommit PostJoin PostReset PostUnprocessable PostUnreadable
            PutApproval PutIdentity PutKeyPackages QueryIdentities;
        person: PatchConversationSettings PatchMe PatchUserSettings;
        read_state: PostReceipt PostTyping;
        rights: PutBan;
        request: DeletePayload EditPayload PresenceSetPayload PresenceWatchPayload ReactPayload
            ReceiptSendPayload RenewTokenPayload ResumePayload SyncPayload TypingSendPayload;
    }
}

/// Types that the server sends. A field is required if the server always writes it.
fn responses() -> Vec<Type> {
    let mut types = types! {
        check: CheckPayload CheckRequest;
        directory: ConversationEntry ConversationsResponse GroupEntry GroupsResponse;
        accounts: AccountCode AccountCreated AccountEntry AccountsResponse InvitationEntry
            InvitationResponse InvitationsResponse LoginResponse;
        event: AckPayload AddedPayload BehindPayload DeletedPayload EditedPayload ErrorPayload
            GoawayPayload GroupPayload Hello HelloLimits JoinedPayload LeftPayload MemberPayload
            Listing MessagePayload PongPayload PresencePayload PresenceResponse
            ReactionEntry ReactionPayload ReceiptPayload
            SettingsPayload SyncDonePayload SyncResetPayload TokenRenewedPayload TypingPayload
            UpdatedPayload;
        http: ChangesResponse ConfigResponse DevTokenResponse DeviceReceipt DeviceView
            DevicesResponse EdgeEntry HistoryResponse InboxEntry InboxResponse InviteResponse
            IssuerEntry LastEntry LimitsResponse PollResponse Problem ReceiptsEntry ReceiptsResponse
            StreamTokenResponse BackupsResponse;
        media: MediaPayload Upload UploadPart UploadResponse;
        mls: ClaimedKeyPackage ClaimedKeyPackages CommitAck HandshakeResponse KeyPackageCount
            MlsCommitPayload MlsDeviceEntry MlsGroupResponse MlsLostPayload MlsProposalPayload
            MlsResetPayload MlsUnreadablePayload MlsWelcomePayload SealedCommitResponse
            Identities IdentityDevice IdentityEntry IdentityResponse;
        person: BlockedPayload BlocksResponse ConversationSettingsPayload MePayload UserPayload
            UserSettingsPayload UsersResponse;
        read_state: UnreadResponse;
        rights: BanEntry BansResponse InviteEntry InvitePreview InvitesResponse PausedInvitesResponse PermissionsResponse
            ReactorsResponse;
        thread: ConversationThreadEntry ConversationThreadsResponse MentionEntry MentionsResponse
            ThreadEntry ThreadPayload ThreadsResponse;
    };
    types.push(api_type::<Envelope<Value>>());
    types
}

/// Returns the schema of every API type by name, with its examples.
pub fn schemas() -> Schemas {
    let settings =
        SchemaSettings::draft2020_12().with(|it| it.definitions_path = LOCAL_REF_PREFIX.into());
    let mut sent = settings.clone().for_deserialize().into_generator();
    let mut received = settings.for_serialize().into_generator();
    requests().iter().for_each(|it| (it.add_schema)(&mut sent));
    responses().iter().for_each(|it| (it.add_schema)(&mut received));
    sent.subschema_for::<wire::client::request::RawEnvelope<'_>>();
    hooks::add_schemas(&mut sent, &mut received);
    compliance::add_schemas(&mut sent, &mut received);
    moderation::add_schemas(&mut sent, &mut received);
    search::add_schemas(&mut received);

    // A type that travels in both directions is described as a request, which has the constraints.
    let mut schemas = normalize(received.take_definitions(false), false);
    schemas.extend(normalize(sent.take_definitions(false), true));
    for (name, examples) in examples() {
        let schema = schemas.get_mut(&name);
        schema.unwrap_or_else(|| panic!("examples.yaml: {name} has no schema"))["examples"] =
            examples;
    }
    schemas
}

/// Returns the list of examples of each type.
pub(crate) fn examples() -> Schemas {
    serde_saphyr::from_str(include_str!("../examples.yaml")).expect("examples.yaml is valid")
}

/// Checks that an example of a `wire::client` type deserializes and then serializes to the same
/// JSON. Returns `None` if there is no such type.
pub fn round_trip(name: &str, example: &Value) -> Option<Result<(), String>> {
    if name == "ClientEnvelope" {
        let parsed = Request::parse(&example.to_string());
        return Some(parsed.map(drop).map_err(|error| format!("{example}: {error}")));
    }
    let found = requests().into_iter().chain(responses()).find(|it| it.name == name)?;
    Some(match (found.reserialize)(example.clone()) {
        Ok(output) if output == *example => Ok(()),
        Ok(output) => Err(format!("{example} is serialized as {output}")),
        Err(error) => Err(format!("{example}: {error}")),
    })
}
