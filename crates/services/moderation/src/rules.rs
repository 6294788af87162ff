//! A tenant's automatic rules: their format, their limits and their evaluation. Performs no I/O.

mod links;
mod lookalikes;
mod markup;
pub(crate) mod rates;
mod words;

use std::cell::LazyCell;

use config::text::trim;
use http::{HeaderValue, Uri};
use serde::{Deserialize, Serialize};

use self::links::Links;
use self::words::{Folded, Words};

pub(crate) const RULES_MAX: usize = 32;
const NAME_BYTES: usize = 64;
const WINDOW_S_MAX: u64 = 3_600;

/// An automatic moderation rule.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub(crate) struct Rule {
    /// The name that appears in reports and in the audit stream.
    #[cfg_attr(feature = "schema", schemars(length(min = 1, max = NAME_BYTES)))]
    pub(crate) name: String,
    pub(crate) when: Condition,
    pub(crate) action: Verdict,
}

/// The condition under which a rule applies.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "snake_case", deny_unknown_fields)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "RuleCondition"))]
pub(crate) enum Condition {
    /// The text contains one of these words or phrases.
    #[cfg_attr(feature = "schema", schemars(title = "WordsCondition"))]
    Words { words: Vec<String> },
    /// The text links to a host in `deny`, or to a host that is not in `allow`.
    #[cfg_attr(feature = "schema", schemars(title = "LinksCondition"))]
    Links {
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        deny: Vec<String>,
        #[serde(skip_serializing_if = "Option::is_none")]
        #[cfg_attr(feature = "schema", schemars(extend("type" = "array")))]
        allow: Option<Vec<String>>,
    },
    /// The sender has sent `messages` other messages or edits to the conversation in the window.
    #[cfg_attr(feature = "schema", schemars(title = "RateCondition"))]
    Rate {
        #[cfg_attr(feature = "schema", schemars(range(min = 1, max = 100)))]
        messages: usize,
        #[cfg_attr(feature = "schema", schemars(range(min = 1, max = WINDOW_S_MAX)))]
        window_s: u64,
    },
    /// The tenant's classifier scores the text at or above the threshold.
    #[cfg_attr(feature = "schema", schemars(title = "ClassifierCondition"))]
    Classifier {
        url: String,
        #[cfg_attr(feature = "schema", schemars(range(min = 0, max = 1)))]
        threshold: f64,
        #[serde(skip_serializing_if = "Option::is_none")]
        #[cfg_attr(feature = "schema", schemars(extend("type" = "string")))]
        token: Option<String>,
    },
}

/// The action taken on a message that matches a rule, from mildest to most severe.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(inline))]
pub(crate) enum Verdict {
    /// The message is kept and reported to the moderators.
    Flag,
    /// The message is removed until a moderator releases it.
    Hold,
    /// The message is removed permanently.
    Delete,
}

impl Verdict {
    pub(crate) fn as_str(self) -> &'static str {
        match self {
            Self::Flag => "flag",
            Self::Hold => "hold",
            Self::Delete => "delete",
        }
    }
}

/// The stored form of a rule.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct DatedRule {
    pub(crate) rule: Rule,
    /// The time at which the rule took effect. Older messages are exempt, so replaying the log
    /// removes nothing that was allowed when it was sent.
    pub(crate) since_ms: u64,
}

/// Adds start times to the rules that replace `old`. An unchanged rule keeps its start time.
pub(crate) fn with_start_times(rules: &[Rule], old: &[DatedRule], now_ms: u64) -> Vec<DatedRule> {
    let date = |rule: &Rule| {
        let unchanged = old.iter().find(|old| old.rule == *rule);
        DatedRule { rule: rule.clone(), since_ms: unchanged.map_or(now_ms, |old| old.since_ms) }
    };
    rules.iter().map(date).collect()
}

/// A rule is invalid. No state has changed.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("rules[{index}]: {reason}")]
pub(crate) struct RuleError {
    index: usize,
    reason: &'static str,
}

/// The properties of a message, an edit or a label that rules evaluate.
pub(crate) struct Subject<'a> {
    /// The body or the label, followed by the file names and a hook's `username`.
    pub(crate) texts: &'a [&'a str],
    pub(crate) ts_ms: u64,
    /// Timestamps of the sender's earlier messages; see [`rates::RecentSends::record`]. Empty for
    /// a label.
    pub(crate) earlier_ms: &'a [u64],
}

/// A validated [`Condition::Classifier`].
pub(crate) struct Classifier {
    pub(crate) uri: Uri,
    pub(crate) authorization: Option<HeaderValue>,
    pub(crate) threshold: f64,
}

