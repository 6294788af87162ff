//! Topic names and filters, and the subscriptions of a session.

use mqtt_protocol_core::mqtt::result_code::SubackReasonCode as Reason;
use serde::{Deserialize, Serialize};
use wire::ConversationId;

/// Maximum number of subscriptions of a session. `c/+` covers any number of conversations.
const SUBSCRIPTIONS_MAX: usize = 512;

/// A topic filter. Stored sessions contain it, so new variants must go at the end.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum Topic {
    /// `u`: the events about the user.
    User,
    /// `c/+`: all of the user's conversations.
    Conversations,
    /// `c/<id>`
    Conversation(ConversationId),
}

impl Topic {
    /// Returns the conversation of a topic name.
    pub(super) fn conversation(name: &str) -> Option<ConversationId> {
        name.strip_prefix("c/")?.parse().ok()
    }

    /// # Errors
    /// The reason code for SUBACK.
    pub(crate) fn parse_filter(filter: &str) -> Result<Self, Reason> {
        match filter {
            "u" => Ok(Self::User),
            "c/+" => Ok(Self::Conversations),
            _ if filter.starts_with("$share/") => Err(Reason::SharedSubscriptionsNotSupported),
            _ if filter.contains(['#', '+']) => Err(Reason::WildcardSubscriptionsNotSupported),
            _ => {
                Self::conversation(filter).map(Self::Conversation).ok_or(Reason::TopicFilterInvalid)
            }
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Options {
    /// QoS 1 if set, otherwise QoS 0.
    pub(super) is_acknowledged: bool,
    /// Whether the device's own messages are left out.
    pub(super) no_local: bool,
}

/// The subscriptions of a session, sorted by topic.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Subscriptions(Vec<(Topic, Options)>);

impl Subscriptions {
    /// Adds or replaces a subscription, and returns the reason code for SUBACK.
    pub(super) fn insert(&mut self, topic: Topic, options: Options) -> Reason {
        match self.position(topic) {
            Ok(index) => self.0[index].1 = options,
            Err(_) if self.0.len() >= SUBSCRIPTIONS_MAX => return Reason::QuotaExceeded,
            Err(index) => self.0.insert(index, (topic, options)),
        }
        if options.is_acknowledged { Reason::GrantedQos1 } else { Reason::GrantedQos0 }
    }

    /// Returns whether the subscription existed.
    pub(super) fn remove(&mut self, topic: Topic) -> bool {
        self.position(topic).map(|index| self.0.remove(index)).is_ok()
    }

    pub(super) fn get(&self, topic: Topic) -> Option<Options> {
        self.position(topic).ok().map(|index| self.0[index].1)
    }

    /// Combines the subscriptions that match a conversation, so that each event is delivered once.
    pub(super) fn of_conversation(&self, id: ConversationId) -> Option<Options> {
        let matching = [Topic::Conversations, Topic::Conversation(id)].map(|topic| self.get(topic));
        matching.into_iter().flatten().reduce(|one, other| Options {
            is_acknowledged: one.is_acknowledged || other.is_acknowledged,
            no_local: one.no_local && other.no_local,
        })
    }

    fn position(&self, topic: Topic) -> Result<usize, usize> {
        self.0.binary_search_by_key(&topic, |(topic, _)| *topic)
    }
}
