//! The `notes` consumer, which keeps users' inboxes up to date. A note is a command that one
//! conversation sends to another to notify it of a change.
//!
//! For every committed membership change, it sends a note to the user stream of each affected user,
//! in whichever region that stream is homed, so that an inbox lists the user's conversations.
//! Members are also notified of some messages ([`activity`]). In the other direction, blocks
//! recorded in a user stream are forwarded to the user's direct conversations, and display names to
//! the tenant's directories.
//!
//! After a failure some notes are sent twice. `since` makes the duplicate a no-op.

mod activity;
mod consent;
mod membership;
mod order;
mod pace;
mod paced;
mod threads;

use std::num::NonZeroUsize;
use std::sync::Arc;

use boxed_async::boxed_async;
use conversation::directory::signed_in_user;
use conversation::log::LogFrame;
use futures_util::future::{OptionFuture, join, join_all, join3};
use lru::LruCache;
use smol_str::SmolStr;
use telemetry::queue;
use tokio::sync::Semaphore;
use wire::change::{Blocked, Change, Event, ProfileChanged, Setting, StreamPosition, UserEvent};
use wire::command::{Actor, MeshCommand};
use wire::{ConversationId, ConversationKind, Slot, TenantId, UserId};

use self::activity::ActivityNotes;
use self::consent::ConsentNotes;
use self::membership::request;
use self::order::NoteOrder;
use self::pace::Pace;
use self::paced::PacedFrames;
use self::threads::ThreadNotes;
use consumer::retry::retry_forever;
use consumer::{Consumer, ConsumerContext, ConsumerError, Done};

/// Maximum number of conversations whose tenant and name are cached.
const METADATA_CACHE_MAX: NonZeroUsize = NonZeroUsize::new(4_096).expect("the value is non-zero");
/// Maximum number of commands per shard that await a response. At the limit, later frames wait.
const OUTSTANDING_MAX: usize = 4_096;
/// Maximum number of notes per frame that are sent immediately. A change whose notes do not fit is
/// rate-limited instead, so that small groups do not wait behind large ones.
const UNPACED_NOTES_MAX: usize = 64;

/// The tenant of a conversation and, for a group, its name.
type Metadata = (TenantId, Option<SmolStr>);
/// A command with its target conversation and the actor on whose behalf it is sent.
type Note = (ConversationId, Actor, MeshCommand);

/// The log consumer that updates users' inboxes.
pub struct InboxNotifier {
    metadata: LruCache<ConversationId, Metadata>,
    outstanding: Arc<Semaphore>,
    paced: PacedFrames,
    order: NoteOrder,
    activity: ActivityNotes,
    consent: ConsentNotes,
    threads: ThreadNotes,
}

impl InboxNotifier {
    /// Returns a factory for the notifiers of one core, to pass to
    /// [`Consumers::with`](consumer::Consumers::with).
    pub fn factory() -> impl Fn() -> Self + Send + Sync {
        let pace = Arc::<Pace>::default();
        move || Self {
            paced: PacedFrames::new(pace.clone()),
            order: NoteOrder::default(),
            metadata: LruCache::sparse(METADATA_CACHE_MAX),
            outstanding: queue::semaphore("core_inbox_updates", OUTSTANDING_MAX),
            activity: ActivityNotes::default(),
            consent: ConsentNotes::default(),
            threads: ThreadNotes::default(),
        }
    }

    /// Returns a future that sends the frame's activity, consent and thread notes. They follow the
    /// rate-limited membership notes of the same conversations, because a user stream evaluates
    /// them against the membership that it knows.
    fn activity_notes(
        &mut self,
        frame: &LogFrame,
        context: &ConsumerContext,
    ) -> Option<impl Future<Output = Result<(), ConsumerError>> + Send + use<>> {
        let delayed = self.order.wait_for_delayed(frame);
        let activity = self.activity.notes_for(frame, context);
        let metadata = &self.metadata;
        let tenant = |id: ConversationId| metadata.peek(&id).map(|(tenant, _)| tenant.clone());
        let consent = self.consent.notes_for(frame, &tenant, context);
        let threads = self.threads.notes_for(frame, context);
        if activity.is_none() && consent.is_none() && threads.is_none() {
            return None;
        }
        let memberships_sent = self.paced.wait_until_sent(frame);
        Some(async move {
            join(memberships_sent, delayed).await;
            let (activity, consent, threads) = join3(
                OptionFuture::from(activity),
                OptionFuture::from(consent),
                OptionFuture::from(threads),
            )
            .await;
            activity.unwrap_or(Ok(())).and(consent.unwrap_or(Ok(()))).and(threads.unwrap_or(Ok(())))
        })
    }
}