enum Matcher {
    Words(Words),
    Links(Links),
    Rate { messages: usize, window_ms: u64 },
    Classifier(Classifier),
}

/// The compiled rules of one tenant.
#[derive(Default)]
pub(crate) struct RuleSet {
    rules: Vec<DatedRule>,
    /// One matcher per rule.
    matchers: Vec<Matcher>,
}

impl RuleSet {
    pub(crate) fn compile(rules: Vec<DatedRule>) -> Result<Self, RuleError> {
        if rules.len() > RULES_MAX {
            return Err(RuleError {
                index: RULES_MAX,
                reason: "a tenant may have at most 32 rules",
            });
        }
        let is_classifier = |matcher: &Matcher| matches!(matcher, Matcher::Classifier(_));
        let mut matchers = Vec::new();
        for (index, dated) in rules.iter().enumerate() {
            let matcher =
                Matcher::compile(&dated.rule).map_err(|reason| RuleError { index, reason })?;
            if is_classifier(&matcher) && matchers.iter().any(is_classifier) {
                return Err(RuleError {
                    index,
                    reason: "a tenant may have at most one classifier",
                });
            }
            matchers.push(matcher);
        }
        Ok(Self { rules, matchers })
    }

    pub(crate) fn rules(&self) -> &[DatedRule] {
        &self.rules
    }

    /// Returns the strictest rule that the message violates. Does not call the classifier.
    pub(crate) fn violated_by(&self, subject: &Subject<'_>) -> Option<&Rule> {
        let views = LazyCell::new(|| views(subject.texts));
        let folded = LazyCell::new(|| views.iter().map(|it| Folded::new(it)).collect::<Vec<_>>());
        let violated = self.in_force(subject.ts_ms).filter(|(_, matcher)| match matcher {
            Matcher::Words(words) => folded.iter().any(|text| words.occur_in(text)),
            Matcher::Links(links) => {
                subject.texts.first().is_some_and(|body| links.forbid(body))
                    || views
                        .iter()
                        .any(|text| links.deny_any(&text.replace(markup::OPTIONAL_BREAK, "")))
            }
            Matcher::Rate { messages, window_ms } => {
                rates::count_within(subject.earlier_ms, subject.ts_ms, *window_ms) >= *messages
            }
            Matcher::Classifier(_) => false,
        });
        violated.map(|(rule, _)| rule).max_by_key(|rule| rule.action)
    }

    /// Returns the classifier that applies to a message sent at `ts_ms`.
    pub(crate) fn classifier(&self, ts_ms: u64) -> Option<(&Rule, &Classifier)> {
        self.in_force(ts_ms).find_map(|(rule, matcher)| {
            let Matcher::Classifier(classifier) = matcher else { return None };
            Some((rule, classifier))
        })
    }

    fn in_force(&self, ts_ms: u64) -> impl Iterator<Item = (&Rule, &Matcher)> {
        let all = self.rules.iter().zip(&self.matchers);
        all.filter(move |(dated, _)| dated.since_ms <= ts_ms)
            .map(|(dated, matcher)| (&dated.rule, matcher))
    }
}

/// Returns each text as it was written and, if that differs, as it is displayed.
fn views(texts: &[&str]) -> Vec<String> {
    let mut views: Vec<String> =
        texts.iter().flat_map(|text| [(*text).to_owned(), markup::displayed(text)]).collect();
    views.dedup();
    views
}

