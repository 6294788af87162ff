//! What an earlier send with the same `client_msg_id` became. Each conversation remembers 30 days:
//! the latest part in memory, all of it in the store's projection.

use std::collections::{BTreeMap, HashMap, HashSet, VecDeque};
use std::hash::{BuildHasherDefault, Hasher};

use serde::{Deserialize, Serialize};
use wire::command::{Amendment, Draft};
use wire::limits::DEDUPE_MS;
use wire::message::Message;
use wire::{ClientMsgId, Epoch, Position, UserId};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Seen {
    pub seq: u64,
    /// The epoch of the message, as clients see it.
    pub epoch: Epoch,
    /// Milliseconds since 1970.
    pub ts_ms: u64,
    /// A hash of everything that the sender said ([`fingerprint`]).
    pub fingerprint: u64,
    /// Place in the log. A hit from the store counts only if [`crate::shard::Starts::owns`] this
    /// place: the row may be a trace of a message that was lost with its region.
    pub at: Position,
    /// Number of the change; 0 where an older version did not write it down.
    #[serde(default)]
    pub ver: u64,
}

impl Seen {
    /// Whether it is still remembered.
    #[must_use]
    pub fn counts(&self, now_ms: u64) -> bool {
        now_ms.saturating_sub(self.ts_ms) <= DEDUPE_MS
    }
}

/// The same for the same content, on every machine and in every version, because it is stored. It
/// is neither a secret nor a signature: a sender who makes two of their own messages collide harms
/// only themself. It covers the kind of the body: take it before a body is sealed.
#[must_use]
pub fn fingerprint(draft: &Draft) -> u64 {
    let Draft { client_msg_id: _, body, reply_to, thread, mentions, meta, attachments, unknown } =
        draft;
    // Each part is hashed on top of the parts before it, so that no two lists of parts share an
    // input.
    let on = |hash: u64, part: &[u8]| xxh3_64_with_seed(part, hash);
    let seq = |hash: u64, seq: Option<u64>| on(hash, &seq.map_or([0; 8], u64::to_le_bytes));
    let (kind, parts) = body.parts();
    let mut hash = parts.into_iter().fold(u64::from(kind), on);
    hash = seq(hash, *reply_to);
    hash = seq(hash, *thread);
    hash = on(hash, meta.as_deref().unwrap_or_default().as_bytes());
    // The sender writes only the ids.
    for attachment in attachments {
        hash = on(hash.rotate_left(1), attachment.media_id.as_bytes());
    }
    if !unknown.bytes().is_empty() {
        hash = on(!hash, unknown.bytes());
    }
    mentions.iter().fold(hash, |hash, user| on(hash, user.as_str().as_bytes()))
}

/// As [`fingerprint`], of a message that may have been edited since it was sent.
#[must_use]
pub fn fingerprint_of_message(message: &Message) -> u64 {
    match &message.revision {
        Some(revision) => revision.sent_fingerprint,
        None => fingerprint(&message.draft),
    }
}

/// As [`fingerprint`], of a change of the message `seq`.
#[must_use]
pub fn fingerprint_of_amendment(seq: u64, amendment: &Amendment) -> u64 {
    let (kind, content) = match amendment {
        Amendment::Edit(draft) => (1, fingerprint(draft)),
        Amendment::Delete => (2, 0),
        Amendment::React { emoji, active: true } => (3, xxh3_64(emoji.as_bytes())),
        Amendment::React { emoji, active: false } => (4, xxh3_64(emoji.as_bytes())),
    };
    let [seq, kind] = [seq, kind].map(u64::to_le_bytes);
    xxh3_64_with_seed(&[seq, kind].concat(), content)
}

/// Sends remembered in memory, for each conversation.
pub const DEDUPE_RECENT: usize = 512;
/// Sends of which memory knows, for each conversation, at least that they happened: 8 bytes each
/// and their table. Full: it keeps the recent ones, and the senders are preloaded again.
pub const DEDUPE_KNOWN: usize = 65_536;
/// Sends of one sender that are preloaded. The store is asked about each send of one who has more.
pub const PRELOAD_SENDS: usize = 4_096;
/// The same of all senders; each sender counts as one more. So a preload alone never fills the memory.
const PRELOADED_MAX: usize = DEDUPE_KNOWN / 2;

/// The part of the memory that is at hand: what the latest sends became, and hashes of earlier ones.
/// Where the hashes of a sender are complete, a send that is not among them is surely new. Then the
/// store is not asked. A collision of hashes costs one such question and nothing else.
#[derive(Clone, Debug)]
pub struct Dedupe {
    /// By hash. The names beside it tell a collision from a match.
    recent: HashMap<u64, (UserId, ClientMsgId, Seen), AsIs>,
    order: VecDeque<u64>,
    /// Always includes the recent ones.
    known: HashSet<u64, AsIs>,
    /// None while `known` is complete for everybody.
    preloaded: Option<Preloaded>,
}

