//! The scripts that involve an application's backend.

use anyhow::{Context as _, ensure};
use conversation::external_ids;
use serde_json::json;
use wire::UserId;

use super::{FAILED_OVER, Group, Regions, STRANDING, Site};

impl Group {
    pub(super) async fn strand_freeze(&self) -> anyhow::Result<()> {
        let Regions { home, successor, .. } = &self.regions;
        self.wait_until(STRANDING).await;
        self.set_frozen(home, true).await?;
        self.expect(home, &UserId::app(), "POST", "/v1/messages", self.message("lost")).await?;
        self.wait_until(FAILED_OVER).await;
        self.send(successor, "second", 2).await?;
        self.wait_for_salvage("lost", &self.bob).await?;
        self.expect_rejection(home, "late", "forbidden").await
    }

    pub(super) async fn freeze_before_salvage(&self) -> anyhow::Result<()> {
        let Regions { home, successor, .. } = &self.regions;
        self.change_members(home, json!({"add": [self.cid]})).await?;
        self.set_frozen(home, true).await?;
        self.wait_until(STRANDING).await;
        self.set_frozen(home, false).await?;
        self.change_members(home, json!({"remove": [self.cid]})).await?;
        self.send(home, "lost", 2).await?;
        self.wait_until(FAILED_OVER).await;
        self.expect_rejection(successor, "second", "forbidden").await?;
        // This changes no value, but must supersede the stranded end of the first freeze.
        self.set_frozen(successor, true).await?;
        self.wait_for_salvage("lost", &self.bob).await?;
        ensure!(self.history(home, &self.cid).await.is_err(), "a stranded removal is lost");
        self.send(home, "lost", 2).await?;
        self.expect_rejection(home, "late", "forbidden").await
    }

    pub(super) async fn refuse_after_failover(&self) -> anyhow::Result<()> {
        let Regions { home, successor, third } = &self.regions;
        self.send(home, "replicated", 2).await?;
        self.wait_until(STRANDING).await;
        self.send(home, "stranded", 3).await?;
        for text in ["replicated", "stranded", "refused"] {
            home.workload.backend()?.refuse(text);
        }
        self.wait_until(FAILED_OVER).await;
        for site in [third, successor] {
            self.send(site, "replicated", 2).await?;
            self.expect_rejection(site, "refused", "message_refused").await?;
        }
        self.wait_for_salvage("stranded", &self.bob).await?;
        self.send(third, "stranded", 3).await?;
        let page = self.history(home, &self.bob).await?;
        ensure!(page == ["first", "replicated", "stranded"], "the history is {page:?}");
        Ok(())
    }

    pub(super) async fn strand_creation(mut self) -> anyhow::Result<()> {
        let Regions { home, successor, .. } = &self.regions;
        let (app, external_id) = (UserId::app(), self.external_id_at(successor)?);
        let mut request = json!({"name": "g", "members": [self.ann], "external_id": external_id});
        self.wait_until(STRANDING).await;
        let created = self.expect(home, &app, "POST", "/v1/groups", request.clone()).await?;
        self.id = serde_json::from_value(created["conversation_id"].clone())?;
        self.send(home, "lost", 1).await?;

        self.wait_until(FAILED_OVER).await;
        ensure!(self.history(successor, &self.ann).await.is_err(), "the creation is not stranded");
        request["kind"] = "channel".into();
        let (status, again) = successor
            .workload
            .request((&self.tenant, &app, &[]), "POST", "/v1/groups", request)
            .await;
        let is_same = again["conversation_id"] == created["conversation_id"];
        ensure!(status == 200 && is_same, "the repeated creation gets {status}: {again}");
        self.send(successor, "second", 1).await?;
        self.wait_for_salvage("lost", &self.ann).await
    }

    /// Returns an external ID whose table is homed at `site`, so that it stays writable.
    fn external_id_at(&self, site: &Site) -> anyhow::Result<String> {
        let home_of = |external_id: &str| {
            let table = external_ids::table(&external_ids::key(&self.tenant, external_id))?;
            Some(site.workload.world.table_id(&self.tenant, &table)?.shard.home)
        };
        let mut candidates = (0..100).map(|n| format!("stranded-{n}"));
        candidates.find(|it| home_of(it) == Some(site.workload.region)).context("no table fits")
    }

    async fn set_frozen(&self, site: &Site, is_frozen: bool) -> anyhow::Result<()> {
        let (path, patch) = (format!("/v1/groups/{}", self.id), json!({"frozen": is_frozen}));
        self.expect(site, &UserId::app(), "PATCH", &path, patch).await.map(drop)
    }

    async fn expect_rejection(&self, site: &Site, text: &str, code: &str) -> anyhow::Result<()> {
        let (ann, message) = ((&self.tenant, &self.ann, &[][..]), self.message(text));
        let (_, response) = site.workload.request(ann, "POST", "/v1/messages", message).await;
        ensure!(response["code"] == code, "expected {code} for {text}: {response}");
        Ok(())
    }
}