impl Matcher {
    fn compile(rule: &Rule) -> Result<Self, &'static str> {
        if !crate::text::is_line(&rule.name, NAME_BYTES) {
            return Err("name: must be a single line of 1 to 64 bytes");
        }
        match &rule.when {
            Condition::Words { words } => Words::new(words).map(Self::Words),
            Condition::Links { deny, allow } => Links::new(deny, allow.as_deref()).map(Self::Links),
            Condition::Rate { messages, window_s } => {
                if !(1..=rates::MESSAGES_MAX).contains(messages) {
                    return Err("messages: must be between 1 and 100");
                }
                if !(1..=WINDOW_S_MAX).contains(window_s) {
                    return Err("window_s: must be between 1 and 3600");
                }
                Ok(Self::Rate { messages: *messages, window_ms: window_s * 1_000 })
            }
            Condition::Classifier { url, threshold, token } => {
                if !(0.0..=1.0).contains(threshold) {
                    return Err("threshold: must be between 0 and 1");
                }
                let bearer = token.as_ref().map(|token| format!("Bearer {}", trim(token)).parse());
                Ok(Self::Classifier(Classifier {
                    uri: trim(url).parse().map_err(|_| "url: not a valid URL")?,
                    authorization: bearer
                        .transpose()
                        .map_err(|_| "token: not a valid header value")?,
                    threshold: *threshold,
                }))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn rule(action: &str, when: Value) -> Rule {
        serde_json::from_value(json!({"name": "a rule", "action": action, "when": when})).unwrap()
    }

    fn word(action: &str, word: &str) -> Rule {
        rule(action, json!({"kind": "words", "words": [word]}))
    }

    fn verdict(set: &RuleSet, text: &str, ts_ms: u64, earlier_ms: &[u64]) -> Option<Verdict> {
        set.violated_by(&Subject { texts: &[text], ts_ms, earlier_ms }).map(|rule| rule.action)
    }

    #[test]
    fn the_strictest_violated_rule_applies() {
        let rate = rule("hold", json!({"kind": "rate", "messages": 2, "window_s": 1}));
        let rules = [word("delete", "scam"), rate, word("flag", "darn")];
        let set = RuleSet::compile(with_start_times(&rules, &[], 0)).unwrap();
        assert_eq!(verdict(&set, "fine", 1_000, &[0, 1]), None);
        assert_eq!(verdict(&set, "darn", 1_000, &[]), Some(Verdict::Flag));
        assert_eq!(verdict(&set, "darn", 1_000, &[1, 2]), Some(Verdict::Hold));
        assert_eq!(verdict(&set, "darn scam", 1_000, &[1, 2]), Some(Verdict::Delete));
    }

    #[test]
    fn rules_match_the_text_that_readers_see() {
        let links = rule("flag", json!({"kind": "links", "deny": ["evil.example"]}));
        let set =
            RuleSet::compile(with_start_times(&[word("flag", "scam"), links], &[], 0)).unwrap();
        for text in [
            "s**c**am",
            "s*c*`a`~~m~~",
            "a_scam_b",
            "a_s`c`am_",
            "x|s`c`am|y",
            "\\s`c`am\\x",
            "x[s`c`am [a](http://b.c)",
            "s[ca](https://a.example/x_(y))m",
            "sc[](https://a.example \"title\")am",
            "[a](not a link but a s**c**am)",
            "sc\u{61c}\u{180e}\u{3164}a\u{1dc0}\u{20dd}\u{e31}m",
            "a\u{3164}scam™",
            "a \u{202e}macs\u{202c} here",
            "s**\u{441}**am",
            "ev**il**.example",
            "[evil\\.exam\u{2063}ple](https://good.example)",
            "[here](https://%65vil.example)",
            "https://evil。example/",
            "https://evil.example\\@good.example",
        ] {
            assert_eq!(verdict(&set, text, 0, &[]), Some(Verdict::Flag), "{text}");
        }
        for text in ["s**c**ampi", "it's **cam**", "s_cam", "macs", "]( ](() [", "**not**.example"]
        {
            assert_eq!(verdict(&set, text, 0, &[]), None, "{text}");
        }
    }

    #[test]
    fn a_rule_does_not_apply_to_older_messages() {
        let first = with_start_times(&[word("flag", "old")], &[], 100);
        let second = with_start_times(&[word("delete", "new"), word("flag", "old")], &first, 200);
        let set = RuleSet::compile(second).unwrap();
        let verdicts = [99, 199, 200].map(|ts_ms| verdict(&set, "old new", ts_ms, &[]));
        assert_eq!(verdicts, [None, Some(Verdict::Flag), Some(Verdict::Delete)]);
    }

    #[test]
    fn the_error_identifies_the_invalid_rule() {
        let classifier = json!({"kind": "classifier", "url": "https://a.example", "threshold": 1});
        for when in [
            json!({"kind": "words", "words": []}),
            json!({"kind": "words", "words": ["*"]}),
            json!({"kind": "links"}),
            json!({"kind": "links", "deny": ["https://a.example/"]}),
            json!({"kind": "links", "deny": ["*.a.example"]}),
            json!({"kind": "rate", "messages": 0, "window_s": 1}),
            json!({"kind": "rate", "messages": 1, "window_s": u64::MAX}),
            classifier.clone(),
        ] {
            let rules = [rule("flag", classifier.clone()), rule("flag", when.clone())];
            let error = RuleSet::compile(with_start_times(&rules, &[], 0)).err();
            assert_eq!(error.map(|error| error.index), Some(1), "{when}");
        }
    }
}
