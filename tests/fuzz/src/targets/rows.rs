//! Rows in the store: all kinds of projections, and leases.

use std::fmt::Debug;

use conversation::projection::{
    ChangeRow, DedupeRow, DeliveredRow, FactsRow, HeadRow, HomeRow, InboxRow, LastMessageRow,
    MemberRow, MessageRow, Projection, ReadCursorRow, ReadReceiptRow, RoleRow,
};
use conversation::shard::{CoreLease, Fork, Lease};

use crate::golden;

fuzz!(
    golden(include_str!("../../../../crates/protocol/conversation/tests/golden/rows.hex")),
    |input| {
        check_round_trip::<FactsRow>(input);
        check_round_trip::<HeadRow>(input);
        check_round_trip::<LastMessageRow>(input);
        check_round_trip::<MemberRow>(input);
        check_round_trip::<InboxRow>(input);
        check_round_trip::<ReadCursorRow>(input);
        check_round_trip::<ReadReceiptRow>(input);
        check_round_trip::<DeliveredRow>(input);
        check_round_trip::<RoleRow>(input);
        check_round_trip::<HomeRow>(input);
        if let Some(change) = MessageRow::read(input) {
            assert_eq!(change.bytes(), input, "the bytes must be forwarded unchanged");
        }
        ChangeRow::read(input);
        DedupeRow::read(input);
        if let Ok(lease) = postcard::from_bytes::<Lease>(input) {
            let bytes =
                postcard::to_stdvec(&lease).expect("plain data in memory always serializes");
            assert_eq!(postcard::from_bytes(&bytes), Ok(lease));
        }
        let _ = postcard::from_bytes::<CoreLease>(input);
        // The CQL store keeps a lease's forks in a separate column.
        let _ = postcard::from_bytes::<Vec<Fork>>(input);
    }
);

fn check_round_trip<T: Projection<Read = T> + PartialEq + Debug>(value: &[u8]) {
    if let Some(row) = T::read(value) {
        assert_eq!(T::read(&row.value()).as_ref(), Some(&row));
    }
}
