//! Extraction of the node id and serial number from a certificate.

use mesh::fuzzing::{certificate, issued};

fuzz!(seeds(), |input| {
    let Ok((node, serial)) = certificate(input) else { return };
    let name = format!("hearth://mesh/{node}");
    assert!(input.windows(name.len()).any(|part| part == name.as_bytes()), "{name}");
    assert!(serial == "0" || !serial.starts_with('0'));
    assert!(serial.bytes().all(|byte| byte.is_ascii_hexdigit()));
});

fn seeds() -> [Vec<u8>; 2] {
    ["r1/core/2", "r3/edge/west-1"].map(|name| {
        let node = name.parse().expect("a valid node id");
        issued(&node).expect("the CA issues a certificate")
    })
}
