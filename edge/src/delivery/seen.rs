//! How far the users here know a conversation: a page that they are shown is as of that.

use conversation::delivery::Place;
use wire::ConversationId;
use wire::command::Actor;
use wire::stream::AsOf;

use super::Interest;
use super::recipient::Recipient;

impl Interest {
    /// The last change that anybody here has got, or was shown in an answer; 0 without a session.
    pub(crate) fn shown(&self, conversation: &ConversationId) -> u64 {
        let entry = self.conversations.get(conversation);
        entry.map_or(0, |entry| entry.watched.last().unwrap_or(0).max(entry.shown_ver))
    }

    /// Up to which change a user knows a conversation, if all of their sessions here get what comes
    /// now. None: the user may not be a member, or has seen more than was delivered.
    pub(crate) fn seen_by(&self, conversation: &ConversationId, user: &Actor) -> Option<AsOf> {
        let entry = self.conversations.get(conversation)?;
        let is_theirs = |Recipient { session, .. }: &Recipient| {
            (&session.actor.tenant, &session.actor.user) == (&user.tenant, &user.user)
        };
        let (Place { ver, seq }, epoch) = entry.watched.seen_by(is_theirs)?;
        (entry.shown_ver <= ver).then_some(AsOf { ver, seq, epoch })
    }
}