#[boxed_async]
impl Consumer for InboxNotifier {
    fn name(&self) -> &'static str {
        "notes"
    }

    /// A block can wait for hours if its direct conversation is in a lost region.
    fn may_run_ahead(&self) -> bool {
        true
    }

    async fn on_frame(
        &mut self,
        frame: Arc<LogFrame>,
        context: &ConsumerContext,
    ) -> Result<Done, ConsumerError> {
        self.paced.record_messages(&frame);
        let (mut immediate, mut paced) = (Vec::new(), Vec::new());
        for change in &frame.changes {
            let notes = self.commands_for(change, frame.slot, context).await?;
            let fits = immediate.len() + notes.len() <= UNPACED_NOTES_MAX;
            for note in notes {
                // The response to a user's own request waits for their note.
                let is_own = requester(change) == Some(&note.1.user);
                let list = if fits || is_own { &mut immediate } else { &mut paced };
                list.push(self.order.push(change.conversation, note));
            }
        }
        let user_notes = self.user_stream_notes_in(&frame, context).await?;
        if immediate.is_empty() && paced.is_empty() && user_notes.is_empty() {
            let Some(activity) = self.activity_notes(&frame, context) else { return Ok(Done::Now) };
            self.paced.record_open_frame();
            return Ok(Done::When(Box::pin(activity)));
        }
        self.paced.record_open_frame();
        let permits = (immediate.len() + user_notes.len()).min(OUTSTANDING_MAX) as u32;
        // The semaphore is never closed. Outstanding work of earlier frames continues during the
        // wait.
        let permit = self.outstanding.clone().acquire_many_owned(permits).await.ok();
        let sent = join_all(immediate.into_iter().map(|note| request(context, note)));
        let paced = if paced.is_empty() {
            None
        } else {
            Some(self.paced.send(&frame, paced, context).await)
        };
        let activity = self.activity_notes(&frame, context);
        let user_notes = user_notes.into_iter().map(|(to, actor, command)| {
            let context = context.clone();
            async move {
                if let Err(refusal) = context.request_with_retry(to, actor, command).await {
                    metrics::counter!("hearth_user_updates_dropped_total").increment(1);
                    tracing::debug!(?refusal, %to, "block or profile notification rejected, skipping it");
                }
            }
        });
        let user_notes = join_all(user_notes);
        let all_sent = async move {
            join(sent, user_notes).await;
            drop(permit);
        };
        Ok(Done::When(Box::pin(async move {
            let activity = async { OptionFuture::from(activity).await.unwrap_or(Ok(())) };
            join3(all_sent, OptionFuture::from(paced), activity).await.2
        })))
    }
}

impl InboxNotifier {
    async fn commands_for(
        &mut self,
        change: &Change,
        slot: Slot,
        context: &ConsumerContext,
    ) -> Result<Vec<Note>, ConsumerError> {
        let conversation = change.conversation;
        if conversation.kind == ConversationKind::User {
            return Ok(Vec::new());
        }
        let (tenant, name) = match &change.event {
            Event::Created(created) => {
                let metadata = (created.tenant.clone(), created.name.clone());
                self.metadata.put(conversation, metadata.clone());
                metadata
            }
            Event::SettingsChanged(changed) => {
                self.update_cached_name(conversation, &changed.settings);
                return Ok(Vec::new());
            }
            Event::MembersChanged(_) => {
                match self.metadata_of(conversation, slot, context).await? {
                    Some(metadata) => metadata,
                    None => return Ok(Vec::new()),
                }
            }
            Event::Message(_)
            | Event::MovedOut(_)
            | Event::MovedIn(_)
            | Event::Revised(_)
            | Event::Reacted(_)
            | Event::Pinned(_)
            | Event::InvitesChanged(_)
            | Event::Followed(_)
            | Event::Blocked(_)
            | Event::Scrubbed(_)
            | Event::Closed(_)
            | Event::Expired(_)
            | Event::Mls(_)
            | Event::User(_)
            | Event::Table(_)
            | Event::Unknown(_) => return Ok(Vec::new()),
        };
        let to_stream = |(user, command): (UserId, MeshCommand)| {
            let Some(stream) = context.user_stream(&tenant, &user) else {
                tracing::error!(%conversation, "conversation belongs to an unknown tenant");
                return None;
            };
            Some((stream, Actor { tenant: tenant.clone(), user, device: None }, command))
        };
        // A change that was rebuilt from scrubbed rows may list `erased:`.
        let commands = commands(change, name.as_ref()).into_iter();
        Ok(commands.filter(|(user, _)| !user.is_erased()).filter_map(to_stream).collect())
    }

