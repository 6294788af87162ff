//! The workload of `idle` and `storm`: many sessions on one edge, whose users are members of
//! conversations.

use std::ops::Range;
use std::time::Duration;

use serde_json::{Map, Value, json};

use super::load::{Flow, Load, Pace, Sends};
use super::options;
use super::report::Report;
use super::sessions::{Login, Sessions};
use super::target::{Group, Target};
use super::{Run, warnings};

const SESSIONS: usize = 5_000;
/// Number of members per group.
const MEMBERS: usize = 50;

pub(super) struct Population {
    /// One login per session. A user's logins are adjacent, so any slice contains a proportional
    /// number of users.
    pub(super) logins: Vec<Login>,
    pub(super) users: usize,
    devices: usize,
    pub(super) conversations: usize,
    /// For each block of [`MEMBERS`] users, their conversations in the cursor format of `sync`.
    cursors: Vec<Value>,
}

impl Population {
    /// Creates the groups, without opening any sessions.
    pub(super) async fn create(
        run: &Run<'_>,
        options: &options::PopulationOptions,
        conversations: u16,
        target: &Target,
        report: &mut Report,
    ) -> anyhow::Result<Self> {
        let tenant = target.tenant();
        let sessions = run.common.receivers_or(run.common.senders_or(SESSIONS));
        let devices = usize::from(options.devices);
        let users = sessions.div_ceil(devices);
        tenant.ensure_users(users)?;
        let conversations = usize::from(options.conversations.unwrap_or(conversations));
        report.set_load(
            json!({"sessions": sessions, "users": users, "conversations_per_user": conversations}),
        );
        run.progress.step(&format!("adding {users} users to {conversations} groups each"));
        let mut groups = Vec::new();
        for first in (0..users).step_by(MEMBERS) {
            let (members, durability) = (first..users.min(first + MEMBERS), tenant.strongest());
            let owners = members.clone().cycle().take(conversations);
            groups.extend(owners.map(|owner| Group {
                home: 0,
                durability,
                owner,
                members: members.clone(),
            }));
        }
        let ids = tenant.create_groups(&groups).await?;
        let cursors = (0..users.div_ceil(MEMBERS)).map(|block| {
            let block_ids = &ids[block * conversations..][..conversations];
            Map::from_iter(block_ids.iter().map(|id| (id.to_string(), json!(0)))).into()
        });
        let logins = (0..users).flat_map(|user| vec![tenant.login(user, 0); devices]);
        let logins = logins.take(sessions).collect();
        Ok(Self { logins, users, devices, conversations, cursors: cursors.collect() })
    }

    /// Brings the given sessions up to date, with `resume` if there are tickets and with `sync`
    /// otherwise. Returns a warning if any request failed.
    pub(super) async fn sync(
        &self,
        run: &Run<'_>,
        sessions: &mut Sessions,
        indices: Range<usize>,
        tickets: Option<&[String]>,
    ) -> Option<String> {
        let flow = |session: usize| {
            let after = &self.cursors[session / self.devices / MEMBERS];
            let sends = match tickets {
                Some(tickets) => {
                    let ticket = &tickets[session];
                    Sends::Requests("resume", format!(r#"{{"ticket":"{ticket}","after":{after}}}"#))
                }
                None => Sends::Requests("sync", format!(r#"{{"after":{after}}}"#)),
            };
            Flow { session, sends, receivers: 0 }
        };
        let (flows, name) = (indices.map(flow).collect::<Vec<_>>(), "syncing sessions");
        let (warm_up, duration) = (Duration::ZERO, Duration::ZERO);
        let load = Load { name, flows: &flows, pace: Pace::Once, warm_up, duration };
        warnings::check_delivery(name, &load.run(run, sessions, drop).await)
    }
}

pub(super) fn transport(target: &Target) -> &'static str {
    if target.tenant().is_tls() { "tls" } else { "plain" }
}
