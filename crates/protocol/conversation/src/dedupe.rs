//! Deduplication of sends by `client_msg_id`.
//!
//! Each conversation keeps the results of its sends for 30 days. The most recent are cached in
//! memory, and all of them are in the store's projection.

mod known;
mod preload;

use std::collections::{HashMap, HashSet, VecDeque};
use std::hash::{BuildHasherDefault, Hasher};

use serde::{Deserialize, Serialize};
use wire::change::Reactors;
use wire::command::{Amendment, Draft};
use wire::limits::DEDUPE_MS;
use wire::message::Message;
use wire::{ClientMsgId, Epoch, Position, UserId};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use self::known::KnownHashes;
use self::preload::Unread;
pub use self::preload::{Preload, PreloadedPage};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct DedupeEntry {
    pub seq: u64,
    /// The client-visible epoch of the message.
    pub epoch: Epoch,
    /// Milliseconds since the Unix epoch.
    pub ts_ms: u64,
    /// Hash of all content supplied by the sender ([`fingerprint`]).
    pub fingerprint: u64,
    /// Position in the log. An entry read from the store is valid only if
    /// [`crate::shard::Starts::owns`] this position, because the row may belong to a message that
    /// was lost with its region.
    pub at: Position,
    /// The `ver` of the change.
    pub ver: u64,
}

/// The fingerprint of text that was deleted or edited away, which could otherwise be guessed from
/// its hash. It matches every retry.
pub const FORGOTTEN: u64 = 0;

impl DedupeEntry {
    /// Returns whether the entry is still within the deduplication window.
    #[must_use]
    pub fn is_live(&self, now_ms: u64) -> bool {
        now_ms.saturating_sub(self.ts_ms) <= DEDUPE_MS
    }
}

/// Hashes the content of a draft.
///
/// Fingerprints are stored, so the result must be identical on every machine and in every version.
/// The hash is not cryptographic: a sender who makes two of their own messages collide affects
/// nobody else. It includes the kind of the body, so compute it before the body is sealed.
#[must_use]
pub fn fingerprint(draft: &Draft) -> u64 {
    let Draft {
        client_msg_id: _,
        body,
        reply_to,
        thread,
        mentions,
        meta,
        attachments,
        sender_alias: _,
        unknown,
    } = draft;
    // Each part's hash is seeded with the hash of the preceding parts, so different lists of parts
    // never produce the same input.
    let mix = |hash: u64, part: &[u8]| xxh3_64_with_seed(part, hash);
    let seq = |hash: u64, seq: Option<u64>| mix(hash, &seq.map_or([0; 8], u64::to_le_bytes));
    let (kind, parts) = body.parts();
    let mut hash = parts.into_iter().fold(u64::from(kind), mix);
    hash = seq(hash, *reply_to);
    hash = seq(hash, *thread);
    hash = mix(hash, meta.as_deref().unwrap_or_default().as_bytes());
    // The sender supplies only the media ids.
    for attachment in attachments {
        hash = mix(hash.rotate_left(1), attachment.media_id.as_bytes());
    }
    if !unknown.bytes().is_empty() {
        hash = mix(!hash, unknown.bytes());
    }
    mentions.iter().fold(hash, |hash, user| mix(hash, user.as_str().as_bytes()))
}

/// Returns the [`fingerprint`] of a message as originally sent, even if it has been edited since.
#[must_use]
pub fn fingerprint_of_message(message: &Message) -> u64 {
    match &message.revision {
        Some(revision) => revision.sent_fingerprint,
        None => fingerprint(&message.draft),
    }
}

