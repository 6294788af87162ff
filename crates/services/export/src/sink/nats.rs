//! A NATS JetStream stream, with a subject a conversation. The server drops a record whose id it
//! has seen within the stream's duplicate window.

use std::collections::HashMap;

use async_nats::header::NATS_MESSAGE_ID;
use async_nats::jetstream::{self, Context};
use async_nats::{ConnectOptions, HeaderMap};
use async_trait::async_trait;
use futures_util::stream::{self, StreamExt as _, TryStreamExt as _};

use super::{Access, Sink, SinkError, failed, in_time};
use crate::record::Record;

/// Conversations with a record under way. Full: the others wait.
const CONVERSATIONS_AT_ONCE: usize = 256;

pub(super) struct Nats {
    servers: Vec<String>,
    prefix: String,
    access: Access,
    /// None while it is not connected.
    context: Option<Context>,
}

impl Nats {
    pub(super) fn new(servers: Vec<String>, prefix: String, access: Access) -> Self {
        Self { servers, prefix, access, context: None }
    }

    async fn connect(&self) -> Result<Context, SinkError> {
        // Only the servers that were named have passed the zone's egress rule.
        let mut options =
            ConnectOptions::new().name("hearth").ignore_discovered_servers().max_reconnects(1);
        if let Some(tls) = &self.access.tls {
            options = options.require_tls(true).tls_client_config(tls.clone());
        }
        if let Some((user, password)) = self.access.login.clone() {
            options = options.user_and_password(user, password);
        }
        Ok(jetstream::new(in_time(Box::pin(options.connect(self.servers.clone()))).await?))
    }

    /// One after the other: the server may refuse a record and store the next one.
    async fn publish(&self, context: &Context, records: Vec<&Record>) -> Result<(), SinkError> {
        for Record { id, tenant, conversation, json } in records {
            let subject = format!("{}.{tenant}.{conversation}", self.prefix);
            let mut headers = HeaderMap::new();
            headers.insert(NATS_MESSAGE_ID, id.as_str());
            let sent = context.publish_with_headers(subject, headers, json.clone().into());
            in_time(sent).await?.await.map_err(failed)?;
        }
        Ok(())
    }
}

#[async_trait]
impl Sink for Nats {
    async fn write(&mut self, records: &[Record]) -> Result<(), SinkError> {
        let context = match self.context.take() {
            Some(context) => context,
            None => self.connect().await?,
        };
        let mut shares = HashMap::<_, Vec<_>>::new();
        for record in records {
            shares.entry(record.conversation).or_default().push(record);
        }
        let all: Vec<_> = shares.into_values().map(|share| self.publish(&context, share)).collect();
        stream::iter(all).buffer_unordered(CONVERSATIONS_AT_ONCE).try_collect::<()>().await?;
        self.context = Some(context);
        Ok(())
    }
}
