//! Removes a name, topic or status on behalf of moderation. Rules run after the commit, so a reset
//! names the text and leaves a later one alone.

use smol_str::SmolStr;
use wire::change::{Event, Setting, SettingsChanged};
use wire::command::{Actor, Refusal, TextField};
use wire::person::ProfileChange;

use super::{Conversation, Decision, Outcome};
use crate::moving::DecisionContext;

impl Conversation {
    pub(super) fn decide_reset_text(
        &self,
        context: DecisionContext<'_>,
        actor: &Actor,
        field: TextField,
        text: SmolStr,
    ) -> Result<Decision, Refusal> {
        self.facts_for(&actor.tenant)?;
        let is_current = match field {
            TextField::GroupName => self.name() == Some(text),
            TextField::Topic => self.settings.list().contains(&Setting::Topic(text)),
            TextField::DisplayName => self.person.profile().display_name == text,
            TextField::StatusText => self.person.profile().status_text == text,
            TextField::Username => self.person.profile().username == text,
        };
        if !is_current {
            return Ok(Decision::AlreadyApplied(Outcome::Noted));
        }
        let set = |setting| {
            let (by, settings) = (actor.user.clone(), vec![setting]);
            let changed = SettingsChanged { by, settings, recovered_from: None };
            self.commit(context, Event::SettingsChanged(changed))
        };
        let (empty, rest) = (SmolStr::default(), ProfileChange::default());
        let change = match field {
            TextField::GroupName => return Ok(set(Setting::Name(TextField::REMOVED_NAME.into()))),
            TextField::Topic => return Ok(set(Setting::Topic(empty))),
            TextField::DisplayName => ProfileChange { display_name: Some(empty), ..rest },
            TextField::StatusText => ProfileChange { status_text: Some(empty), ..rest },
            TextField::Username => ProfileChange { username: Some(empty), ..rest },
        };
        self.decide_profile(context, actor, &change)
    }
}
