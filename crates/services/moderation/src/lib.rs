//! Moderation: users report messages, automatic rules check them after the commit, and moderators
//! decide. It never stands in the path of a message. All its state rests in the tenant's zone.
//!
//! | module | what |
//! |---|---|
//! | [`rules`] | a tenant's automatic rules, pure |
//! | [`tenants`] | stores these, and holds what a node keeps for each tenant |
//! | [`consumer`] | checks the messages and edits of the log |
//! | [`reports`] | reports, their evidence, and moderators' actions |
//! | [`suspensions`] | suspends users, and answers the edges' polls |
//! | [`api`] | which role may ask for what |

#![cfg_attr(test, allow(clippy::unwrap_used))]

mod api;
mod consumer;
mod reports;
mod rules;
mod suspensions;
mod tenants;
mod text;

use std::sync::Arc;

use service::{Service, Site, StartError};

use crate::api::Api;
use crate::consumer::RuleConsumer;
use crate::tenants::Tenants;

config::section! {
    /// Reports and automatic moderation rules.
    #[derive(Clone, Debug)]
    pub struct Config: Default {
        /// Maximum number of messages that a user can report within 24 hours.
        reports_per_day: u8 = default("100") in 0..=u8::MAX,
    }
}

/// Adds the JSON Schemas of the API types to the generators.
#[cfg(feature = "schema")]
pub fn add_schemas(
    requests: &mut schemars::SchemaGenerator,
    responses: &mut schemars::SchemaGenerator,
) {
    requests.subschema_for::<api::RuleList>();
    requests.subschema_for::<reports::actions::ResolveReport>();
    requests.subschema_for::<reports::intake::CreateReport>();
    requests.subschema_for::<suspensions::SuspendUser>();
    responses.subschema_for::<api::AuditPage>();
    responses.subschema_for::<api::ReportCreated>();
    responses.subschema_for::<api::SuspensionList>();
    responses.subschema_for::<reports::ReportPage>();
}

/// # Errors
/// None: every configuration that parses works.
pub async fn start(site: Site, config: Config) -> Result<Service, StartError> {
    let api = Api { site: site.clone(), config };
    let tenants = Arc::new(Tenants::new(site));
    Ok(Service::new().consumer(move || RuleConsumer::new(tenants.clone())).handler(api))
}
