//! Length-prefixed frames on streams between nodes, split into arbitrary chunks as the network
//! delivers them.

use mesh::fuzzing::frames;

use crate::{join_parts, parts};

const LIMIT: usize = 64;

fuzz!(seeds(), |input| {
    let chunks: Vec<&[u8]> = parts(input).collect();
    let (found, readable) = frames(chunks.iter().copied(), LIMIT);
    assert!(found.iter().all(|frame| frame.len() <= LIMIT));
    // The frames must not depend on how the stream is split.
    assert_eq!(frames([&chunks.concat()[..]], LIMIT), (found, readable));
});

fn seeds() -> [Vec<u8>; 2] {
    let stream = b"\0\0\0\x03one\0\0\0\0\0\0\0\x05three";
    [join_parts(stream.chunks(3)), join_parts([stream, &b"\xff\xff\xff\xffx"[..]])]
}
