//! Explores pipelined sends that state the sender's position, while members are added, commits are
//! made, and the shard is taken over, fails over and is salvaged.

use std::collections::BTreeSet;

use hearth_conversation::shard::Starts;
use wire::command::{Draft, UserCommand};
use wire::message::Body;
use wire::{ClientMsgId, Epoch, UserId};

use super::{Mls, State, as_commit, commit, id};
use crate::search::{Model, Step, search};

const GROUP: Mls = Mls { mutant: None, has_key_packages: false };

/// Returns the maximum number of additions and commits together. A sender needs three to be ahead
/// of the surviving side of a fork.
fn changes_max(mutant: Option<Mutant>) -> usize {
    if crate::is_full_run() || mutant == Some(Mutant::EpochIgnored) { 3 } else { 2 }
}

#[derive(Clone, Copy, Debug)]
enum Action {
    /// The sender applies all changes, and then no more.
    CatchUp,
    Send,
    AddMember,
    Commit,
    Takeover,
    Failover(usize),
    Salvage,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Mutant {
    /// The owner ignores the sender's `ver`.
    VerIgnored,
    /// The owner ignores the sender's log epoch.
    EpochIgnored,
    /// The owner does not record a fork in the group.
    ForkUnmarked,
}

struct Sends(Option<Mutant>);

/// The conversation as a sender knows it.
#[derive(Clone, Hash)]
struct View {
    ver: u64,
    epoch: Epoch,
    mls_epoch: u64,
    commit: ClientMsgId,
    members: BTreeSet<UserId>,
}

#[derive(Clone, Hash)]
struct World {
    shard: State,
    fork: Option<Epoch>,
    changes: usize,
    sender: Option<View>,
    is_rejected: bool,
    is_accepted: bool,
}

impl World {
    fn view(&self) -> View {
        let head = self.shard.changes().last().unwrap();
        let commit = self.shard.changes().filter_map(as_commit).last().unwrap();
        View {
            ver: head.ver,
            epoch: head.epoch,
            mls_epoch: commit.group.epoch,
            commit: commit.request.clone().unwrap().client_msg_id,
            members: self.shard.owner.members().keys().cloned().collect(),
        }
    }
}

impl Sends {
    fn send(&self, world: &mut World) -> Result<(), String> {
        let (known, actual) = (world.sender.clone().unwrap(), world.view());
        let unless = |mutant, value| if self.0 == Some(mutant) { u64::MAX } else { value };
        let message = [
            &[0, 1, 0, 2, 1, b'g'][..],
            &known.mls_epoch.to_be_bytes(),
            &[1, 48],
            &[0; 32],
            &unless(Mutant::VerIgnored, known.ver).to_be_bytes(),
            &unless(Mutant::EpochIgnored, known.epoch.0).to_be_bytes(),
            &[0, 1, 7],
        ];
        let draft =
            Draft { body: Body::mls(message.concat()), ..Draft::text(id("message", 0), "") };
        let precedes_fork = world.fork > world.shard.group().committed_in.first().copied();
        world.is_accepted = world.shard.decide(0, UserCommand::Send(draft));
        let violation = if !world.is_accepted {
            world.is_rejected = true;
            let is_current = (known.ver, known.epoch) == (actual.ver, actual.epoch);
            (is_current && !precedes_fork).then_some("a current message was rejected")
        } else if known.commit != actual.commit {
            Some("a message of another commit was accepted")
        } else if !known.members.is_superset(&actual.members) {
            Some("a message that omits a member was accepted")
        } else if precedes_fork {
            Some("a message was accepted without a commit after the fork")
        } else {
            world.is_rejected.then_some("a message overtook a rejected one")
        };
        violation.map_or(Ok(()), |it| Err(it.to_owned()))
    }

    /// Does what the owner does before each command or stranded change.
    fn mark_fork(&self, World { shard, fork, .. }: &mut World) {
        let is_open = !shard.stranded.is_empty() && self.0 != Some(Mutant::ForkUnmarked);
        let marker = shard
            .owner
            .mls_fork_marker(shard.context(&Starts::default()), fork.filter(|_| is_open));
        shard.append(Vec::from_iter(marker));
    }

    fn step(&self, mut world: World, action: Action) -> Result<World, String> {
        if matches!(action, Action::Send | Action::AddMember | Action::Commit | Action::Salvage) {
            self.mark_fork(&mut world);
        }
        match action {
            Action::CatchUp => world.sender = Some(world.view()),
            Action::Send => self.send(&mut world)?,
            Action::AddMember => {
                let add = vec![UserId::new(format!("guest{}", world.changes)).unwrap()];
                let command = UserCommand::ChangeMembers {
                    add,
                    remove: vec![],
                    roles: vec![],
                    barred: vec![],
                };
                assert!(world.shard.decide(0, command));
                world.changes += 1;
            }
            Action::Commit => {
                let command = commit(id("commit", world.changes), world.shard.group());
                world.shard.mls(1, command).unwrap();
                world.changes += 1;
            }
            Action::Takeover => world.shard.load(world.shard.log.len()),
            Action::Failover(frames) => {
                world.shard.fail_over(frames);
                world.fork = Some(world.shard.epoch);
            }
            Action::Salvage => GROUP.salvage(&mut world.shard),
        }
        Ok(world)
    }
}

impl Model for Sends {
    type State = World;
    type Action = Action;

    fn start(&self) -> World {
        World {
            shard: GROUP.start(),
            fork: None,
            changes: 0,
            sender: None,
            is_rejected: false,
            is_accepted: false,
        }
    }

    fn steps(&self, world: &World, found: &mut Vec<Step<World, Action>>) {
        if world.is_accepted {
            return;
        }
        let shard = &world.shard;
        let mut actions = vec![if world.sender.is_some() { Action::Send } else { Action::CatchUp }];
        if world.changes < changes_max(self.0) {
            actions.extend([Action::AddMember, Action::Commit]);
        }
        if shard.epoch.0 == 1 + u64::from(shard.has_failed_over) {
            actions.push(Action::Takeover);
        }
        if !shard.has_failed_over {
            actions.extend((shard.setup..shard.log.len()).map(Action::Failover));
        }
        actions.extend((!shard.stranded.is_empty()).then_some(Action::Salvage));
        found.extend(
            actions.into_iter().map(|action| Step { action, to: self.step(world.clone(), action) }),
        );
    }

    fn is_goal(&self, world: &World) -> bool {
        world.is_accepted && world.fork.is_some()
    }
}

#[test]
fn a_send_is_accepted_only_if_its_sender_knew_the_commit_and_all_members() {
    let outcome = search(&Sends(None), 100_000);
    println!("{} states", outcome.states);
    assert!(outcome.violation.is_none() && outcome.goals > 0, "{outcome:?}");
}

#[test]
fn each_mutant_of_the_send_precondition_is_caught() {
    for (mutant, symptom) in [
        (Mutant::VerIgnored, "omits a member"),
        (Mutant::EpochIgnored, "of another commit"),
        (Mutant::ForkUnmarked, "without a commit after the fork"),
    ] {
        let violation = search(&Sends(Some(mutant)), 100_000).violation;
        assert!(
            violation.as_ref().is_some_and(|it| it.message.contains(symptom)),
            "{mutant:?}: {violation:?}"
        );
    }
}
