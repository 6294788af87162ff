//! WebSocket frames that clients send after the upgrade, including fragmented messages.

use edge::fuzzing::websocket;
use wire::limits;

use crate::documented_frames;

fuzz!(seeds(), |input| {
    let mut texts = 0;
    let code = websocket(input, |text| {
        assert!(text.len() <= limits::FRAME_BYTES);
        texts += text.len();
    });
    assert!(texts <= input.len());
    assert!(matches!(code, None | Some(1002 | 1003 | 1007 | 1009)), "{code:?}");
});

fn seeds() -> Vec<Vec<u8>> {
    let [text, binary, close, ping, pong] = [0x81, 0x82, 0x88, 0x89, 0x8a];
    let fragments = [frame(0x01, b"{\"type\":"), frame(ping, b""), frame(0x80, b"\"ping\"}")];
    let mut seeds: Vec<_> = documented_frames().map(|json| frame(text, json.as_bytes())).collect();
    seeds.push(fragments.concat());
    seeds.push([frame(ping, b"?"), frame(pong, b"!"), frame(close, b"\x03\xe8bye")].concat());
    seeds.push(frame(binary, b"\0"));
    seeds
}

/// Builds a frame with an all-zero mask, which leaves the payload unchanged.
fn frame(head: u8, payload: &[u8]) -> Vec<u8> {
    let mut frame = vec![head];
    match u8::try_from(payload.len()) {
        Ok(short @ 0..=125) => frame.push(0x80 | short),
        _ => {
            frame.push(0x80 | 126);
            frame.extend(u16::try_from(payload.len()).expect("a short sample").to_be_bytes());
        }
    }
    frame.extend([0; 4]);
    frame.extend(payload);
    frame
}
