//! An admin command as the console receives it, and the record of its execution.

use std::fmt;

use serde::{Deserialize, Serialize};
use serde_json::Value;
use topology::World;
use wire::{ConversationId, RegionId, ShardId};

use crate::command::{AdminCommand, Target};

const REASON_CHARS_MAX: usize = 200;

/// The body of `POST /v1/orders`. Unknown fields are rejected, because one could be a misspelled
/// `dry_run`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Request {
    pub(super) kind: String,
    pub(super) region: Option<String>,
    node: Option<String>,
    conversation: Option<String>,
    to: Option<String>,
    /// The tenant or zone of a command that `POST /v1/orders` does not accept.
    #[serde(skip_deserializing, skip_serializing_if = "Option::is_none")]
    scope: Option<String>,
    accept_loss: bool,
    pub(super) dry_run: bool,
    pub(super) reason: String,
}

/// The record of an accepted admin command.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub(super) struct CommandRecord {
    pub(super) id: u64,
    #[serde(flatten)]
    pub(super) request: Request,
    /// The client's IP address, or `the command line`. The shared secret does not identify a person.
    pub(super) who: String,
    pub(super) state: Progress,
    pub(super) steps: Vec<Step>,
    pub(super) result: Value,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Progress {
    Running,
    Done,
    Failed,
}

#[derive(Clone, Debug, PartialEq, Serialize)]
pub(super) struct Step {
    pub(super) at_ms: u64,
    pub(super) text: String,
}

impl Request {
    pub(super) fn named(kind: &str, scope: Option<String>) -> Self {
        Self { kind: kind.to_owned(), scope, ..Self::default() }
    }

    /// Describes a command for the history. Omits user IDs, because the history is readable without
    /// a token and erasure does not reach it.
    pub(super) fn describing(command: &AdminCommand, world: &World) -> Self {
        let name = |region: &RegionId| Some(world.region_name(*region));
        let in_region =
            |kind: &str, id: &RegionId| Self { region: name(id), ..Self::named(kind, None) };
        let on = |kind: &str, target: &Target| match target {
            Target::Region(region) => in_region(kind, region),
            Target::Node(node) => {
                Self { node: Some(world.name_of(node)), ..Self::named(kind, None) }
            }
        };
        match command {
            AdminCommand::Drain(target) => on("drain", target),
            AdminCommand::Undrain(target) => on("undrain", target),
            AdminCommand::Kill(target) => on("kill", target),
            AdminCommand::KillSilently(region) => in_region("kill", region),
            AdminCommand::Restore(target) => on("restore", target),
            AdminCommand::Failover { region, accept_loss } => {
                Self { accept_loss: *accept_loss, ..in_region("failover", region) }
            }
            AdminCommand::Failback(region) => in_region("failback", region),
            AdminCommand::Cut(a, b) => Self { to: name(b), ..in_region("cut", a) },
            AdminCommand::Heal(a, b) => Self { to: name(b), ..in_region("heal", a) },
            AdminCommand::Move { conversation, to } => {
                let conversation = Some(conversation.to_string());
                Self { conversation, to: name(to), ..Self::named("move", None) }
            }
            AdminCommand::Unpin(conversation) => {
                Self { conversation: Some(conversation.to_string()), ..Self::named("unpin", None) }
            }
            AdminCommand::EndSessions { tenant, .. } => {
                Self::named("end-sessions", Some(tenant.to_string()))
            }
            AdminCommand::Compliance { zone, operation, .. } => {
                let zone = zone.and_then(|zone| world.zone(zone));
                Self::named(operation, zone.map(|zone| zone.name.clone()))
            }
            AdminCommand::AccountCode { tenant, .. } => {
                Self::named("account-code", Some(tenant.to_string()))
            }
            AdminCommand::Rollout => Self::named("rollout", None),
            AdminCommand::CopyFiles(zone) => {
                Self::named("copy-files", world.zone(*zone).map(|zone| zone.name.clone()))
            }
            AdminCommand::Residency => Self::named("residency", None),
        }
    }

    /// Validates the request and converts it to a command. The error is a message for the operator.
    pub(super) fn command(&self, world: &World) -> Result<AdminCommand, String> {
        self.check_reason()?;
        let region = |name: &Option<String>| -> Result<_, String> {
            let Some(name) = name else { return Ok(None) };
            Ok(Some(world.region_by_name(name).ok_or(format!("there is no region {name:?}"))?.id))
        };
        let node = self.node.as_deref().map(|name| world.parse_node_name(name)).transpose();
        let target = match (region(&self.region)?, node.map_err(|error| error.to_string())?) {
            (Some(_), Some(_)) => return Err("specify a region or a node, not both".into()),
            (region, node) => region.map(Target::Region).or(node.map(Target::Node)),
        };
        Ok(match (self.kind.as_str(), target, region(&self.to)?, &self.conversation) {
            ("drain", Some(target), None, None) => AdminCommand::Drain(target),
            ("undrain", Some(target), None, None) => AdminCommand::Undrain(target),
            ("kill", Some(target), None, None) => AdminCommand::Kill(target),
            ("restore", Some(target), None, None) => AdminCommand::Restore(target),
            ("failover", Some(Target::Region(region)), None, None) => {
                AdminCommand::Failover { region, accept_loss: self.accept_loss }
            }
            ("failback", Some(Target::Region(region)), None, None) => {
                AdminCommand::Failback(region)
            }
            ("cut", Some(Target::Region(a)), Some(b), None) if a != b => AdminCommand::Cut(a, b),
            ("heal", Some(Target::Region(a)), Some(b), None) if a != b => AdminCommand::Heal(a, b),
            ("move", None, Some(to), Some(conversation)) => move_command(world, conversation, to)?,
            (kind, ..) => return Err(format!("{kind} requires {}", required_fields(kind))),
        })
    }

    fn check_reason(&self) -> Result<(), String> {
        if !self.dry_run && self.reason.trim().is_empty() {
            return Err("a reason is required for the audit log".into());
        }
        if self.reason.chars().count() > REASON_CHARS_MAX || self.reason.contains(char::is_control)
        {
            return Err(format!(
                "the reason must be one line of at most {REASON_CHARS_MAX} characters"
            ));
        }
        Ok(())
    }
}

fn required_fields(kind: &str) -> &'static str {
    match kind {
        "failover" | "failback" => "`region`",
        "cut" | "heal" => "`region`, and another region as `to`",
        "move" => "`conversation` and `to`",
        _ => "`region` or `node`",
    }
}

fn move_command(world: &World, id: &str, to: RegionId) -> Result<AdminCommand, String> {
    let conversation: ConversationId =
        id.parse().map_err(|_| format!("{id:?} is not a valid conversation ID"))?;
    if !world.has_shard(&ShardId { home: to, ..conversation.shard }) {
        return Err(format!("{} is outside the conversation's zone", world.region_name(to)));
    }
    Ok(AdminCommand::Move { conversation, to })
}

/// Formats the request as, for example, `cut eu-west to us-east`.
impl fmt::Display for Request {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.kind)?;
        for name in
            [&self.region, &self.node, &self.conversation, &self.scope].into_iter().flatten()
        {
            write!(f, " {name}")?;
        }
        if let Some(to) = &self.to {
            write!(f, " to {to}")?;
        }
        if self.accept_loss { f.write_str(", accepting loss") } else { Ok(()) }
    }
}
