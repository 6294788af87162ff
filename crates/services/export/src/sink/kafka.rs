//! A Kafka topic. The conversation is the key and chooses the partition. A partition has one
//! request under way, which all replicas in sync confirm.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use futures_util::future::try_join_all;
use rskafka::BackoffConfig;
use rskafka::chrono::DateTime;
use rskafka::client::partition::{Compression, PartitionClient, UnknownTopicHandling};
use rskafka::client::{ClientBuilder, Credentials, SaslConfig};

use super::{Access, Mechanism, Sink, SinkError, failed, in_time};
use crate::record::Record;

/// Half of what a broker takes by default (`message.max.bytes`); the rest is for keys and headers.
const REQUEST_BYTES_MAX: usize = 512 * 1024;
/// The client gives up after this, and then says why.
const RETRY_TIMEOUT: Duration = Duration::from_secs(2);

pub(super) struct Kafka {
    brokers: Vec<String>,
    topic: String,
    access: Access,
    mechanism: Mechanism,
    /// None while it is not connected; never empty.
    partitions: Option<Vec<PartitionClient>>,
}

impl Kafka {
    pub(super) fn new(
        brokers: Vec<String>,
        topic: String,
        access: Access,
        mechanism: Mechanism,
    ) -> Self {
        Self { brokers, topic, access, mechanism, partitions: None }
    }

    async fn connect(&self) -> Result<Vec<PartitionClient>, SinkError> {
        let backoff = BackoffConfig { deadline: Some(RETRY_TIMEOUT), ..BackoffConfig::default() };
        let mut builder =
            ClientBuilder::new(self.brokers.clone()).client_id("hearth").backoff_config(backoff);
        if let Some(tls) = &self.access.tls {
            builder = builder.tls_config(Arc::new(tls.clone()));
        }
        if let Some((user, password)) = self.access.login.clone() {
            let credentials = Credentials::new(user, password);
            builder = builder.sasl_config(match self.mechanism {
                Mechanism::Plain => SaslConfig::Plain(credentials),
                Mechanism::ScramSha256 => SaslConfig::ScramSha256(credentials),
                Mechanism::ScramSha512 => SaslConfig::ScramSha512(credentials),
            });
        }
        let client = in_time(Box::pin(builder.build())).await?;
        let mut topics = in_time(Box::pin(client.list_topics())).await?.into_iter();
        let topic =
            topics
                .find(|topic| topic.name == self.topic && !topic.partitions.is_empty())
                .ok_or_else(|| failed(format!("Kafka has no topic {}: create it", self.topic)))?;
        let open = |n| client.partition_client(self.topic.clone(), n, UnknownTopicHandling::Error);
        in_time(try_join_all(topic.partitions.into_iter().map(open))).await
    }
}

#[async_trait]
impl Sink for Kafka {
    async fn write(&mut self, records: &[Record]) -> Result<(), SinkError> {
        let partitions = match self.partitions.take() {
            Some(partitions) => partitions,
            None => self.connect().await?,
        };
        let mut shares = vec![Vec::new(); partitions.len()];
        for record in records {
            // The end of an id is random or a hash.
            let n = u128::from_be_bytes(record.conversation.unique) % partitions.len() as u128;
            shares[n as usize].push(record);
        }
        try_join_all(partitions.iter().zip(shares).map(|(to, share)| produce(to, share))).await?;
        self.partitions = Some(partitions);
        Ok(())
    }
}

async fn produce(partition: &PartitionClient, records: Vec<&Record>) -> Result<(), SinkError> {
    // Not the time of the change: by that, the broker's retention would drop old history at once.
    let timestamp = DateTime::UNIX_EPOCH + tasks::clock::unix_time();
    let mut records = records.into_iter().peekable();
    while records.peek().is_some() {
        let (mut request, mut bytes) = (Vec::new(), 0);
        while let Some(record) =
            records.next_if(|record| bytes == 0 || bytes + record.json.len() <= REQUEST_BYTES_MAX)
        {
            bytes += record.json.len();
            request.push(rskafka::record::Record {
                key: Some(record.conversation.to_string().into()),
                value: Some(record.json.as_str().into()),
                headers: BTreeMap::from([("tenant".to_owned(), record.tenant.as_str().into())]),
                timestamp,
            });
        }
        in_time(Box::pin(partition.produce(request, Compression::NoCompression))).await?;
    }
    Ok(())
}
