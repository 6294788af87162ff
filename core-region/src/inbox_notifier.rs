//! The consumer `notes`: for every committed change of membership, a command to the own stream of
//! each user concerned, in whatever region that is at home. So an inbox lists what its user is in.
//! Of some messages the members are told too ([`activity`]). The other way, a user's own stream tells
//! their direct conversations whom they block, and the directories of their tenant what they are called.
//!
//! After a failure some commands are sent twice; `at_ver` makes the second one nothing.

mod activity;
mod pace;
mod paced;

use std::num::NonZeroUsize;
use std::sync::Arc;

use async_trait::async_trait;
use conversation::directory::letters;
use conversation::log::LogFrame;
use futures_util::future::{FutureExt as _, OptionFuture, join, join_all, join3};
use lru::LruCache;
use smol_str::SmolStr;
use tokio::sync::Semaphore;
use wire::change::{Blocked, Change, Event, ProfileChanged, Setting};
use wire::command::{Actor, MeshCommand};
use wire::{ConversationId, ConversationKind, Slot, TenantId, UserId};

use self::activity::ActivityNotes;
use self::pace::Pace;
use self::paced::PacedFrames;
use consumer::retry::retry_forever;
use consumer::{Consumer, ConsumerContext, ConsumerError, Done};

/// Conversations whose facts are remembered.
const FACTS_MAX: NonZeroUsize = NonZeroUsize::new(4_096).expect("not zero");
/// Commands of one shard that are sent and not answered. Full: later frames wait.
const OUTSTANDING_MAX: usize = 4_096;
/// Notes of a frame that leave at once. A change whose notes do not fit is paced: small groups do
/// not wait behind large ones.
const AT_ONCE: usize = 64;

/// A conversation's tenant and, of a group, its name.
type Facts = (TenantId, Option<SmolStr>);
/// A command, where it goes, and in whose name.
type Note = (ConversationId, Actor, MeshCommand);

/// See the module.
pub struct InboxNotifier {
    facts: LruCache<ConversationId, Facts>,
    outstanding: Arc<Semaphore>,
    paced: PacedFrames,
    activity: ActivityNotes,
}

impl InboxNotifier {
    /// Makes the notifiers of one core, for [`Consumers::with`](super::Consumers::with).
    pub fn of_core() -> impl Fn() -> Self + Send + Sync {
        let pace = Arc::<Pace>::default();
        move || Self {
            paced: PacedFrames::new(pace.clone()),
            facts: LruCache::new(FACTS_MAX),
            outstanding: Arc::new(Semaphore::new(OUTSTANDING_MAX)),
            activity: ActivityNotes::default(),
        }
    }

    /// They leave after the paced notes of the frame's conversations: a stream drops the activity of
    /// a conversation that its user has not joined yet.
    fn activity_notes(
        &mut self,
        frame: &LogFrame,
        context: &ConsumerContext,
    ) -> Option<impl Future<Output = Result<(), ConsumerError>> + Send + use<>> {
        let notes = self.activity.about(frame, context)?;
        Some(self.paced.left(frame).then(|_| notes))
    }
}

