//! What members say of their reading.

use wire::ConversationKind;
use wire::command::Actor;
use wire::receipt::Receipt;
use wire::signal::{Signal, SignalDelivery};

use super::Conversation;
use crate::receipts::{News, Said};

impl Conversation {
    /// Takes what a member says of the messages up to `committed_seq`; a higher seq counts as that.
    /// None: it is no news, or not theirs to say.
    pub fn receive_receipt(
        &mut self,
        actor: &Actor,
        said: Said,
        committed_seq: u64,
    ) -> Option<News> {
        let conversation = self.id();
        // In a channel, and under a block, only what the reader's own badge needs is kept.
        let keeps_delivered = conversation.kind != ConversationKind::Channel && !self.has_block();
        let may = conversation.kind != ConversationKind::User
            && (said.read || keeps_delivered)
            && self.readable_by(&actor.tenant, &actor.user).is_ok();
        let said = Said {
            seq: said.seq.min(committed_seq),
            private: said.private || !keeps_delivered,
            ..said
        };
        if !may || said.seq == 0 {
            return None;
        }
        let (user, device) = (&actor.user, actor.device.as_ref());
        let [read, of_device, delivered] = self.receipts.raise(user, device, said);
        let receipt = |read: bool| Receipt {
            conversation,
            user: user.clone(),
            read,
            device: actor.device.clone().filter(|_| !read),
            seq: said.seq,
            private: read && said.private,
        };
        let receipts: Vec<Receipt> = [(read, true), (of_device && keeps_delivered, false)]
            .into_iter()
            .filter(|(is_news, _)| *is_news)
            .map(|(_, read)| receipt(read))
            .collect();
        if receipts.is_empty() {
            return None;
        }
        let members = self.members().len();
        let private = !self.shares_signals() || (said.read && said.private);
        // Whoever has read it has got it: that is not said twice.
        let signal = (read || delivered).then(|| Signal::Receipt { read, seq: said.seq, private });
        let signalled =
            signal.map(|signal| SignalDelivery { conversation, user: user.clone(), signal });
        Some(News { receipts, signalled, audience: if private { 1 } else { members } })
    }
}
