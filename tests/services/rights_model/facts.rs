//! The common form of expected and observed data: lines of text, called facts.

use std::collections::BTreeSet;

/// A way in which data reaches a user. The argument is the index of a conversation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Output {
    Stream(Stream),
    Details(usize),
    History(usize),
    Changes(usize),
    Sync(usize),
    Files(usize),
    /// The history that the backend reads as this user.
    ActedHistory(usize),
    /// Everything that the backend of another tenant can find about a conversation.
    Foreign(usize),
    Inbox,
    Mentions,
    OpenGroups,
    Profiles,
    WatchedPresence,
    RequestedPresence,
    Subscription,
    Search,
}

/// An output whose facts accumulate, so that a late delivery is found in a later step.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Stream {
    Live,
    Mqtt,
    Webhooks,
    Push,
}

impl Output {
    /// Returns all outputs in the order of comparison. Live events are the barrier for the reads
    /// that follow, and the slowest outputs come last.
    pub(super) fn all(rooms: &[usize]) -> Vec<Self> {
        let mut all = vec![Self::Stream(Stream::Live), Self::Stream(Stream::Mqtt)];
        for output in [
            Self::Details,
            Self::History,
            Self::Changes,
            Self::Sync,
            Self::Files,
            Self::ActedHistory,
            Self::Foreign,
        ] {
            all.extend(rooms.iter().copied().map(output));
        }
        all.extend([Self::Stream(Stream::Webhooks), Self::Stream(Stream::Push)]);
        all.extend([Self::WatchedPresence, Self::RequestedPresence, Self::Profiles]);
        all.extend([
            Self::Inbox,
            Self::Mentions,
            Self::OpenGroups,
            Self::Subscription,
            Self::Search,
        ]);
        all
    }

    /// Returns whether the output is never older than the live events that the user has received.
    pub(super) fn follows_live_events(self) -> bool {
        matches!(self, Self::Details(_) | Self::History(_) | Self::Changes(_) | Self::Sync(_))
    }

    pub(super) fn name(self) -> String {
        match self {
            Self::Stream(stream) => format!("{stream:?}"),
            other => format!("{other:?}").chars().filter(char::is_ascii_alphabetic).collect(),
        }
    }
}

/// The facts that an output must and may contain.
#[derive(Clone, Default)]
pub(super) struct Expected {
    /// A fact must appear as often as it is listed.
    required: Vec<String>,
    /// Facts that the protocol neither promises nor forbids.
    allowed: BTreeSet<String>,
}

#[derive(Debug)]
pub(super) struct Difference {
    pub(super) missing: Vec<String>,
    pub(super) excess: Vec<String>,
}

impl Expected {
    pub(super) fn exactly(required: Vec<String>) -> Self {
        Self { required, allowed: BTreeSet::new() }
    }

    pub(super) fn require(&mut self, fact: String) {
        self.required.push(fact);
    }

    pub(super) fn allow(&mut self, fact: String) {
        self.allowed.insert(fact);
    }

    pub(super) fn allow_all(&mut self, other: Self) {
        self.allowed.extend(other.required);
        self.allowed.extend(other.allowed);
    }

    pub(super) fn extend_with_prefix(&mut self, prefix: &str, other: &Self) {
        self.required.extend(other.required.iter().map(|fact| format!("{prefix}{fact}")));
        self.allowed.extend(other.allowed.iter().map(|fact| format!("{prefix}{fact}")));
    }

    pub(super) fn difference(&self, observed: &[String]) -> Option<Difference> {
        let mut missing = self.required.clone();
        let mut excess = Vec::new();
        for fact in observed {
            if let Some(index) = missing.iter().position(|it| it == fact) {
                missing.remove(index);
            } else if !self.allowed.contains(fact) {
                excess.push(fact.clone());
            }
        }
        (!missing.is_empty() || !excess.is_empty()).then_some(Difference { missing, excess })
    }
}

pub(super) const REFUSED: &str = "refused";
/// Stands for an absent or empty value.
pub(super) const NONE: &str = "-";

pub(super) fn refused(code: &str) -> Vec<String> {
    vec![format!("{REFUSED}: {code}")]
}