#[async_trait]
impl Consumer for InboxNotifier {
    fn name(&self) -> &'static str {
        "notes"
    }

    async fn frame(
        &mut self,
        frame: Arc<LogFrame>,
        context: &ConsumerContext,
    ) -> Result<Done, ConsumerError> {
        self.paced.note_messages(&frame);
        let (mut at_once, mut paced) = (Vec::new(), Vec::new());
        for change in &frame.changes {
            let notes = self.commands_for(change, frame.slot, context).await?;
            let fits = at_once.len() + notes.len() <= AT_ONCE;
            let list = if fits { &mut at_once } else { &mut paced };
            list.extend(notes);
        }
        let told = self.told_in(&frame, context).await?;
        if at_once.is_empty() && paced.is_empty() && told.is_empty() {
            let Some(active) = self.activity_notes(&frame, context) else { return Ok(Done::Now) };
            self.paced.note_open();
            return Ok(Done::When(Box::pin(active)));
        }
        self.paced.note_open();
        let permits = (at_once.len() + told.len()).min(OUTSTANDING_MAX) as u32;
        // Never closed. What is outstanding of earlier frames goes on meanwhile.
        let permit = self.outstanding.clone().acquire_many_owned(permits).await.ok();
        let sent = join_all(at_once.into_iter().map(|note| ask(context, note)));
        let paced = if paced.is_empty() {
            None
        } else {
            Some(self.paced.send(&frame, paced, context).await)
        };
        let active = self.activity_notes(&frame, context);
        let told = told.into_iter().map(|(to, actor, command)| {
            let context = context.clone();
            async move {
                // A name may be missing from a directory whose owner is too old; a block may not.
                let answer = match command {
                    MeshCommand::NoteListed { .. } => context.ask(to, actor, command).await,
                    _ => context.ask_until_answered(to, actor, command).await,
                };
                if let Err(refusal) = answer {
                    // A directory that is full.
                    metrics::counter!("hearth_notes_refused_total").increment(1);
                    tracing::debug!(?refusal, %to, "a user's note was refused and is left out");
                }
            }
        });
        let told = join_all(told);
        let joined = async move {
            join(sent, told).await;
            drop(permit);
        };
        Ok(Done::When(Box::pin(async move {
            let active = async { OptionFuture::from(active).await.unwrap_or(Ok(())) };
            join3(joined, OptionFuture::from(paced), active).await.2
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
                let facts = (created.tenant.clone(), created.name.clone());
                self.facts.put(conversation, facts.clone());
                facts
            }
            Event::SettingsChanged(changed) => {
                self.renamed(conversation, &changed.settings);
                return Ok(Vec::new());
            }
            Event::MembersChanged(_) => match self.facts_of(conversation, slot, context).await? {
                Some(facts) => facts,
                None => return Ok(Vec::new()),
            },
            Event::Message(_)
            | Event::Joined(_)
            | Event::Left(_)
            | Event::Active(_)
            | Event::MovedOut(_)
            | Event::MovedIn(_)
            | Event::Revised(_)
            | Event::Reacted(_)
            | Event::Pinned(_)
            | Event::InvitesChanged(_)
            | Event::ProfileChanged(_)
            | Event::Blocked(_)
            | Event::Configured(_)
            | Event::Listed(_)
            | Event::Stored(_)
            | Event::Unknown(_) => return Ok(Vec::new()),
        };
        let to_stream = |(user, command): (UserId, MeshCommand)| {
            let Some(stream) = context.user_stream(&tenant, &user) else {
                tracing::error!(%conversation, "a member of a tenant that the world does not know");
                return None;
            };
            Some((stream, Actor { tenant: tenant.clone(), user, device: None }, command))
        };
        Ok(commands(change, name.as_ref()).into_iter().filter_map(to_stream).collect())
    }

    /// Those who join later are told the new name. An inbox reads it from the conversation.
    fn renamed(&mut self, id: ConversationId, settings: &[Setting]) {
        let Some((_, name)) = self.facts.get_mut(&id) else { return };
        for setting in settings {
            if let Setting::Name(new) = setting {
                *name = Some(new.clone());
            }
        }
    }

    /// What users' own streams tell others: direct conversations whom their user blocks, directories
    /// what their user is called.
    async fn told_in(
        &mut self,
        frame: &LogFrame,
        context: &ConsumerContext,
    ) -> Result<Vec<Note>, ConsumerError> {
        let mut told = Vec::new();
        for change in &frame.changes {
            let stream = change.conversation;
            // A direct conversation has blocks too, and tells nobody.
            if stream.kind != ConversationKind::User {
                continue;
            }
            let (Event::Blocked(Blocked { by, .. })
            | Event::ProfileChanged(ProfileChanged { by, .. })) = &change.event
            else {
                continue;
            };
            let facts = self.facts_of(stream, frame.slot, context).await?;
            let Some((tenant, _)) = facts else { continue };
            let actor = Actor { tenant: tenant.clone(), user: by.clone(), device: None };
            let notes = personal_notes(change, |to| match to {
                To::Direct(user) => context.direct(&tenant, by, user),
                To::People(letter) => context.directory(&tenant, letter),
            });
            told.extend(notes.into_iter().map(|(to, command)| (to, actor.clone(), command)));
        }
        Ok(told)
    }

    async fn facts_of(
        &mut self,
        id: ConversationId,
        slot: Slot,
        context: &ConsumerContext,
    ) -> Result<Option<Facts>, ConsumerError> {
        if let Some(facts) = self.facts.get(&id) {
            return Ok(Some(facts.clone()));
        }
        context.projected(slot).await;
        let rows = retry_forever(|| context.store().conversation(id)).await?;
        let new_name = rows.as_ref().and_then(|rows| rows.new_name().cloned());
        let Some(facts) = rows.and_then(|rows| rows.facts) else {
            tracing::error!(conversation = %id, "a conversation has members and no facts");
            return Ok(None);
        };
        let facts = (facts.tenant, new_name.or(facts.name));
        self.facts.put(id, facts.clone());
        Ok(Some(facts))
    }
}

fn ask(
    context: &ConsumerContext,
    (stream, actor, command): Note,
) -> impl Future<Output = ()> + Send + use<> {
    context.ask(stream, actor, command).map(move |answer| {
        if let Err(refusal) = answer {
            tracing::error!(?refusal, %stream, "a note was refused and is left out");
        }
    })
}

/// Whom a user's own stream tells.
enum To<'a> {
    /// The direct conversation with this user.
    Direct(&'a UserId),
    /// The directory under this letter.
    People(char),
}

/// What an entry of a user's own stream means to others.
fn personal_notes(
    change: &Change,
    id: impl Fn(To<'_>) -> Option<ConversationId>,
) -> Vec<(ConversationId, MeshCommand)> {
    match &change.event {
        Event::Blocked(Blocked { user, active, since, .. }) => {
            let (user, active, since) = (user.clone(), *active, *since);
            let direct = id(To::Direct(&user));
            let note = MeshCommand::NoteBlocked { user, active, since };
            direct.map(|direct| (direct, note)).into_iter().collect()
        }
        Event::ProfileChanged(ProfileChanged { by, profile, since, name_before, .. }) => {
            let name = &profile.display_name;
            if name_before.as_ref() == Some(name) {
                return Vec::new();
            }
            let before = name_before.as_deref().unwrap_or_default();
            let note = |letter| {
                let (display_name, since) = (name.clone(), *since);
                let command = MeshCommand::NoteListed { letter, display_name, since };
                Some((id(To::People(letter))?, command))
            };
            letters([by.as_str(), name, before]).into_iter().filter_map(note).collect()
        }
        Event::Created(_)
        | Event::Message(_)
        | Event::MembersChanged(_)
        | Event::Joined(_)
        | Event::Left(_)
        | Event::Active(_)
        | Event::MovedOut(_)
        | Event::MovedIn(_)
        | Event::Revised(_)
        | Event::Reacted(_)
        | Event::SettingsChanged(_)
        | Event::Pinned(_)
        | Event::InvitesChanged(_)
        | Event::Configured(_)
        | Event::Listed(_)
        | Event::Stored(_)
        | Event::Unknown(_) => Vec::new(),
    }
}

/// The commands that a change of membership means, each with its user.
fn commands(change: &Change, name: Option<&SmolStr>) -> Vec<(UserId, MeshCommand)> {
    let (conversation, at_ver) = (change.conversation, change.ver);
    let joined = |user: &UserId, joined_seq| {
        (
            user.clone(),
            MeshCommand::NoteJoined { conversation, name: name.cloned(), joined_seq, at_ver },
        )
    };
    match &change.event {
        Event::Created(created) => {
            created.members.iter().map(|(user, _)| joined(user, 1)).collect()
        }
        Event::MembersChanged(changed) => {
            let added = changed.added.iter().map(|(user, _)| joined(user, changed.head_seq + 1));
            let removed = changed
                .removed
                .iter()
                .map(|user| (user.clone(), MeshCommand::NoteLeft { conversation, at_ver }));
            added.chain(removed).collect()
        }
        Event::Message(_)
        | Event::Joined(_)
        | Event::Left(_)
        | Event::Active(_)
        | Event::MovedOut(_)
        | Event::MovedIn(_)
        | Event::Revised(_)
        | Event::Reacted(_)
        | Event::SettingsChanged(_)
        | Event::Pinned(_)
        | Event::InvitesChanged(_)
        | Event::ProfileChanged(_)
        | Event::Blocked(_)
        | Event::Configured(_)
        | Event::Listed(_)
        | Event::Stored(_)
        | Event::Unknown(_) => Vec::new(),
    }
}

#[cfg(test)]
mod tests {
    use wire::change::{Created, MembersChanged, Role};
    use wire::{Durability, Epoch, RegionId, ShardId, ZoneId};

    use super::*;

    fn change(event: Event) -> Change {
        let shard =
            ShardId { zone: ZoneId(1), home: RegionId(1), durability: Durability::Region, n: 0 };
        let conversation = ConversationId { kind: ConversationKind::Group, shard, unique: [1; 16] };
        Change { conversation, ver: 7, epoch: Epoch(1), ts_ms: 1, event }
    }

    #[test]
    fn everyone_who_came_or_went_is_told_and_nobody_else() {
        let user = |name: &str| UserId::new(name).unwrap();
        let tenant = TenantId::new("demo").unwrap();
        let members = vec![(user("ann"), Role::Owner), (user("bob"), Role::Member)];
        let created = Event::Created(Created { tenant, name: None, by: user("ann"), members });
        let told: Vec<_> =
            commands(&change(created), None).into_iter().map(|(user, _)| user).collect();
        assert_eq!(told, [user("ann"), user("bob")], "who created it, too");

        let changed = Event::MembersChanged(MembersChanged {
            by: user("ann"),
            added: vec![(user("cem"), Role::Member)],
            removed: vec![user("bob")],
            roles: vec![(user("ann"), Role::Admin)],
            head_seq: 41,
            member_count: 2,
            invite: None,
        });
        let told = commands(&change(changed), None);
        assert_eq!(told.len(), 2);
        assert!(matches!(told[0], (_, MeshCommand::NoteJoined { joined_seq: 42, at_ver: 7, .. })));
        assert!(matches!(told[1], (_, MeshCommand::NoteLeft { at_ver: 7, .. })));
    }
}
