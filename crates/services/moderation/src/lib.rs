//! The moderation service. Users report messages, automatic rules check messages after they are
//! committed, and moderators decide on the reports. The service is never on the delivery path of a
//! message. All its state is stored in the tenant's zone.
//!
//! | module | purpose |
//! |---|---|
//! | `rules` | evaluates a tenant's automatic rules; no I/O |
//! | `tenants` | stores the rules and holds a node's per-tenant state |
//! | `shown` | lists the texts that a change shows to other users; no I/O |
//! | `consumer` | checks those texts in the log |
//! | `reports` | reports, their evidence, and moderator actions |
//! | `suspensions` | suspends users and responds to the edges' polls |
//! | `successions` | appoints successors for suspended owners |
//! | `api` | the operations and the roles that they require |

#![cfg_attr(test, allow(clippy::unwrap_used))]

mod api;
mod consumer;
mod reports;
mod rules;
mod shown;
mod successions;
mod suspensions;
mod tenants;
mod text;

use std::sync::Arc;

use service::{Service, ServiceContext, StartError};

use crate::api::Api;
use crate::consumer::RuleConsumer;
use crate::successions::Successions;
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
/// Never fails, because every configuration that parses is valid.
pub async fn start(context: ServiceContext, config: Config) -> Result<Service, StartError> {
    let api = Api { context: context.clone(), config };
    let tenants = Arc::new(Tenants::new(context.clone()));
    Ok(Service::new()
        .consumer(move || RuleConsumer::new(tenants.clone()))
        .consumer(move || Successions::new(context.clone()))
        .handler(api))
}
