//! Changes for the unit tests.

use wire::change::{Change, Event, Message, Recorded};
use wire::codec::UnknownFields;
use wire::command::Draft;
use wire::{
    ClientMsgId, ConversationId, ConversationKind, Durability, Epoch, RegionId, ShardId, UserId,
    ZoneId,
};

pub(crate) fn change(event: Event) -> Change {
    let shard =
        ShardId { zone: ZoneId(1), home: RegionId(1), durability: Durability::Region, n: 0 };
    let conversation = ConversationId { kind: ConversationKind::Group, shard, unique: [1; 16] };
    Change { conversation, ver: 7, epoch: Epoch(1), ts_ms: 1, event }
}

pub(crate) fn message(seq: u64) -> Recorded {
    let message = Message {
        seq,
        sender: UserId::new("ann").unwrap(),
        device: None,
        draft: Draft::text(ClientMsgId::new("c").unwrap(), "hello"),
        recovered: false,
        reply_no: None,
        revision: None,
        withheld_from: None,
        unknown: UnknownFields::default(),
    };
    change(Event::Message(message)).into()
}