    /// Updates the cached name, so that users who join later receive the new one. Existing inboxes
    /// read the name from the conversation.
    fn update_cached_name(&mut self, id: ConversationId, settings: &[Setting]) {
        let Some((_, name)) = self.metadata.get_mut(&id) else { return };
        for setting in settings {
            if let Setting::Name(new) = setting {
                *name = Some(new.clone());
            }
        }
    }

    /// Returns the notes caused by changes in user streams: blocks for direct conversations, and
    /// display names for directories.
    async fn user_stream_notes_in(
        &mut self,
        frame: &LogFrame,
        context: &ConsumerContext,
    ) -> Result<Vec<Note>, ConsumerError> {
        let mut user_notes = Vec::new();
        for change in &frame.changes {
            let stream = change.conversation;
            // Direct conversations also record blocks, but do not forward them.
            if stream.kind != ConversationKind::User {
                continue;
            }
            let Some(by) = &stream_user(&change.event) else { continue };
            let metadata = self.metadata_of(stream, frame.slot, context).await?;
            let Some((tenant, _)) = metadata else { continue };
            let actor = Actor { tenant: tenant.clone(), user: by.clone(), device: None };
            let notes = user_stream_notes(change, |to| match to {
                NoteTarget::Direct(user) => context.direct(&tenant, by, user),
                NoteTarget::Directory => context.directory(&tenant, by),
            });
            for (to, command) in notes {
                // A block also applies to the encrypted conversation of the two users.
                if to.kind == ConversationKind::Direct {
                    user_notes.push((to.encrypted(), actor.clone(), command.clone()));
                }
                user_notes.push((to, actor.clone(), command));
            }
        }
        Ok(user_notes)
    }

    async fn metadata_of(
        &mut self,
        id: ConversationId,
        slot: Slot,
        context: &ConsumerContext,
    ) -> Result<Option<Metadata>, ConsumerError> {
        if let Some(metadata) = self.metadata.get(&id) {
            return Ok(Some(metadata.clone()));
        }
        context.wait_projected(slot).await;
        let rows = retry_forever(|| context.store().conversation(id)).await?;
        let new_name = rows.as_ref().and_then(|rows| rows.new_name().cloned());
        let Some(metadata) = rows.and_then(|rows| rows.facts) else {
            tracing::error!(conversation = %id, "conversation has members but no metadata row");
            return Ok(None);
        };
        let metadata = (metadata.tenant, new_name.or(metadata.name));
        self.metadata.put(id, metadata.clone());
        Ok(Some(metadata))
    }
}

/// The recipient of a note from a user stream.
enum NoteTarget<'a> {
    /// The direct conversation with this user.
    Direct(&'a UserId),
    /// The user's part of the directory.
    Directory,
}

/// Returns the user of a stream if this event may cause a note.
fn stream_user(event: &Event) -> Option<UserId> {
    if let Event::Blocked(Blocked { by, .. })
    | Event::User(UserEvent::ProfileChanged(ProfileChanged { by, .. })) = event
    {
        return Some(by.clone());
    }
    signed_in_user(event)
}

