//! Handles the push calls that edges forward. Users can access only their own registrations.

use std::sync::Arc;

use boxed_async::boxed_async;
use futures_util::future::{join_all, try_join_all};
use serde_json::{Value, json};
use service::decisions::{self, Decision, Entry};
use service::server::PUSH_TRANSFER;
use service::{Call, Forget, Forgotten, Handler, Reply, Target, UrlSource, bad_request};
use tasks::clock::unix_ms;
use tokio::time::Instant;
use wire::client::json::truncate_middle;
use wire::command::{Actor, Refusal};
use wire::revocation::Issued;
use wire::{ConversationId, DeviceId, TenantId, ZoneId};

use crate::delivery::recall;
use crate::digest::subscriber;
use crate::recipient::Recipient;
use crate::registration::{Address, Device, Devices, Registration};
use crate::retrier::Job;
use crate::round::member_rows;
use crate::shared::Shared;
use crate::transfers;

/// Maximum number of members whose recalls an erasure queues concurrently.
const CONCURRENT_RECALLS_MAX: usize = 256;

pub(crate) struct Api(pub(crate) Arc<Shared>);

#[boxed_async]
impl Handler for Api {
    async fn call(&self, mut call: Call) -> Result<Reply, Refusal> {
        match call.operation() {
            "update_email" => return Box::pin(subscriber::update(&self.0, call)).await,
            "note_emails" => return Box::pin(subscriber::note_claims(&self.0, call)).await,
            "unsubscribe_form" => return Box::pin(subscriber::form(&self.0, call)).await,
            "unsubscribe" => return Box::pin(subscriber::unsubscribe(&self.0, call)).await,
            PUSH_TRANSFER => return Box::pin(transfers::serve(&self.0.context, call)).await,
            _ => {}
        }
        let actor = call.actor()?;
        let device = call.path(0).and_then(wire::command::client_device);
        match call.head.operation.as_str() {
            "register" => {
                let (issued, edge_url) = (call.issued()?, call.head.public_url.clone());
                self.register(&actor, issued, edge_url, device?, parse(call.json().await?)?).await
            }
            "unregister" => self.unregister(&actor, &device?).await,
            decisions::REPEAT_OPERATION => Box::pin(self.repeat(&actor, call)).await,
            "devices" => self.devices(&actor).await,
            "vapid" => {
                let public_key = self.0.webpush(&actor.tenant).await?.public_key();
                Ok(Reply::json(200, &json!({"public_key": public_key})))
            }
            _ => Err(call.unsupported()),
        }
    }

    /// Waiting pushes hold no content, and are dropped when their message can no longer be read.
    async fn forget(&self, request: &Forget) -> Result<Forgotten, Refusal> {
        if let Target::User(user) = &request.target {
            let actor = Actor { tenant: request.tenant.clone(), user: user.clone(), device: None };
            let recipient = Recipient::new(self.0.clone(), actor);
            let devices: Devices = recipient.table.get(Devices::KEY).await?.unwrap_or_default();
            for device in devices.0.values() {
                recipient.release(&device.registration.address).await?;
            }
            // Deleting an entry cancels its timer, which would hold back the retrier's cursor.
            try_join_all(Job::ALL.map(|job| recipient.table.delete(job.key()))).await?;
            self.0.rosters.remove(&request.tenant, user).await?;
        } else if let Target::Conversation(id) = &request.target {
            self.recall_all(&request.tenant, *id).await?;
        }
        Ok(Forgotten::default())
    }

    /// All state is in tables, which are purged with the store.
    async fn purge(&self, _: ZoneId) -> Result<(), Refusal> {
        Ok(())
    }
}

impl Api {
    /// Recalls the notifications of an erased conversation, before its member rows are removed.
    async fn recall_all(&self, tenant: &TenantId, id: ConversationId) -> Result<(), Refusal> {
        let roster = self.0.rosters.as_of(tenant, Instant::now()).await?;
        let mut members = member_rows(&self.0, id).await?;
        members.retain(|row| roster.contains(&row.user));
        for batch in members.chunks(CONCURRENT_RECALLS_MAX) {
            let mut recalls = Vec::new();
            for row in batch {
                let actor = Actor { tenant: tenant.clone(), user: row.user.clone(), device: None };
                recalls.push(recall::on_erasure(Recipient::new(self.0.clone(), actor), id));
            }
            // Permanent errors, such as that of an erased member, must not block the erasure.
            let mut errors = join_all(recalls).await.into_iter().filter_map(Result::err);
            if let Some(refusal) = errors.find(|it| it.code.is_retryable()) {
                return Err(refusal);
            }
        }
        Ok(())
    }

