//! MQTT over a WebSocket, against an owner that fails.

use futures_util::{SinkExt as _, StreamExt as _};
use net::{Net as _, OsNet};
use tokio_tungstenite::client_async;
use tokio_tungstenite::tungstenite::{ClientRequestBuilder, Message};

use crate::harness::{Harness, TIMEOUT};

fn string(text: &str) -> Vec<u8> {
    [&u16::try_from(text.len()).unwrap().to_be_bytes(), text.as_bytes()].concat()
}

/// Encodes a packet of less than 16 KiB.
fn packet(first_byte: u8, body: &[u8]) -> Vec<u8> {
    let [low, high] = [body.len() % 128, body.len() / 128].map(|it| u8::try_from(it).unwrap());
    let length = if high == 0 { vec![low] } else { vec![low | 0x80, high] };
    [&[first_byte], &length[..], body].concat()
}

#[tokio::test]
async fn pipelined_messages_do_not_overtake_one_that_overload_has_failed() {
    let harness = Harness::start().await;
    let (group, token) = (harness.group("ann", &[]), harness.token("ann"));
    let address = harness.edge.local_addr();
    let request = ClientRequestBuilder::new("ws://edge/v1/mqtt".parse().unwrap());
    let stream = OsNet.connect(address).await.unwrap();
    let (mut socket, _) = client_async(request.with_sub_protocol("mqtt"), stream).await.unwrap();
    let connect = [string("MQTT"), vec![4, 0xc2, 0, 0], string(""), string("ann"), string(&token)];
    socket.send(Message::binary(packet(0x10, &connect.concat()))).await.unwrap();
    let connack = tokio::time::timeout(TIMEOUT, socket.next()).await.unwrap().unwrap().unwrap();
    assert_eq!(connack.into_data()[..], [0x20, 2, 0, 0]);

    let mut ann = harness.session("ann").await;
    ann.sync(group, 0).await;
    ann.synced().await;
    harness.owner.homes().refused_commands = 1;
    let bodies = ["1", "2", "3", "4"];
    let publish = |body: &str| packet(0x30, &[string(&format!("c/{group}")), body.into()].concat());
    socket.send(Message::binary(bodies.map(publish).concat())).await.unwrap();
    for body in bodies {
        assert_eq!(ann.next_of("message.new").await["payload"]["body"], body);
    }
}
