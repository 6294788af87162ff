//! HTTP request bodies.

use std::fmt::Debug;

use edge::fuzzing::body;
use serde::Serialize;
use serde::de::DeserializeOwned;
use wire::ErrorCode;
use wire::client::http::{
    ChangeMembers, ChangeSettings, CreateGroup, CreateInvite, OpenConversation, PostMessage,
    StreamTokenRequest,
};

use crate::ERROR_BYTES_MAX;

const SEEDS: [&str; 7] = [
    r#"{"device_id":"phone"}"#,
    r#"{"kind":"direct","user_id":"bob"}"#,
    r#"{"name":"tea","members":["bob"],"home_region":"eu-west","durability":"multi-region"}"#,
    r#"{"add":["dan"],"remove":["bob"],"roles":{"ann":"admin"}}"#,
    r#"{"name":"Tee","topic":"green","post_policy":"admins","join_policy":"link"}"#,
    r#"{"max_uses":5,"ttl_s":60}"#,
    r#"{"conversation_id":"c","client_msg_id":"m","body":"hi","reply_to":1,"thread":1,"mentions":["bob"],"meta":{"a":[1.0]}}"#,
];

fuzz!(SEEDS, |input| {
    check_round_trip::<StreamTokenRequest>(input);
    check_round_trip::<OpenConversation>(input);
    check_round_trip::<CreateGroup>(input);
    check_round_trip::<ChangeMembers>(input);
    check_round_trip::<ChangeSettings>(input);
    check_round_trip::<CreateInvite>(input);
    check_round_trip::<PostMessage>(input);
    if let Ok(post) = body::<PostMessage>(input)
        && let Some(meta) = post.content.meta
    {
        let text = str::from_utf8(input).expect("parsed input is valid UTF-8");
        assert!(text.contains(meta.text()), "`meta` must be preserved verbatim");
    }
});

/// Checks that an accepted value survives a round trip, and that an error message is short.
fn check_round_trip<T: DeserializeOwned + Serialize + PartialEq + Debug>(input: &[u8]) {
    match body::<T>(input) {
        Ok(read) => {
            let printed =
                serde_json::to_vec(&read).expect("plain data in memory always serializes");
            assert_eq!(body::<T>(&printed), Ok(read));
        }
        Err((code, detail)) => {
            assert_eq!(code, ErrorCode::BadRequest);
            assert!(detail.len() <= ERROR_BYTES_MAX, "{detail}");
        }
    }
}
