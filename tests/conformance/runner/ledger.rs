//! Records the messages sent in a lane, and verifies the outcome with `checker`.

use checker::{Checker, Observed};
use serde::Deserialize as _;
use serde_json::{Value, json};
use wire::{ClientMsgId, ConversationId, Durability, Epoch, UserId};

use crate::Verdict;
use crate::trace::Trace;

/// A message sent by the client or its peer.
pub(crate) struct Sent {
    pub(crate) conversation: ConversationId,
    pub(crate) sender: UserId,
    pub(crate) id: String,
    pub(crate) body: String,
    /// The ack of a message sent by the peer. The client's acks are in the trace.
    pub(crate) ack: Option<Value>,
}

#[derive(Default)]
pub(crate) struct Ledger(Vec<Sent>);

impl Ledger {
    pub(crate) fn push(&mut self, sent: Sent) {
        self.0.push(sent);
    }

    pub(crate) fn next_id(&self) -> String {
        format!("m{}", self.0.len() + 1)
    }

    /// Waits for the outcome of each of the client's sends, and fails unless it is an ack.
    pub(crate) async fn until_acked(&self, trace: &Trace) -> Verdict {
        for Sent { id, .. } in self.0.iter().filter(|sent| sent.ack.is_none()) {
            let outcome = json!({"event": ["acked", "failed"], "id": id});
            trace.expect(1, &outcome).await?;
            if let Some(code) = trace.find(&outcome)[0]["code"].as_str() {
                return Err(format!("{id} failed with {code}"));
            }
        }
        Ok(())
    }

    /// Returns the `ver` of the conversation's latest ack, or 0 if it has none.
    pub(crate) fn acked_ver(&self, conversation: ConversationId, trace: &Trace) -> u64 {
        let sends = self.0.iter().filter(|sent| sent.conversation == conversation);
        let acks = sends.flat_map(|sent| sent.acks(trace));
        let latest = acks.map(|ack| (ack["epoch"].as_u64(), ack["ver"].as_u64())).max();
        latest.and_then(|(_, ver)| ver).unwrap_or(0)
    }

    /// Checks that sends, acks, the stored history and the client's events are consistent.
    pub(crate) fn check(
        &self,
        conversation: ConversationId,
        history: &[Value],
        trace: &Trace,
    ) -> Verdict {
        let mut checker = Checker::new();
        if conversation.shard.durability == Durability::Region {
            checker.may_fork(conversation);
        }
        for sent in self.0.iter().filter(|sent| sent.conversation == conversation) {
            sent.report_to(&mut checker, trace);
        }
        let emitted = payloads(trace, &json!({"event": "message", "conversation": conversation}));
        for (observer, messages) in [("history", history), ("client", &emitted)] {
            checker.complete(observer, conversation, 1);
            for message in messages {
                let message = serde_json::from_value(message.clone()).unwrap();
                checker.observed(
                    observer,
                    conversation,
                    &Observed::from_payload(&message).unwrap(),
                );
            }
        }
        let report = checker.report();
        if report.is_clean() && report.sent == history.len() as u64 {
            return Ok(());
        }
        Err(format!("{} in history, {report}", history.len()))
    }
}

impl Sent {
    fn acks(&self, trace: &Trace) -> Vec<Value> {
        let mut acks = payloads(trace, &json!({"event": "acked", "id": self.id}));
        acks.extend(self.ack.clone());
        acks
    }

    fn report_to(&self, checker: &mut Checker, trace: &Trace) {
        let id = ClientMsgId::new(&self.id).unwrap();
        let is_peer = self.ack.is_some();
        checker.sent(is_peer.into(), self.conversation, &self.sender, &id, &self.body);
        for ack in self.acks(trace) {
            let client::Ack { seq, ver, epoch, ts_ms, duplicate, .. } =
                client::Ack::deserialize(ack).unwrap();
            let (ver, epoch) = (ver.unwrap_or(0), Epoch(epoch));
            let ack = wire::command::Ack { seq, ver, epoch, ts_ms, duplicate };
            checker.acked(self.conversation, &self.sender, &id, &ack);
        }
    }
}

fn payloads(trace: &Trace, pattern: &Value) -> Vec<Value> {
    trace.find(pattern).into_iter().map(|mut event| event["payload"].take()).collect()
}
