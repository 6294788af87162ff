//! Parses and compares retention policies.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use service::bad_request;
use wire::client::json::truncate_middle;
use wire::command::Refusal;
use wire::{ConversationId, ConversationKind};

const KINDS: [ConversationKind; 3] =
    [ConversationKind::Direct, ConversationKind::Group, ConversationKind::Channel];
const CONVERSATIONS_MAX: usize = 1_000;
/// Bounds the number of digits, so that two policies fit into one table entry.
pub(super) const KEEP_S_MAX: u64 = 1_000_000_000_000;

/// A retention period in seconds. `None` means indefinitely.
type Period = Option<u64>;

/// Retention periods in seconds. Null means indefinitely. The most specific entry applies.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "RetentionPolicy"))]
#[cfg_attr(feature = "schema", schemars(deny_unknown_fields))]
pub(super) struct Policy {
    /// The period for the whole tenant.
    pub(super) keep_s: Period,
    /// Periods by kind of conversation: `direct`, `group` or `channel`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[cfg_attr(feature = "schema", schemars(with = "BTreeMap<String, Period>"))]
    pub(super) kinds: BTreeMap<ConversationKind, Period>,
    /// Periods by conversation id, at most 1,000.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[cfg_attr(feature = "schema", schemars(with = "BTreeMap<String, Period>"))]
    pub(super) conversations: BTreeMap<ConversationId, Period>,
}

impl Policy {
    /// Parses a request. Unlike those of a derived parser, all errors name the field.
    pub(super) fn parse(
        body: &Map<String, Value>,
        conversation: impl Fn(&str) -> Option<ConversationId>,
    ) -> Result<Self, Refusal> {
        if body.is_empty() {
            return Err(invalid("keep_s", "missing; use null to keep messages indefinitely"));
        }
        let kind = |name: &str| {
            serde_json::from_value(Value::from(name)).ok().filter(|kind| KINDS.contains(kind))
        };
        let mut policy = Self::default();
        for (field, value) in body {
            match field.as_str() {
                "keep_s" => policy.keep_s = period(field, value)?,
                "kinds" => policy.kinds = periods(field, value, "direct, group or channel", kind)?,
                "conversations" => {
                    policy.conversations =
                        periods(field, value, "a conversation id", &conversation)?;
                }
                // A client may modify a response and send it back.
                "effective_ms" => {}
                _ => return Err(invalid(field, "unknown field")),
            }
        }
        Ok(policy)
    }

    pub(super) fn period_of(&self, id: ConversationId) -> Period {
        self.conversations.get(&id).copied().unwrap_or_else(|| self.period_of_kind(id.kind))
    }

    fn period_of_kind(&self, kind: ConversationKind) -> Period {
        self.kinds.get(&kind).copied().unwrap_or(self.keep_s)
    }

    /// Returns whether only conversations that are listed by id can expire.
    pub(super) fn keeps_unlisted(&self) -> bool {
        KINDS.into_iter().all(|kind| self.period_of_kind(kind).is_none())
    }

    /// Returns the policy that keeps every message which either policy keeps. Results that have the
    /// same meaning are equal.
    pub(super) fn longest(&self, other: &Self) -> Self {
        let kinds = BTreeMap::from(
            KINDS.map(|it| (it, longer(self.period_of_kind(it), other.period_of_kind(it)))),
        );
        let conversations = (self.conversations.keys().chain(other.conversations.keys()))
            .map(|&id| (id, longer(self.period_of(id), other.period_of(id))))
            .filter(|(id, period)| kinds.get(&id.kind) != Some(period))
            .collect();
        Self { keep_s: None, kinds, conversations }
    }

    /// Returns whether any conversation is kept for a shorter time than under `other`.
    pub(super) fn shortens(&self, other: &Self) -> bool {
        self.longest(other) != self.longest(self)
    }

    /// Limits the size of a combination of policies. The result keeps at least as much.
    pub(super) fn bounded(mut self) -> Self {
        if self.conversations.len() > CONVERSATIONS_MAX {
            for (id, period) in std::mem::take(&mut self.conversations) {
                self.kinds.insert(id.kind, longer(self.period_of_kind(id.kind), period));
            }
        }
        self
    }
}

fn longer(a: Period, b: Period) -> Period {
    Some(a?.max(b?))
}

fn period(field: &str, value: &Value) -> Result<Period, Refusal> {
    let seconds = value.as_u64().filter(|seconds| (1..=KEEP_S_MAX).contains(seconds));
    if seconds.is_none() && !value.is_null() {
        return Err(invalid(field, &format!("expected null or 1 to {KEEP_S_MAX} seconds")));
    }
    Ok(seconds)
}

fn periods<K: Ord>(
    field: &str,
    value: &Value,
    expected_key: &str,
    parse_key: impl Fn(&str) -> Option<K>,
) -> Result<BTreeMap<K, Period>, Refusal> {
    if value.is_null() {
        return Ok(BTreeMap::new());
    }
    let entries = value.as_object().ok_or_else(|| invalid(field, "expected an object"))?;
    if entries.len() > CONVERSATIONS_MAX {
        return Err(invalid(field, &format!("more than {CONVERSATIONS_MAX} entries")));
    }
    let parse = |(key, value): (&String, &Value)| {
        let field = format!("{field}.{key}");
        let key = parse_key(key).ok_or_else(|| invalid(&field, &format!("not {expected_key}")))?;
        Ok((key, period(&field, value)?))
    };
    entries.iter().map(parse).collect()
}

fn invalid(field: &str, reason: &str) -> Refusal {
    bad_request(format!("{}: {reason}", truncate_middle(field)))
}
