//! Ids of conversations, nodes, users and messages. Each id has exactly one textual form.

use wire::{ClientMsgId, ConversationId, NodeId, UserId, limits};

const SEEDS: [&str; 4] =
    ["cnv_ceaacaacaabqaaicamcakbqhbaequcymbuha6", "r1/core/2", "r65535/edge/west-1", "m-1_a"];

fuzz!(SEEDS, |input| {
    if let Ok(id) = ConversationId::from_bytes(input) {
        assert_eq!(id.to_bytes(), input);
        assert_eq!(id.to_string().parse(), Ok(id));
    }
    let Ok(text) = str::from_utf8(input) else { return };
    if let Ok(id) = text.parse::<ConversationId>() {
        assert_eq!(id.to_string(), text);
    }
    if let Ok(id) = text.parse::<NodeId>() {
        assert_eq!(id.to_string(), text);
    }
    if let Ok(id) = UserId::new(text) {
        assert!(id.as_str() == text && (1..=limits::NAME_BYTES).contains(&text.len()));
    }
    if let Ok(id) = ClientMsgId::new(text) {
        assert!(id.as_str() == text && text.len() <= limits::CLIENT_MSG_ID_CHARS);
    }
});
