//! The byte stream of an MQTT client, including the topics and payloads of its packets.

use edge::fuzzing::mqtt;

fuzz!(seeds(), |input| {
    let whole = mqtt([input].into_iter());
    assert!(whole.1.is_none_or(|reason| reason >= 0x80), "{whole:?}");
    assert_eq!(mqtt(input.chunks(7)), whole, "the result must not depend on the size of the reads");
});

fn seeds() -> Vec<Vec<u8>> {
    let id = wire::ConversationId::from_bytes(&[&[0x10][..], &[0; 22]].concat());
    let topic = format!("c/{}", id.expect("a valid ID"));
    let topic = [&[0, topic.len() as u8], topic.as_bytes()].concat();
    let json = br#"{"client_msg_id":"a","body":"hi","meta":{"n":[1]}}"#;
    let v3 = [
        packet(0x10, &[b"\0\x04MQTT\x04\xc4\0\x3c\0\x01d\0\x01w\0\x01x\0\x01u\0\x01p"]),
        packet(0x82, &[b"\0\x01\0\x03c/+\x01", &topic, b"\0"]),
        packet(0x32, &[&topic, b"\0\x02", json]),
        packet(0x40, &[b"\0\x03"]),
        packet(0xa2, &[b"\0\x04\0\x01u"]),
        packet(0xc0, &[]),
        packet(0xe0, &[]),
    ];
    let v5 = [
        packet(0x10, &[b"\0\x04MQTT\x05\x40\0\x3c\x08\x11\0\0\0\x09\x21\0\x02\0\x01d\0\x01p"]),
        packet(0x82, &[b"\0\x01\0\0\x0a$share/g/u\x05"]),
        packet(0x3a, &[&topic, b"\0\x02\x0e\x09\0\x01a\x26\0\x04cmid\0\x01bhi"]),
        packet(0x40, &[b"\0\x03\x80\0"]),
        packet(0xa2, &[b"\0\x04\0\0\x01u"]),
        packet(0xf0, &[b"\x19\x08\x15\0\x01m\x16\0\x01t"]),
        packet(0xe0, &[b"\0\x05\x11\0\0\0\x01"]),
    ];
    let seeds = vec![v3.concat(), v5.concat()];
    assert!(seeds.iter().all(|seed| mqtt([&seed[..]].into_iter()) == (7, None)));
    seeds
}

fn packet(first_byte: u8, parts: &[&[u8]]) -> Vec<u8> {
    let body = parts.concat();
    [vec![first_byte, u8::try_from(body.len()).expect("a short sample")], body].concat()
}
