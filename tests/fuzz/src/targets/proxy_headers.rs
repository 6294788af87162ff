//! The PROXY protocol version 2 header, which a proxy sends at the start of a connection.

use edge::fuzzing::proxy_header;

const SEEDS: [&[u8]; 3] = [
    b"\r\n\r\n\0\r\nQUIT\n\x21\x11\0\x0c\xc0\0\x02\x07\x0a\0\0\x01\0\x50\x01\xbbGET /",
    b"\r\n\r\n\0\r\nQUIT\n\x20\0\0\0",
    b"\r\n\r\n\0\r\nQUIT\n\x21\x21\0\x2c\x20\x01\x0d\xb8\0\0\0\0\0\0\0\0\0\0\0\x07\
      \x20\x01\x0d\xb8\0\0\0\0\0\0\0\0\0\0\0\x08\0\x50\x01\xbb\x04\0\x05hello",
];

fuzz!(SEEDS, |input| {
    let Some((client, length)) = proxy_header(input) else { return };
    // Bytes after the header are not consumed and do not affect the result.
    assert!((16..=input.len()).contains(&length));
    assert_eq!(proxy_header(&input[..length]), Some((client, length)));
    assert_eq!(proxy_header(&input[..length - 1]), None);
});
