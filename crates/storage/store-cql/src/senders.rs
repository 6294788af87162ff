//! Places the rows of a [`Partition::Sender`](conversation::projection::Partition::Sender) so that
//! no CQL partition grows large.
//!
//! A sender's rows in a conversation are hashed over [`PARTS`] shared partitions, which one request
//! can list. Each process writes at most [`ROWS_PER_WINDOW`] rows per hour to one of them, which is
//! 46,080 within the rows' 30 days. Any further row *overflows* into a partition of its own, and
//! leaves a marker that tells a listing that it is incomplete.
//!
//! A lookup reads both places with one request, so writers need not agree on where a row goes.

use std::time::Duration;

use parking_lot::Mutex;
use ring::digest::{SHA256, digest};
use tokio::time::Instant;
use wire::{ConversationId, UserId};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

/// Number of shared partitions of a sender.
pub(super) const PARTS: i8 = 16;
/// The `part` of the partitions that hold a single row.
pub(super) const OVERFLOW_PART: i8 = -1;
/// The `key` of that row. No `client_msg_id` contains this byte.
pub(super) const OVERFLOW_KEY: [u8; 1] = [0xfe];

/// Three regions may each project a single-region shard, and together they stay below the 200,000
/// rows at which ScyllaDB rejects writes.
const ROWS_PER_WINDOW: u8 = 64;
const WINDOW: Duration = Duration::from_secs(60 * 60);
/// Partitions that hash to the same counter share its budget, which only makes them overflow
/// sooner.
const COUNTERS: usize = 1 << 20;

/// Returns the shared partition of the row with this key.
pub(super) fn part_of(key: &[u8]) -> i8 {
    i8::try_from(xxh3_64(key) % u64::from(PARTS.unsigned_abs())).expect("the remainder fits")
}

/// Returns the `sender` column of a row's own partition. It is a hash, because no erasure can find
/// the row of a request that a failover has discarded. Keys contain no colon.
pub(super) fn overflow_name(sender: &UserId, key: &[u8]) -> String {
    let hash = digest(&SHA256, &[key, b":".as_slice(), sender.as_str().as_bytes()].concat());
    let half = hash.as_ref().first_chunk().expect("a digest has 32 bytes");
    format!("{:032x}", u128::from_be_bytes(*half))
}

/// Counts the rows that this process has written to each shared partition in the current window.
#[derive(Default)]
pub(super) struct Budgets(Mutex<Option<Window>>);

struct Window {
    started: Instant,
    rows: Vec<u8>,
}

impl Budgets {
    /// Counts a row. Returns `false` if it must overflow.
    pub(super) fn take(&self, id: ConversationId, sender: &UserId, part: i8, now: Instant) -> bool {
        let seed = xxh3_64_with_seed(&id.to_bytes(), part.unsigned_abs().into());
        let hash = xxh3_64_with_seed(sender.as_str().as_bytes(), seed);
        let index = usize::try_from(hash % COUNTERS as u64).expect("the remainder fits");
        let mut window = self.0.lock();
        window.take_if(|window| now.duration_since(window.started) >= WINDOW);
        let window = window.get_or_insert_with(|| Window { started: now, rows: vec![0; COUNTERS] });
        let has_room = window.rows[index] < ROWS_PER_WINDOW;
        window.rows[index] += u8::from(has_room);
        has_room
    }
}

#[cfg(test)]
mod tests {
    use wire::{ConversationKind, Durability, RegionId, ShardId, ZoneId};

    use super::*;

    #[test]
    fn a_sender_who_targets_one_partition_for_thirty_days_cannot_fill_it() {
        let shard =
            ShardId { zone: ZoneId(1), home: RegionId(1), durability: Durability::Region, n: 0 };
        let id = ConversationId { kind: ConversationKind::Group, shard, unique: [1; 16] };
        let [bot, ann] = ["bot", "ann"].map(|user| UserId::new(user).unwrap());
        let (budgets, start) = (Budgets::default(), Instant::now());
        let times = (0..30 * 24 * 60 * 6).map(|n| start + Duration::from_secs(10 * n));
        let shared = times.filter(|now| budgets.take(id, &bot, 3, *now)).count();
        assert_eq!(shared, 46_080);
        assert!(budgets.take(id, &ann, 3, start), "other senders have their own budget");
    }
}
