//! The events, webhooks and pushes that each user must have received so far.

use std::collections::{BTreeMap, BTreeSet};

use super::events::{Medium, Viewer};
use super::facts::{Expected, Stream};
use super::state::{BOT, Event, Member, State, Subscription, USERS, User, users_and_app};

#[derive(Default)]
pub(super) struct Deliveries(BTreeMap<User, Recipient>);

#[derive(Default)]
struct Recipient {
    events: Expected,
    webhooks: Expected,
    /// The events that wait while the subscriber is suspended, with their conversations.
    webhook_backlog: Vec<(usize, Event)>,
    /// The waiting events of memberships that have ended.
    ended_backlog: Vec<(usize, Member, Event)>,
    phone: Phone,
    /// An erased user or a deleted bot can go offline just before they become invisible.
    departures: Expected,
}

/// A message, by the index of its conversation and its `seq`.
type Position = (usize, usize);

#[derive(Default)]
struct Phone {
    pushes: Expected,
    /// The messages of others that were sent while the user was a member.
    addressed: BTreeSet<Position>,
    /// The `seq` that the notification of each conversation is certain to show.
    lock_screen: BTreeMap<usize, usize>,
}

impl Deliveries {
    /// Records the deliveries that one operation causes.
    pub(super) fn record(&mut self, before: &State, state: &State) {
        let mut events = Vec::new();
        for (index, room) in state.rooms.iter().enumerate() {
            let known = before.rooms.get(index).map_or(0, |room| room.log.len());
            events.extend(room.log[known..].iter().map(|event| (index, event.clone())));
        }
        for user in users_and_app() {
            let recipient = self.0.entry(user).or_default();
            for &(index, ref event) in &events {
                let was_member = before.rooms.get(index).is_some_and(|room| room.has_member(user));
                if state.is_active(user) && (was_member || state.rooms[index].has_member(user)) {
                    Viewer { state, user, index, medium: Medium::Session }
                        .see(event, &mut recipient.events);
                }
            }
            for other in USERS {
                if before.is_active(other)
                    && !state.is_active(other)
                    && before.shows_presence(other, user)
                {
                    recipient.departures.allow(format!("{other} was seen"));
                }
            }
            recipient.record_ended_backlog(before, state, user);
            recipient.record_webhooks(before, state, user, &events);
            if before.accounts[user].revocations != state.accounts[user].revocations {
                recipient.phone.lock_screen.clear();
            }
            if user != BOT {
                recipient.phone.record(state, user, &events);
            }
        }
    }

    pub(super) fn departures(&self, user: User) -> &Expected {
        &self.0[user].departures
    }

    pub(super) fn expected(&self, user: User, stream: Stream) -> &Expected {
        let recipient = &self.0[user];
        match stream {
            Stream::Live | Stream::Mqtt => &recipient.events,
            Stream::Webhooks => &recipient.webhooks,
            Stream::Push => &recipient.phone.pushes,
        }
    }
}

impl Recipient {
    /// A subscriber who was removed during a suspension can receive the earlier events afterwards.
    fn record_ended_backlog(&mut self, before: &State, state: &State, user: User) {
        if let Some(Subscription::Room(index)) = before.accounts[user].subscription
            && let Some(member) = before.rooms[index].members.get(user)
            && !state.rooms[index].has_member(user)
        {
            let is_join =
                |(_, event): &(usize, Event)| matches!(event, Event::Added(it) if *it == user);
            let start = self.webhook_backlog.iter().rposition(is_join).unwrap_or(0);
            for (_, event) in &self.webhook_backlog[start..] {
                self.ended_backlog.push((index, member.clone(), event.clone()));
            }
        }
        if !state.is_active(user) {
            return;
        }
        let mut allowed = Expected::default();
        for (index, member, event) in self.ended_backlog.drain(..) {
            if state.rooms[index].is_erased {
                continue;
            }
            let (mut former, medium) = (state.clone(), Medium::Webhook);
            former.rooms[index].members.insert(user, member);
            Viewer { state: &former, user, index, medium }.see(&event, &mut allowed);
            // A message that was edited after the removal arrives as deleted.
            if let Event::Sent(seq) = event {
                former.rooms[index].messages.get_mut(&seq).unwrap().text = None;
                Viewer { state: &former, user, index, medium }.see(&event, &mut allowed);
            }
        }
        self.webhooks.allow_all(allowed);
    }

    fn record_webhooks(
        &mut self,
        before: &State,
        state: &State,
        user: User,
        events: &[(usize, Event)],
    ) {
        let (medium, room) = match state.accounts[user].subscription {
            None | Some(Subscription::Left(_)) => return,
            Some(Subscription::Tenant) => (Medium::TenantWebhook, None),
            Some(Subscription::Room(index)) => (Medium::Webhook, Some(index)),
        };
        let wanted = events.iter().filter(|(index, _)| room.is_none_or(|room| room == *index));
        self.webhook_backlog.extend(wanted.cloned());
        if state.is_active(user) {
            for (index, event) in self.webhook_backlog.drain(..) {
                Viewer { state, user, index, medium }.see(&event, &mut self.webhooks);
            }
        } else if before.is_active(user) {
            // A subscription pauses within 3 s, so it can still report the user's own succession.
            let mut early = Expected::default();
            for &(index, ref event) in &self.webhook_backlog {
                Viewer { state, user, index, medium }.see(event, &mut early);
            }
            self.webhooks.allow_all(early);
        }
    }
}

impl Phone {
    fn record(&mut self, state: &State, user: User, events: &[(usize, Event)]) {
        for &(index, ref event) in events {
            let room = &state.rooms[index];
            let shown = self.lock_screen.get(&index).copied();
            if let Event::Sent(seq) = *event
                && room.has_member(user)
            {
                self.lock_screen.remove(&index);
                if room.messages[&seq].sender != user {
                    self.addressed.insert((index, seq));
                    self.show(state, user, (index, seq));
                }
            } else if let Event::Edited(seq) = *event {
                if shown == Some(seq) {
                    self.show(state, user, (index, seq));
                } else if self.addressed.contains(&(index, seq)) {
                    // A browser keeps the notification of a message that the user has read.
                    self.pushes.allow(format!("#{index} recalls {seq}"));
                }
            } else if let Event::Deleted { seq, .. } = *event
                && shown == Some(seq)
                && state.is_active(user)
            {
                self.pushes.require(format!("#{index} recalls {seq}"));
            }
        }
        self.lock_screen.retain(|index, seq| notification(state, user, (*index, *seq)).is_some());

        // A push can be late or repeated. It is then decided on the state at that time.
        for &(index, seq) in &self.addressed {
            let fact = notification(state, user, (index, seq));
            self.pushes.allow(fact.unwrap_or_else(|| format!("#{index} recalls {seq}")));
        }
    }

    fn show(&mut self, state: &State, user: User, position: Position) {
        if let Some(fact) = notification(state, user, position) {
            self.pushes.require(fact);
            self.lock_screen.extend([position]);
        }
    }
}

/// Returns the notification of a message, if the user may receive one now.
fn notification(state: &State, user: User, position: Position) -> Option<String> {
    let (index, seq) = position;
    let room = &state.rooms[index];
    let message = &room.messages[&seq];
    let is_wanted =
        state.is_active(user) && room.shows(user, seq) && !state.blocks(user, message.author);
    message.text.as_ref().filter(|_| is_wanted).map(|text| format!("#{index} shows {seq}: {text}"))
}