/// Like [`fingerprint`], but for an amendment to message `seq`.
#[must_use]
pub fn fingerprint_of_amendment(seq: u64, amendment: &Amendment) -> u64 {
    let (kind, content) = match amendment {
        Amendment::Edit(edit) => {
            let kept = (u64::from(edit.keeps_mentions) << 8) | (u64::from(edit.keeps_meta) << 9);
            (1 | kept, fingerprint(&edit.draft))
        }
        Amendment::Delete => (2, 0),
        Amendment::React { emoji, active: true } => (3, xxh3_64(emoji.as_bytes())),
        Amendment::React { emoji, active: false } => (4, xxh3_64(emoji.as_bytes())),
    };
    let [seq, kind] = [seq, kind].map(u64::to_le_bytes);
    xxh3_64_with_seed(&[seq, kind].concat(), content)
}

/// Like [`fingerprint_of_amendment`], but for the removal of other users' reactions.
#[must_use]
pub fn fingerprint_of_removal(seq: u64, emoji: &str, of: &Reactors) -> u64 {
    let user = match of {
        Reactors::User(user) => user.as_str(),
        Reactors::All => "",
    };
    let request = [&seq.to_le_bytes()[..], user.as_bytes()].concat();
    xxh3_64_with_seed(&request, !xxh3_64(emoji.as_bytes()))
}

/// Number of recent sends per conversation whose results are cached in memory.
pub const DEDUPE_RECENT: usize = 512;
/// Maximum number of send hashes kept per conversation. When the set is full, only the recent sends
/// are kept and the others must be preloaded again.
pub const DEDUPE_KNOWN: usize = 10_000_000;

/// The in-memory deduplication cache: the results of the most recent sends, and hashes of earlier
/// ones.
///
/// If the hashes are complete, a send that is not among them is certainly new and
/// needs no store lookup. A hash collision costs only one extra lookup.
#[derive(Clone, Debug)]
pub struct Dedupe {
    /// Recent sends by key hash. The sender and id are stored to distinguish a collision from a
    /// match.
    recent: HashMap<u64, (UserId, ClientMsgId, DedupeEntry), IdentityHash>,
    order: VecDeque<u64>,
    /// Key hashes of known sends. Always includes those in `recent`.
    known: KnownHashes,
    /// `None` while `known` covers every change.
    unread: Option<Unread>,
}

impl Dedupe {
    /// Creates the cache for a conversation that has no sends yet.
    #[must_use]
    pub fn complete() -> Self {
        let (recent, known) = (HashMap::default(), KnownHashes::Exact(HashSet::default()));
        Self { recent, order: VecDeque::new(), known, unread: None }
    }

    /// Creates the cache for a conversation whose changes up to `head_ver` are only in the store.
    #[must_use]
    pub fn partial(head_ver: u64) -> Self {
        Self { unread: Some(Unread::up_to(head_ver)), ..Self::complete() }
    }

    /// Returns whether this sender has certainly not used this id within the deduplication window,
    /// so that no store lookup is needed.
    #[must_use]
    pub fn is_surely_new(&self, sender: &UserId, client_msg_id: &ClientMsgId) -> bool {
        self.unread.is_none_or(|unread| unread.has_expired)
            && !self.known.may_contain(key_hash(sender, client_msg_id))
    }

    /// Like [`Dedupe::is_surely_new`], regardless of the window.
    pub(crate) fn was_never_used(&self, sender: &UserId, client_msg_id: &ClientMsgId) -> bool {
        self.unread.is_none() && self.is_surely_new(sender, client_msg_id)
    }

    /// Returns an upper estimate of the memory used, in bytes.
    #[must_use]
    pub fn estimated_bytes(&self) -> usize {
        // Heap space for ids that are too long to be stored inline.
        const ID_HEAP_BYTES: usize = 96;
        let recent = size_of::<(u64, (UserId, ClientMsgId, DedupeEntry))>() + 1;
        self.recent.capacity() * recent
            + self.recent.len() * ID_HEAP_BYTES
            + self.order.capacity() * size_of::<u64>()
            + self.known.estimated_bytes()
    }