/// The senders whose earlier sends were read from the store.
#[derive(Clone, Debug, Default)]
struct Preloaded {
    /// Whether all sends of that sender are known.
    senders: BTreeMap<UserId, bool>,
    /// Up to [`PRELOADED_MAX`].
    count: usize,
    /// How often `known` was full.
    generation: u64,
}

/// Permission to read the `client_msg_id`s of a sender from the store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Preload {
    pub sender: UserId,
    /// More are of no use.
    pub limit: usize,
    generation: u64,
}

impl Dedupe {
    /// The memory of a conversation in which nothing was ever sent.
    #[must_use]
    pub fn complete() -> Self {
        let (recent, known) = (HashMap::default(), HashSet::default());
        Self { recent, order: VecDeque::new(), known, preloaded: None }
    }

    /// The memory of a conversation with a past that only the store remembers.
    #[must_use]
    pub fn partial() -> Self {
        Self { preloaded: Some(Preloaded::default()), ..Self::complete() }
    }

    /// Whether nothing was ever sent under this name, so that the store need not be asked.
    #[must_use]
    pub fn is_surely_new(&self, sender: &UserId, client_msg_id: &ClientMsgId) -> bool {
        let is_complete = |preloaded: &Preloaded| preloaded.senders.get(sender) == Some(&true);
        self.preloaded.as_ref().is_none_or(is_complete)
            && !self.known.contains(&key_hash(sender, client_msg_id))
    }

    /// What to read, so that the store need not be asked about this sender again. Call it only
    /// while every send that the store lacks is among the [`DEDUPE_RECENT`] last.
    #[must_use]
    pub fn wants_preload(&self, sender: &UserId) -> Option<Preload> {
        let Preloaded { senders, count, generation } = self.preloaded.as_ref()?;
        let limit = PRELOADED_MAX.saturating_sub(*count).min(PRELOAD_SENDS);
        let preload = || Preload { sender: sender.clone(), limit, generation: *generation };
        (limit > 0 && !senders.contains_key(sender)).then(preload)
    }

    /// Takes what the store has answered; none if the sender has more than the limit.
    pub fn preload(&mut self, asked: Preload, sent: Option<&[ClientMsgId]>) {
        // Sends that were made during the read may be forgotten by now.
        let Some(preloaded) =
            self.preloaded.as_mut().filter(|it| it.generation == asked.generation)
        else {
            return;
        };
        let ids = sent.unwrap_or_default();
        self.known.extend(ids.iter().map(|id| key_hash(&asked.sender, id)));
        preloaded.count += 1 + ids.len();
        preloaded.senders.insert(asked.sender, sent.is_some());
    }

    /// An upper estimate of what it takes in memory, bytes.
    #[must_use]
    pub fn estimated_bytes(&self) -> usize {
        // Names that are too long to stand inline.
        const NAMES_BYTES: usize = 96;
        let recent = size_of::<(u64, (UserId, ClientMsgId, Seen))>() + 1;
        let senders = self.preloaded.as_ref().map_or(0, |preloaded| preloaded.senders.len());
        self.recent.capacity() * recent
            + self.recent.len() * NAMES_BYTES
            + self.order.capacity() * size_of::<u64>()
            + self.known.capacity() * (size_of::<u64>() + 1) * 8 / 7
            + senders * (2 * size_of::<(UserId, bool)>() + NAMES_BYTES)
    }

    /// What this send became, as far as it is at hand.
    #[must_use]
    pub fn find(&self, sender: &UserId, client_msg_id: &ClientMsgId) -> Option<&Seen> {
        let (by, id, seen) = self.recent.get(&key_hash(sender, client_msg_id))?;
        (by == sender && id == client_msg_id).then_some(seen)
    }