/// Returns the commands that a change in a user stream causes in other conversations.
fn user_stream_notes(
    change: &Change,
    resolve: impl Fn(NoteTarget<'_>) -> Option<ConversationId>,
) -> Vec<(ConversationId, MeshCommand)> {
    if let Event::Blocked(Blocked { user, active, since, .. }) = &change.event {
        let (user, active, since) = (user.clone(), *active, *since);
        let direct = resolve(NoteTarget::Direct(&user));
        let note = MeshCommand::NoteBlocked { user, active, since };
        return direct.map(|direct| (direct, note)).into_iter().collect();
    }
    if signed_in_user(&change.event).is_some() {
        // With the lowest position, this never replaces a name.
        let since = StreamPosition::default();
        let note = MeshCommand::NoteListed {
            display_name: SmolStr::default(),
            username: SmolStr::default(),
            since,
        };
        return Vec::from_iter(resolve(NoteTarget::Directory).map(|directory| (directory, note)));
    }
    let Event::User(UserEvent::ProfileChanged(changed)) = &change.event else { return Vec::new() };
    if !changed.has_new_name {
        return Vec::new();
    }
    // A recovered name must replace the listings since the fork, so the note carries the
    // position of this change rather than that of the stranded one.
    let since = StreamPosition { epoch: change.epoch, ver: change.ver };
    let note = MeshCommand::NoteListed {
        display_name: changed.profile.display_name.clone(),
        username: changed.profile.username.clone(),
        since,
    };
    resolve(NoteTarget::Directory).map(|directory| (directory, note)).into_iter().collect()
}

/// Returns the user who requested a membership change.
fn requester(change: &Change) -> Option<&UserId> {
    if let Event::Created(created) = &change.event {
        return Some(&created.by);
    }
    let Event::MembersChanged(changed) = &change.event else { return None };
    Some(&changed.by)
}

/// Returns the commands that a membership change causes, each with the affected user.
fn commands(change: &Change, name: Option<&SmolStr>) -> Vec<(UserId, MeshCommand)> {
    let (conversation, at_ver) = (change.conversation, change.ver);
    let since = StreamPosition { epoch: change.epoch, ver: change.ver };
    let left =
        |user: &UserId| (user.clone(), MeshCommand::NoteLeft { conversation, at_ver, since });
    let joined = |user: &UserId, joined_seq| {
        (
            user.clone(),
            MeshCommand::NoteJoined {
                conversation,
                name: name.cloned(),
                joined_seq,
                at_ver,
                since,
            },
        )
    };
    if let Event::Created(created) = &change.event {
        return created.members.iter().map(|(user, _)| joined(user, 1)).collect();
    }
    let Event::MembersChanged(changed) = &change.event else { return Vec::new() };
    let added = changed.added.iter().map(|(user, _)| joined(user, changed.head_seq + 1));
    // These supersede the notes of stranded changes, which the user's stream may receive.
    let restated = changed.restated.iter().map(|(user, joined_seq)| {
        joined_seq.map_or_else(|| left(user), |joined_seq| joined(user, joined_seq))
    });
    added.chain(changed.removed.iter().map(left)).chain(restated).collect()
}

#[cfg(test)]
mod tests {
    use wire::change::{Created, MembersChanged, Role};

    use super::*;
    use crate::samples::change;

    #[test]
    fn only_users_who_joined_or_left_are_notified() {
        let user = |name: &str| UserId::new(name).unwrap();
        let tenant = TenantId::new("demo").unwrap();
        let members = vec![(user("ann"), Role::Owner), (user("bob"), Role::Member)];
        let created = Event::Created(Created {
            tenant,
            name: None,
            by: user("ann"),
            members,
            follows_members: false,
        });
        let user_notes: Vec<_> =
            commands(&change(created), None).into_iter().map(|(user, _)| user).collect();
        assert_eq!(user_notes, [user("ann"), user("bob")], "the creator is notified too");

        let changed = Event::MembersChanged(MembersChanged {
            by: user("ann"),
            added: vec![(user("cem"), Role::Member)],
            removed: vec![user("bob")],
            roles: vec![(user("ann"), Role::Admin)],
            head_seq: 41,
            member_count: 2,
            invite: None,
            authority: wire::change::Authority::Member,
            restated: Vec::new(),
            recovered_from: None,
            restriction: None,
        });
        let user_notes = commands(&change(changed), None);
        assert_eq!(user_notes.len(), 2);
        assert!(matches!(
            user_notes[0],
            (_, MeshCommand::NoteJoined { joined_seq: 42, at_ver: 7, .. })
        ));
        assert!(matches!(user_notes[1], (_, MeshCommand::NoteLeft { at_ver: 7, .. })));
    }
}
