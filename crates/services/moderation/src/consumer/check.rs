//! Checks one message, edit or label and enforces the verdict. Every step is idempotent.

use std::sync::Arc;
use std::time::Duration;

use conversation::people::RULES_USER;
use serde_json::json;
use service::audit;
use tasks::Backoff;
use tokio::time::Instant;
use wire::change::Message;
use wire::command::{Actor, Refusal};
use wire::{ConversationId, UserId};

use crate::reports::evidence::Evidence;
use crate::reports::{Report, Reports, actions, files};
use crate::rules::{Rule, RuleSet, Subject, Verdict};
use crate::shown::Shown;
use crate::tenants::Tenant;
use crate::tenants::checks::count_unchecked;

pub(super) struct Check {
    pub(super) conversation: ConversationId,
    pub(super) ver: u64,
    pub(super) ts_ms: u64,
    pub(super) shown: Shown<Message>,
    /// See [`Subject::earlier_ms`].
    pub(super) earlier_ms: Vec<u64>,
    /// The time at which the consumer received the frame.
    pub(super) received_at: Instant,
}

impl Check {
    pub(super) async fn run(self, tenant: Arc<Tenant>) {
        let checked = async {
            let rules = retry(|| tenant.rules(self.received_at)).await?;
            let Some(rule) = self.violated_rule(&tenant, &rules).await else { return Ok(()) };
            retry(|| Box::pin(self.enforce(&tenant, rule))).await
        };
        if let Err(Refusal { code, .. }) = checked.await {
            count_unchecked("rejected");
            let (conversation, ver) = (self.conversation, self.ver);
            tracing::warn!(%conversation, ver, %code, "moderation check failed permanently, skipping it");
        }
    }

    /// Returns the strictest rule that the text violates.
    async fn violated_rule<'a>(&self, tenant: &Tenant, rules: &'a RuleSet) -> Option<&'a Rule> {
        let Self { conversation, ts_ms, shown, earlier_ms, .. } = self;
        let (sender, seq, field) = match shown {
            Shown::Message(_) if conversation.is_encrypted() => return None,
            Shown::Message(message) => (&message.sender, message.seq, None),
            Shown::Label(label) => (&label.author, label.seq, Some(label.field)),
        };
        let texts = shown.texts();
        // Rules about a sender's rate do not apply to the tenant's backend.
        let earlier_ms: &[u64] = if sender.is_app() { &[] } else { earlier_ms };
        let violated = rules.violated_by(&Subject { texts: &texts, ts_ms: *ts_ms, earlier_ms });
        let Some((rule, classifier)) = rules.classifier(*ts_ms) else { return violated };
        let text = texts.join("\n");
        if text.is_empty() || violated.is_some_and(|violated| violated.action >= rule.action) {
            return violated;
        }
        let request = json!({
            "tenant": tenant.id,
            "conversation_id": conversation,
            "seq": seq,
            "field": field,
            "sender": sender,
            "body": text,
        });
        let request = request.to_string().into();
        let sender = (&tenant.id, sender);
        let score = tenant.classifier.score(&tenant.context, sender, classifier, request).await;
        if score.is_none() {
            count_unchecked("classifier");
        }
        if score.is_some_and(|score| score >= classifier.threshold) { Some(rule) } else { violated }
    }

    /// Enforces the rule's verdict. The evidence is stored durably before the message is removed.
    async fn enforce(&self, tenant: &Tenant, rule: &Rule) -> Result<(), Refusal> {
        let Self { conversation, ver, ts_ms, ref shown, .. } = *self;
        let (context, verdict) = (&tenant.context, rule.action);
        let reports = Reports::new(context, &tenant.id);
        let reason = rule.name.clone();
        let (name, report, evidence) = match shown {
            Shown::Message(message) => {
                if actions::is_release(&reports, conversation, message).await? {
                    return Ok(());
                }
                let report = Report::new(conversation, message, reason, ts_ms);
                (
                    format!("rule/{conversation}/{ver}"),
                    report,
                    Evidence::new(message, ts_ms, &[], None),
                )
            }
            Shown::Label(label) => {
                let name = format!("rule/{conversation}/{ver}/{:?}", label.field);
                (
                    name,
                    Report::of_label(conversation, label, reason, ts_ms),
                    Evidence::of_label(label, ts_ms),
                )
            }
        };
        let report = Report { verdict: Some(verdict), ..report };
        let id = reports.insert(&name, &report, &evidence).await?;
        // The message is removed even while the media service is down.
        let kept = Box::pin(files::keep(context, &tenant.id, &id, &evidence)).await;
        if verdict >= Verdict::Hold {
            let user = UserId::new(RULES_USER).expect("the constant is a valid user id");
            let actor = Actor { tenant: tenant.id.clone(), user, device: None };
            actions::remove(context, actor, &report, Some(&evidence)).await?;
        }
        kept?;
        let (action, mut detail) = (format!("rule.{}", verdict.as_str()), report.detail(&id));
        detail["rule"] = json!(rule.name);
        audit::append(context, &tenant.id, &audit::Entry { ts_ms, by: None, action, detail })
            .await?;
        metrics::counter!("hearth_moderation_verdicts_total", "verdict" => verdict.as_str())
            .increment(1);
        Ok(())
    }
}

/// Retries a step for as long as it fails with a retryable error.
async fn retry<T, F: Future<Output = Result<T, Refusal>>>(step: impl Fn() -> F) -> F::Output {
    let backoff = Backoff::new(Duration::from_millis(200), Duration::from_secs(10));
    tasks::retry::forever(backoff, |refusal: &Refusal| refusal.code.is_retryable(), step).await
}
