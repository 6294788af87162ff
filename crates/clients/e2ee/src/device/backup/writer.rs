//! Uploads the segments that the backup lacks.
//!
//! As in a log-structured merge tree, a new part absorbs the newest ones that are not much larger,
//! so the number of small parts stays logarithmic. A part with a deleted or edited message is
//! rewritten.
//! Devices need no lock: a part counts only if it gets the `seq` for which it was written.

use std::collections::BTreeSet;

use super::Backup;
use super::archive::{Archive, Manifest, Place, VERSION};
use super::index::{Part, Summary};
use crate::api::{self, ARCHIVE_NAME, Conversation, Message, Position};
use crate::bytes::{json, random_id, to_json};
use crate::contacts::{self, Bucket, Contacts};
use crate::content::{Attachment, Outgoing};
use crate::context::{jitter, parse_response};
use crate::host::{Error, Pending, Request};
use crate::messages::{Segment, parse_segment_key, segment_key, segment_keys};
use crate::replica::Purpose;

/// A part of this many segments, which is about 2,000 messages, is full.
const PART_SEGMENTS: usize = 64;
/// The number of races with other devices after which a job gives up for now.
const RACES_MAX: u64 = 8;

/// The content of the next part.
#[derive(Default)]
struct Plan {
    segments: BTreeSet<String>,
    contacts: Option<Bucket>,
    /// The earlier parts that stay in use.
    kept: Vec<Place>,
    /// The changed and unchecked segments that need nothing further.
    examined: Vec<String>,
    /// Whether some segments must wait for a further part.
    is_partial: bool,
}