    async fn register(
        &self,
        actor: &Actor,
        issued: Issued,
        edge_url: String,
        id: DeviceId,
        registration: Registration,
    ) -> Result<Reply, Refusal> {
        let (Shared { context, rosters, .. }, Actor { tenant, user, .. }) = (&*self.0, actor);
        registration.check().map_err(bad_request)?;
        let zone = context.world.zone_of(tenant).ok_or_else(|| bad_request("no such tenant"))?;
        if let Some(url) = self.0.provider_url(tenant, &registration.address) {
            let host = url.host().unwrap_or_default().trim_matches(['[', ']']);
            context.egress.check_host(zone.id, host)?;
        }
        if let Address::WebPush { subscription } = &registration.address {
            let url = subscription
                .endpoint
                .parse()
                .map_err(|_| bad_request("the endpoint is not a valid URL"))?;
            context.egress.check(zone.id, UrlSource::User, &url).await?;
        }
        let recipient = Recipient::new(self.0.clone(), actor.clone());
        // Update the roster first, so that every user with a device is in it.
        if recipient.table.get::<Devices>(Devices::KEY).await?.is_none() {
            rosters.add(tenant, user).await?;
        }
        let region = context.world.region_name(context.node.region);
        let claim = recipient.claim(&registration.address).await?;
        Box::pin(transfers::begin(&recipient, claim)).await?;
        let token_device = actor.device.clone();
        let device = Device {
            registration,
            registered_ms: unix_ms(),
            region,
            edge_url,
            issued,
            token_device,
        };
        recipient.update_devices(|devices| devices.register(id.clone(), device.clone())).await?;
        Ok(Reply::empty())
    }

    async fn unregister(&self, actor: &Actor, id: &DeviceId) -> Result<Reply, Refusal> {
        let recipient = Recipient::new(self.0.clone(), actor.clone());
        recipient.update_devices(|devices| drop(devices.0.remove(id))).await?;
        Ok(Reply::empty())
    }

    /// Repeats the removal of a registration after a restore.
    async fn repeat(&self, actor: &Actor, mut call: Call) -> Result<Reply, Refusal> {
        let Entry { ts_ms, decision, .. } = call.json().await?;
        let Decision::DeviceRemoval { device, .. } = decision else {
            return Err(call.unsupported());
        };
        let remove = |devices: &mut Devices| {
            devices.0.retain(|id, it| it.registered_ms > ts_ms || device_hash(actor, id) != device);
        };
        Recipient::new(self.0.clone(), actor.clone()).update_devices(remove).await?;
        Ok(Reply::empty())
    }

    /// Lists the user's devices for the edge's `GET /v1/devices`. Push addresses are never
    /// included.
    async fn devices(&self, actor: &Actor) -> Result<Reply, Refusal> {
        let recipient = Recipient::new(self.0.clone(), actor.clone());
        let devices: Devices = recipient.table.get(Devices::KEY).await?.unwrap_or_default();
        let checks: Vec<_> =
            devices.0.iter().map(|(id, device)| recipient.owns(id, device)).collect();
        let checks = try_join_all(checks).await?;
        let owned = devices.0.iter().zip(checks).filter(|(_, is_owned)| *is_owned);
        let listed = owned.map(|((id, device), _)| {
            json!({
                "device_id": id,
                "last_seen_ms": device.registered_ms,
                "region": device.region,
                "push": device.registration.address.provider(),
            })
        });
        Ok(Reply::json(200, &listed.collect::<Vec<_>>()))
    }
}

fn device_hash(actor: &Actor, id: &DeviceId) -> String {
    let name = format!("{}\0{}\0{id}", actor.tenant, actor.user);
    let hash = ring::digest::digest(&ring::digest::SHA256, name.as_bytes());
    data_encoding::HEXLOWER.encode(hash.as_ref())
}

fn parse(body: Value) -> Result<Registration, Refusal> {
    // serde would otherwise accept a number as a variant index.
    if !body["provider"].is_string() {
        return Err(bad_request("the provider must be fcm, apns, expo or webpush"));
    }
    serde_json::from_value(body).map_err(|error| bad_request(truncate_middle(&error.to_string())))
}