    /// Remembers a send, in place of an earlier one under this name, and forgets the oldest over
    /// the bound. Of two names with one hash the newer is at hand; the store answers for the older.
    pub fn remember(&mut self, sender: &UserId, client_msg_id: &ClientMsgId, seen: Seen) {
        let hash = key_hash(sender, client_msg_id);
        if self.known.len() >= DEDUPE_KNOWN {
            self.known = self.order.iter().copied().collect();
            let generation = self.preloaded.as_ref().map_or(0, |it| it.generation) + 1;
            self.preloaded = Some(Preloaded { generation, ..Preloaded::default() });
        }
        self.known.insert(hash);
        // Clones of ids copy inline text or count a reference up; they do not allocate.
        if self.recent.insert(hash, (sender.clone(), client_msg_id.clone(), seen)).is_some() {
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

/// A hasher for keys that are hashes already.
type AsIs = BuildHasherDefault<Hashed>;

#[derive(Clone, Copy, Debug, Default)]
struct Hashed(u64);

impl Hasher for Hashed {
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
    // The sender's hash seeds the other, so that no two pairs share an input.
    xxh3_64_with_seed(client_msg_id.as_str().as_bytes(), xxh3_64(sender.as_str().as_bytes()))
}

#[cfg(test)]
mod tests {
    use wire::codec::Unknown;
    use wire::message::{Body, Opaque};

    use super::*;

    fn seen(seq: u64) -> Seen {
        Seen { seq, epoch: Epoch(1), ts_ms: 1_000, fingerprint: 7, at: Position::default(), ver: 2 }
    }

    fn name(n: usize) -> (UserId, ClientMsgId) {
        (UserId::new(format!("u{}", n % 3)).unwrap(), ClientMsgId::new(format!("m{n}")).unwrap())
    }

    #[test]
    fn what_memory_forgot_is_not_taken_for_new() {
        let mut dedupe = Dedupe::complete();
        for n in 0..DEDUPE_RECENT + 10 {
            let (sender, id) = name(n);
            assert!(dedupe.is_surely_new(&sender, &id));
            dedupe.remember(&sender, &id, seen(n as u64 + 1));
        }
        let (sender, id) = name(3);
        assert_eq!(dedupe.find(&sender, &id), None, "over the bound");
        assert!(!dedupe.is_surely_new(&sender, &id), "but known to have been");
        let (sender, id) = name(DEDUPE_RECENT);
        assert_eq!(dedupe.find(&sender, &id).map(|seen| seen.seq), Some(DEDUPE_RECENT as u64 + 1));
    }

    #[test]
    fn memory_with_a_past_or_too_full_takes_nothing_for_new() {
        let (sender, id) = name(999_999);
        assert!(!Dedupe::partial().is_surely_new(&sender, &id));
        let mut dedupe = Dedupe::complete();
        for n in 0..=DEDUPE_KNOWN {
            let (sender, id) = name(n);
            dedupe.remember(&sender, &id, seen(1));
        }
        assert!(!dedupe.is_surely_new(&sender, &id));
        assert!(dedupe.recent.len() <= DEDUPE_RECENT && dedupe.order.len() <= DEDUPE_RECENT);
    }

    #[test]
    fn a_preloaded_sender_is_known_with_what_they_sent_before_and_during_the_read() {
        let mut dedupe = Dedupe::partial();
        let ((ann, before), (_, during), (_, new)) = (name(0), name(3), name(6));
        let asked = dedupe.wants_preload(&ann).unwrap();
        dedupe.remember(&ann, &during, seen(2));
        dedupe.preload(asked, Some(std::slice::from_ref(&before)));
        assert!(dedupe.is_surely_new(&ann, &new));
        assert!(!dedupe.is_surely_new(&ann, &before) && !dedupe.is_surely_new(&ann, &during));
        let (bob, id) = name(1);
        assert!(!dedupe.is_surely_new(&bob, &id), "another sender");
        dedupe.preload(dedupe.wants_preload(&bob).unwrap(), None);
        assert!(!dedupe.is_surely_new(&bob, &id), "one who has sent too much");
        assert_eq!((dedupe.wants_preload(&ann), dedupe.wants_preload(&bob)), (None, None));
    }

    #[test]
    fn a_preload_that_began_before_memory_was_full_counts_for_nothing() {
        let mut dedupe = Dedupe::partial();
        let (ann, first) = name(0);
        let stale = dedupe.wants_preload(&ann).unwrap();
        for n in 0..=DEDUPE_KNOWN {
            let (sender, id) = name(n);
            dedupe.remember(&sender, &id, seen(1));
        }
        dedupe.preload(stale, Some(&[]));
        assert!(!dedupe.is_surely_new(&ann, &first));
        dedupe.preload(dedupe.wants_preload(&ann).unwrap(), Some(&[]));
        let (_, unprojected) = name(DEDUPE_KNOWN - 1);
        assert!(!dedupe.is_surely_new(&ann, &unprojected), "the recent ones stay known");
    }

    #[test]
    fn preloads_are_bounded_in_sum() {
        let mut dedupe = Dedupe::partial();
        let senders = (0..).map(|n| UserId::new(format!("u{n}")).unwrap());
        for sender in senders {
            let Some(asked) = dedupe.wants_preload(&sender) else { break };
            let sent: Vec<_> = (0..asked.limit).map(|n| name(n).1).collect();
            dedupe.preload(asked, Some(&sent));
        }
        assert!(dedupe.known.len() <= PRELOADED_MAX);
    }

    #[test]
    fn thirty_days_are_remembered_and_no_more() {
        assert!(seen(1).counts(1_000 + DEDUPE_MS));
        assert!(!seen(1).counts(1_001 + DEDUPE_MS));
        assert!(seen(1).counts(0), "a clock that stepped back forgets nothing");
    }

    fn opaque(scheme: &str, content: &'static str) -> Body {
        Body::Opaque(Opaque { scheme: scheme.into(), content: content.into() })
    }

    #[test]
    fn a_fingerprint_tells_every_field_apart() {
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
        // Stored, so it must not change with a version of the hash.
        assert_eq!(fingerprint(&draft), 0x63f0_8fb2_c523_736f);
    }
}