    /// Returns the result of this send if it is cached.
    #[must_use]
    pub fn find(&self, sender: &UserId, client_msg_id: &ClientMsgId) -> Option<&DedupeEntry> {
        let (entry_sender, id, entry) = self.recent.get(&key_hash(sender, client_msg_id))?;
        (entry_sender == sender && id == client_msg_id).then_some(entry)
    }

    /// Clears the fingerprint of a cached send, or drops the send if its row `is_removed`.
    pub(crate) fn forget(
        &mut self,
        sender: &UserId,
        client_msg_id: &ClientMsgId,
        is_removed: bool,
    ) {
        if self.find(sender, client_msg_id).is_none() {
            return;
        }
        let hash = key_hash(sender, client_msg_id);
        if is_removed {
            self.recent.remove(&hash);
            self.order.retain(|other| *other != hash);
        } else if let Some((_, _, entry)) = self.recent.get_mut(&hash) {
            entry.fingerprint = FORGOTTEN;
        }
    }

    /// Caches a send, replacing any earlier one with the same key, and evicts the oldest entry if
    /// the cache is full. If two keys have the same hash, the newer is cached and the older must be
    /// looked up in the store.
    pub fn insert(&mut self, sender: &UserId, client_msg_id: &ClientMsgId, entry: DedupeEntry) {
        let hash = key_hash(sender, client_msg_id);
        if self.known.len() >= DEDUPE_KNOWN {
            self.forget_hashes(entry.ver);
        }
        self.known.insert(hash);
        // Cloning an id copies inline text or increments a reference count. It does not allocate.
        if self.recent.insert(hash, (sender.clone(), client_msg_id.clone(), entry)).is_some() {
            return;
        }
        self.order.push_back(hash);
        if self.order.len() > DEDUPE_RECENT
            && let Some(oldest) = self.order.pop_front()
        {
            self.recent.remove(&oldest);
        }
    }
}

/// A pass-through hasher for keys that are already hashes.
type IdentityHash = BuildHasherDefault<IdentityHasher>;

#[derive(Clone, Copy, Debug, Default)]
struct IdentityHasher(u64);

impl Hasher for IdentityHasher {
    fn write(&mut self, bytes: &[u8]) {
        self.0 = xxh3_64_with_seed(bytes, self.0);
    }

    fn write_u64(&mut self, hash: u64) {
        self.0 = hash;
    }

    fn finish(&self) -> u64 {
        self.0
    }
}

fn key_hash(sender: &UserId, client_msg_id: &ClientMsgId) -> u64 {
    // The sender's hash seeds the id's hash, so different pairs never produce the same input.
    xxh3_64_with_seed(client_msg_id.as_str().as_bytes(), xxh3_64(sender.as_str().as_bytes()))
}

#[cfg(test)]
mod tests {
    use wire::codec::Unknown;
    use wire::command::Edit;
    use wire::message::{Body, Opaque};

    use super::*;

    fn entry(seq: u64) -> DedupeEntry {
        DedupeEntry {
            seq,
            epoch: Epoch(1),
            ts_ms: 1_000,
            fingerprint: 7,
            at: Position::default(),
            ver: 2,
        }
    }

    fn send_key(n: usize) -> (UserId, ClientMsgId) {
        (UserId::new(format!("u{}", n % 3)).unwrap(), ClientMsgId::new(format!("m{n}")).unwrap())
    }

    #[test]
    fn an_evicted_send_is_not_treated_as_new() {
        let mut dedupe = Dedupe::complete();
        for n in 0..DEDUPE_RECENT + 10 {
            let (sender, id) = send_key(n);
            assert!(dedupe.is_surely_new(&sender, &id));
            dedupe.insert(&sender, &id, entry(n as u64 + 1));
        }
        let (sender, id) = send_key(3);
        assert_eq!(dedupe.find(&sender, &id), None, "the entry was evicted");
        assert!(!dedupe.is_surely_new(&sender, &id), "its hash is still known");
        let (sender, id) = send_key(DEDUPE_RECENT);
        assert_eq!(dedupe.find(&sender, &id).map(|seen| seen.seq), Some(DEDUPE_RECENT as u64 + 1));
    }

