//! The requests that place a direct conversation.

use super::golden::check_numbered;
use super::samples;
use crate::change::StreamPosition;
use crate::command::{Answer, Command, UserCommand};
use crate::ids::{Epoch, UserId};

#[test]
fn the_placement_of_a_direct_conversation_has_a_stable_encoding() {
    let (conversation, with) = (samples::conversation(), UserId::new("bob").unwrap());
    let blocks = vec![(with.clone(), true, StreamPosition { epoch: Epoch(2), ver: 9 })];
    let place = UserCommand::PlaceDirect { with, shard: Some(conversation.shard) };
    check_numbered("direct_command", vec![("place", Command::from(place))]);
    let answer = Answer::Direct { conversation, is_new: true, blocks };
    check_numbered("direct_answer", vec![("direct", answer)]);
}