impl Backup<'_> {
    pub(super) fn write(&mut self) -> Pending<'_, ()> {
        Box::pin(async move {
            self.collect_changes().await?;
            let (mut races, mut is_read) = (0, self.next.is_some());
            while let Some(plan) = self.plan().await? {
                if !std::mem::replace(&mut is_read, true) {
                    self.read().await?;
                } else if !self.post(plan).await? {
                    races += 1;
                    if races == RACES_MAX {
                        return Err(Error::contended());
                    }
                    self.device.context.host.sleep(jitter(200 * races)).await?;
                    is_read = false;
                }
            }
            self.index.changed.clear();
            self.index.unchecked.clear();
            self.save().await
        })
    }

    /// Moves the conversations' records of changed segments to the index.
    async fn collect_changes(&mut self) -> Result<(), Error> {
        let context = &self.device.context;
        let ids = context.session().changed.clone();
        for id in ids {
            let mut replica = self.device.lock(&id).await?;
            let changed = std::mem::take(&mut replica.state.changed);
            let mut numbers = replica.messages.numbers().await?;
            for key in self.index.parts.iter().flat_map(Part::keys) {
                numbers.extend(parse_segment_key(&key).filter(|it| it.0 == id).map(|it| it.1));
            }
            let keys = numbers.into_iter().filter(|number| changed.covers(*number, *number));
            self.index.changed.extend(keys.map(|number| segment_key(&id, number)));
            if !changed.0.is_empty() {
                self.save().await?;
                replica.save().await?;
            }
            context.session().changed.remove(&id);
        }
        if !context.session().has_scanned {
            let mut keys = segment_keys(context).await?;
            keys.retain(|key| self.index.parts.iter().all(|part| part.find(key).is_none()));
            self.index.unchecked.extend(keys);
            self.save().await?;
            context.session().has_scanned = true;
        }
        Ok(())
    }

    /// Returns `None` if the backup is up to date.
    async fn plan(&self) -> Result<Option<Plan>, Error> {
        let (index, mut plan) = (&self.index, Plan::default());
        let mut kept: Vec<&Part> = index.parts.iter().collect();
        for key in index.changed.iter().chain(&index.unchecked) {
            if plan.segments.len() >= PART_SEGMENTS {
                plan.is_partial = true;
                break;
            }
            let messages = self.messages(key).await?;
            let own = Summary::of(key.clone(), &Vec::from_iter(&messages));
            let backed_up = index.parts.iter().rev().find_map(|part| part.find(key));
            if backed_up.unwrap_or(&Summary::default()).is_behind(&own) {
                plan.segments.insert(key.clone());
            }
            kept.retain(|part| {
                let is_outdated = index.changed.contains(key)
                    && part.find(key).is_some_and(|it| {
                        own.lacks_message_of(it) || it.has_former_text_of(&messages)
                    });
                if is_outdated {
                    plan.segments.extend(part.keys());
                }
                !is_outdated
            });
            plan.examined.push(key.clone());
        }
        let contacts = Contacts::new(&self.device.context).all().await?;
        let digest = contacts::digest_of(&contacts);
        let has_contacts = |parts: &[&Part]| {
            parts.iter().rev().find_map(|it| it.contacts.as_ref()) == Some(&digest)
        };
        let is_manifest_current =
            !self.status.is_damaged && index.gap_seq == index.manifest.gap_seq;
        if plan.segments.is_empty() && has_contacts(&kept) && is_manifest_current {
            return Ok(None);
        }
        while let Some(last) = kept.pop_if(|last| {
            let size = plan.segments.len().max(1);
            last.weight <= 2 * size && last.weight + size <= PART_SEGMENTS
        }) {
            plan.segments.extend(last.keys());
        }
        plan.contacts = (!has_contacts(&kept)).then_some(contacts);
        plan.kept = kept.into_iter().map(|part| part.place.clone()).collect();
        Ok(Some(plan))
    }

    async fn messages(&self, key: &str) -> Result<Segment, Error> {
        let Some((id, number)) = parse_segment_key(key) else { return Ok(Segment::new()) };
        self.device.shown_messages(id, number).await
    }

    /// Uploads a part. Returns false if the backup must be read again first.
    async fn post(&mut self, plan: Plan) -> Result<bool, Error> {
        let (device, context) = (self.device, &self.device.context);
        let Some((group, seq)) = self.next.clone() else {
            return self.create_group().await.map(|()| false);
        };
        let client_msg_id = format!("{}-{}", self.id_prefix(), random_id());
        let place = Place { group: group.clone(), seq, client_msg_id: client_msg_id.clone() };
        let mut gap_seq = self.index.gap_seq;
        if plan.is_partial && gap_seq == 0 {
            // The backup says that it is incomplete until this device has written the rest.
            (gap_seq, self.index.complete_seq) = (seq, seq);
            self.save().await?;
        }
        let manifest = Manifest {
            number: self.index.manifest.number + 1,
            parts: [plan.kept, vec![place.clone()]].concat(),
            gap_seq,
        };
        let mut archive = Archive {
            version: VERSION,
            manifest,
            contacts: plan.contacts,
            conversations: Vec::new(),
        };
        let segments: Vec<_> =
            plan.segments.iter().filter_map(|key| parse_segment_key(key)).collect();
        for same in segments.chunk_by(|a, b| a.0 == b.0) {
            let numbers: Vec<_> = same.iter().map(|it| it.1).collect();
            archive.conversations.push(device.export(same[0].0, &numbers).await?);
        }
        archive.conversations.retain(|history| !history.messages.is_empty());

        context.count_backup();
        let file = context.host.upload(to_json(&archive), self.file_key(&client_msg_id)).await?;
        let attachments = vec![Attachment { media_id: file.media_id, ..Attachment::default() }];
        let message = Outgoing { client_msg_id, attachments, ..Outgoing::default() };
        let ack = device.post_for(Purpose::Backup, &group, message).await?;
        let Message { seq: posted_seq, ver, epoch, .. } = parse_response(&ack)?;
        device.lock(&group).await?.reach(Position { ver, epoch }, false).await?;
        if posted_seq != seq {
            self.index.obsolete.push(Place { seq: posted_seq, ..place });
            return self.save().await.map(|()| false);
        }
        self.next = Some((group, seq + 1));
        self.index.parts.push(Part::of(&archive, place));
        for key in &plan.examined {
            self.index.changed.remove(key);
            self.index.unchecked.remove(key);
        }
        self.adopt(archive.manifest.clone(), &archive.manifest.parts, 0).await?;
        self.delete_obsolete(false).await.map(|()| true)
    }

    /// Leaves the group for the next read to find.
    async fn create_group(&self) -> Result<(), Error> {
        let context = &self.device.context;
        let listed = api::inbox(context).await?;
        if listed.iter().all(|it| !it.is_archive()) {
            let body = json!({"name": ARCHIVE_NAME, "members": [""; 0], "encryption": "mls", "client_group_id": random_id()});
            let created = context.send("POST", "/v1/groups".to_owned(), body).await?;
            let Conversation { conversation_id, .. } = parse_response(&created)?;
            context.session().archives.insert(conversation_id);
        }
        Ok(())
    }

    /// The parts of an earlier identity stay for as long as its recovery code can open them.
    pub(super) async fn delete_obsolete(&mut self, is_new_code: bool) -> Result<(), Error> {
        let prefix = self.id_prefix();
        let is_due = |place: &mut Place| is_new_code || place.client_msg_id.starts_with(&prefix);
        for place in Vec::from_iter(self.index.obsolete.extract_if(.., is_due)) {
            if !self.index.manifest.parts.contains(&place) && self.is_posted(&place).await? {
                let Place { group, seq, .. } = place;
                let path = format!(
                    "/v1/conversations/{group}/messages/{seq}?client_msg_id={}",
                    random_id()
                );
                let request =
                    Request { method: "DELETE", path, body: None, fails_if_limited: false };
                // Another device may have been faster.
                match self.device.context.host.request(request).await {
                    Err(error) if error.is_transient => return Err(error),
                    Ok(_) | Err(_) => {}
                }
            }
        }
        self.save().await
    }
}