    #[test]
    fn a_partial_or_overflowed_cache_treats_no_send_as_new() {
        let (sender, id) = send_key(999_999);
        assert!(!Dedupe::partial(1).is_surely_new(&sender, &id));
        let mut dedupe = Dedupe::complete();
        dedupe.known = KnownHashes::empty_filter(DEDUPE_KNOWN - DEDUPE_RECENT);
        for n in 0..=DEDUPE_RECENT {
            let (sender, id) = send_key(n);
            dedupe.insert(&sender, &id, entry(1));
        }
        assert!(!dedupe.is_surely_new(&sender, &id));
        assert!(dedupe.recent.len() <= DEDUPE_RECENT && dedupe.order.len() <= DEDUPE_RECENT);
    }

    #[test]
    fn entries_expire_after_thirty_days() {
        assert!(entry(1).is_live(1_000 + DEDUPE_MS));
        assert!(!entry(1).is_live(1_001 + DEDUPE_MS));
        assert!(entry(1).is_live(0), "a backward clock step does not expire entries");
    }

    fn opaque(scheme: &str, content: &'static str) -> Body {
        Body::Opaque(Opaque { scheme: scheme.into(), content: content.into() })
    }

    #[test]
    fn a_fingerprint_depends_on_every_field() {
        let draft = Draft::text(ClientMsgId::new("x").unwrap(), "ab");
        let draft = Draft { reply_to: Some(1), ..draft };
        let others = [
            Draft { body: "a".into(), meta: Some("b".into()), ..draft.clone() },
            Draft { reply_to: None, thread: Some(1), ..draft.clone() },
            Draft { mentions: vec![UserId::new("ab").unwrap()], ..draft.clone() },
            Draft {
                attachments: vec![wire::message::Attachment::unresolved("ab")],
                ..draft.clone()
            },
            Draft { meta: Some("{}".into()), ..draft.clone() },
            Draft { body: opaque("", "ab"), ..draft.clone() },
            Draft { body: opaque("a", "b"), ..draft.clone() },
            Draft { body: Body::Unknown(Unknown::new(4711, &b"ab"[..])), ..draft.clone() },
        ];
        for other in &others {
            assert_ne!(fingerprint(&draft), fingerprint(other), "{other:?}");
        }
        // Fingerprints are stored, so this value must not change when the hash library is upgraded.
        assert_eq!(fingerprint(&draft), 0x63f0_8fb2_c523_736f);
    }

    #[test]
    fn different_amendments_have_different_fingerprints() {
        let edit = |keeps_mentions, keeps_meta| {
            let draft = Draft::text(ClientMsgId::new("x").unwrap(), "ab");
            Amendment::Edit(Edit { draft, keeps_mentions, keeps_meta })
        };
        let react = |active| Amendment::React { emoji: "👍".into(), active };
        let amendments = [
            edit(false, false),
            edit(true, false),
            edit(false, true),
            edit(true, true),
            react(true),
            react(false),
            Amendment::Delete,
        ];
        let hashes = amendments.each_ref().map(|it| fingerprint_of_amendment(1, it));
        assert_eq!(HashSet::from(hashes).len(), amendments.len());
    }

    #[test]
    fn a_hash_collision_is_not_a_duplicate() {
        let ((sender, id), (other_sender, other_id)) = (send_key(0), send_key(1));
        for cached in [(sender.clone(), other_id, entry(1)), (other_sender, id.clone(), entry(1))] {
            let mut dedupe = Dedupe::complete();
            dedupe.recent.insert(key_hash(&sender, &id), cached);
            assert_eq!(dedupe.find(&sender, &id), None);
        }
    }
}
