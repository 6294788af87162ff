//! Filters membership updates received through gossip. A certificate authenticates the sender but
//! does not make its updates true.
//!
//! - An update about the sender itself is accepted only if it matches the identity in the
//!   datagram's header.
//! - While this node has a healthy link to a peer, no other node can declare that peer dead or
//!   change its identity. Suspicions are still passed on, so that the suspect can refute them.
//! - Updates about a peer without a healthy link are accepted, unless the incarnation is more than
//!   a day ahead of the local clock. Incarnations are start timestamps.
//! - Other nodes cannot change this node's own identity. They can only suspect it or declare it
//!   dead, which this node must then refute, or address a higher incarnation, which it overtakes.

use foca::State;
use wire::NodeId;

use super::member::Member;
use crate::mutants;

/// The local knowledge that updates are checked against.
pub(super) trait LocalView {
    /// Returns whether `node` is listed, or is a pooled edge that is known to exist.
    fn admits(&self, node: &NodeId) -> bool;
    /// Returns whether this node has a healthy direct link to `node`.
    fn has_healthy_link(&self, node: &NodeId) -> bool;
    /// Returns the largest incarnation that is currently plausible.
    fn latest_incarnation(&self) -> u64;
}

/// A membership update, together with its sender and the local state of the member that it
/// concerns.
pub(super) struct Update<'a> {
    /// The sender's identity, from the datagram's header.
    pub(super) sender: &'a Member,
    pub(super) me: &'a Member,
    pub(super) rumor: &'a foca::Member<Member>,
    /// The local record of the member that the update concerns.
    pub(super) known: Option<&'a foca::Member<Member>>,
}

impl Update<'_> {
    /// Returns whether the update declares this node dead.
    pub(super) fn declares_me_dead(&self) -> bool {
        self.rumor.id() == self.me && self.rumor.state() == State::Down
    }

    /// Returns whether the update only confirms that a linked peer is alive, as every membership
    /// exchange does. Ignoring it is not a sign of false gossip.
    pub(super) fn is_redundant(&self, local_view: &impl LocalView) -> bool {
        let subject = self.rumor.id();
        self.rumor.state() == State::Alive
            && self.known.is_none_or(|known| known.id() == subject)
            && local_view.has_healthy_link(&subject.node)
    }

    pub(super) fn is_accepted(&self, local_view: &impl LocalView) -> bool {
        if mutants::is_active("false-gossip-accepted") {
            return true;
        }
        let subject = self.rumor.id();
        if subject.node == self.sender.node {
            return subject == self.sender;
        }
        if subject.node == self.me.node {
            return subject == self.me;
        }
        if !local_view.admits(&subject.node)
            || subject.incarnation > local_view.latest_incarnation()
        {
            return false;
        }
        if !local_view.has_healthy_link(&subject.node) {
            return true;
        }
        let Some(known) = self.known.filter(|known| known.id() == subject) else { return false };
        match self.rumor.state() {
            State::Suspect => self.rumor.incarnation() <= known.incarnation(),
            // Accepted only if the member itself has announced that it is draining.
            State::Down => known.id().draining,
            State::Alive => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;

    use super::*;

    struct StubView(bool);

    impl LocalView for StubView {
        fn admits(&self, node: &NodeId) -> bool {
            node.to_string() != "r9/core/9"
        }
        fn has_healthy_link(&self, _node: &NodeId) -> bool {
            self.0
        }
        fn latest_incarnation(&self) -> u64 {
            1_000
        }
    }

    fn member(name: &str, incarnation: u64) -> Member {
        let addr = SocketAddr::from(([127, 0, 0, 1], 1));
        Member { incarnation, ..Member::unknown(name.parse().unwrap(), addr) }
    }

    fn accepted(subject: Member, state: State, has_healthy_link: bool) -> bool {
        let (sender, me) = (member("r1/edge/1", 5), member("r1/core/1", 5));
        let known = foca::Member::new(member("r2/core/1", 5), 3, State::Alive);
        let rumor = foca::Member::new(subject, 3, state);
        let update = Update { sender: &sender, me: &me, rumor: &rumor, known: Some(&known) };
        update.is_accepted(&StubView(has_healthy_link))
    }

    #[test]
    fn false_updates_about_a_peer_with_a_healthy_link_are_rejected() {
        let victim = || member("r2/core/1", 5);
        for (subject, state) in [
            (victim(), State::Down),
            (victim().changed(), State::Down),
            (Member { draining: true, ..victim().changed() }, State::Alive),
            (member("r2/core/1", 6), State::Alive),
            (member("r2/core/1", 999), State::Down),
        ] {
            assert!(!accepted(subject.clone(), state, true), "{subject:?} {state:?}");
        }
        assert!(accepted(victim(), State::Suspect, true), "the suspect can refute it");
        assert!(!accepted(member("r2/core/1", 6), State::Suspect, true));
    }

    #[test]
    fn only_a_confirmation_of_a_linked_peer_is_redundant() {
        let (sender, me) = (member("r1/edge/1", 5), member("r1/core/1", 5));
        let known = foca::Member::alive(member("r2/core/1", 5));
        let is_redundant = |incarnation, state, known| {
            let rumor = foca::Member::new(member("r2/core/1", incarnation), 0, state);
            Update { sender: &sender, me: &me, rumor: &rumor, known }.is_redundant(&StubView(true))
        };
        assert!(is_redundant(5, State::Alive, Some(&known)));
        assert!(is_redundant(5, State::Alive, None), "the peer is about to announce itself");
        assert!(!is_redundant(5, State::Down, Some(&known)));
        assert!(!is_redundant(6, State::Alive, Some(&known)));
    }

    #[test]
    fn plausible_updates_about_a_peer_without_a_link_are_accepted() {
        assert!(accepted(member("r2/core/1", 5), State::Down, false));
        assert!(accepted(member("r2/core/1", 1_000), State::Alive, false));
        assert!(
            !accepted(member("r2/core/1", 1_001), State::Down, false),
            "the incarnation is more than a day ahead"
        );
        assert!(
            !accepted(member("r9/core/9", 5), State::Alive, false),
            "the node is not on the allowlist"
        );
    }

    #[test]
    fn updates_about_the_sender_or_this_node_must_match_the_current_identity() {
        assert!(accepted(member("r1/edge/1", 5), State::Down, false), "the sender is leaving");
        assert!(!accepted(member("r1/edge/1", 6), State::Alive, false));
        assert!(accepted(member("r1/core/1", 5), State::Suspect, true));
        assert!(!accepted(member("r1/core/1", 6), State::Alive, true));
    }
}
