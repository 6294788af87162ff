//! Stream headers and notices, with which links and streams between nodes begin.

use wire::stream::{Notice, REPORTED_LINKS_MAX, StreamHeader};

use crate::golden;

fuzz!(seeds(), |input| {
    if let Ok(header) = StreamHeader::from_bytes(input) {
        assert_eq!(StreamHeader::from_bytes(&header.to_bytes()), Ok(header));
    }
    if let Ok(notice) = Notice::from_bytes(input) {
        assert!(!matches!(&notice, Notice::Links(links) if links.len() > REPORTED_LINKS_MAX));
        assert_eq!(Notice::from_bytes(&notice.to_bytes()), Ok(notice));
    }
});

fn seeds() -> impl Iterator<Item = Vec<u8>> {
    let samples = [
        include_str!("../../../../crates/protocol/wire/tests/golden/header.hex"),
        include_str!("../../../../crates/protocol/wire/tests/golden/notice.hex"),
    ];
    samples.into_iter().flat_map(golden)
}
