//! The requests that place a direct conversation.

use super::golden::check_numbered;
use super::samples;
use crate::change::StreamPosition;
use crate::command::{Answer, Command, UserCommand};
use crate::ids::{Epoch, UserId};
use crate::stream::ToOwner;
use crate::version::Feature;

#[test]
fn the_placement_of_a_direct_conversation_has_a_stable_encoding() {
    let (conversation, with) = (samples::conversation(), UserId::new("bob").unwrap());
    let blocks = vec![(with.clone(), true, StreamPosition { epoch: Epoch(2), ver: 9 })];
    let place = UserCommand::PlaceDirect { with, shard: Some(conversation.shard) };
    check_numbered("direct_command", vec![("place", Command::from(place))]);
    let answer = Answer::Direct { conversation, is_new: true, blocks };
    check_numbered("direct_answer", vec![("direct", answer)]);
}

#[test]
fn only_a_placement_in_another_shard_needs_the_feature() {
    let conversation = samples::conversation();
    let needs = |shard| {
        let command = UserCommand::PlaceDirect { with: UserId::new("bob").unwrap(), shard }.into();
        ToOwner::Command { rid: 1, actor: samples::actor(), conversation, command, trace: None }
            .needs()
    };
    assert_eq!([needs(Some(conversation.shard)), needs(None)], [Some(Feature::DirectHomes), None]);
}
