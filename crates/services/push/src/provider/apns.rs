//! The Apple Push Notification service, with token-based authentication.

use std::path::Path;

use bytes::Bytes;
use data_encoding::HEXLOWER;
use http::{Request, Response};
use parking_lot::Mutex;
use ring::digest::{SHA256, digest};
use serde_json::{Value, json};
use service::UrlSource;
use tasks::clock::unix_time;
use wire::person::PushPreview;

use super::client::{Client, base_url};
use super::jwt::Es256;
use super::outcome::{Failure, Outcome, by_status};
use crate::config::ApnsConfig;
use crate::notification::{Kind, Notification, TTL_S};
use crate::registration::Environment;

/// Time for which a provider token is reused. Apple rejects a token that is renewed within 20
/// minutes or is older than 60.
const TOKEN_REUSE_S: u64 = 40 * 60;

pub(crate) struct Apns {
    key: Es256,
    key_id: String,
    team_id: String,
    url: Option<String>,
    /// The cached `authorization` header and the time at which it was signed.
    authorization: Mutex<(u64, String)>,
}

impl Apns {
    pub(crate) fn load(config: &ApnsConfig, dir: &Path) -> Result<Self, String> {
        Ok(Self {
            key: Es256::load(&dir.join(&config.key_file))?,
            key_id: config.key_id.clone(),
            team_id: config.team_id.clone(),
            url: config.url.as_deref().map(base_url).transpose()?,
            authorization: Mutex::default(),
        })
    }

    pub(crate) fn url(&self, environment: Environment) -> &str {
        self.url.as_deref().unwrap_or(match environment {
            Environment::Production => "https://api.push.apple.com",
            Environment::Sandbox => "https://api.sandbox.push.apple.com",
        })
    }

    pub(crate) async fn send(
        &self,
        client: Client<'_>,
        (token, topic, environment): (&str, &str, Environment),
        notification: &Notification,
    ) -> Outcome {
        let url = self.url(environment);
        let Notification { kind, tag, badge, .. } = notification;
        let mut payload = json!(notification.limited_to(PushPreview::None));
        let (push_type, priority, aps) = match kind {
            Kind::Message | Kind::Summary => {
                let aps = json!({
                    "alert": notification.alert(),
                    "badge": badge,
                    "sound": "default",
                    "thread-id": tag,
                    "mutable-content": 1,
                });
                ("alert", "10", aps)
            }
            // A background push must not have other keys in `aps`, so the app sets the badge
            // itself.
            Kind::Clear => ("background", "5", json!({"content-available": 1})),
            // iOS may withhold background pushes. An alert with the same collapse id replaces the
            // text without the app, and a passive one neither rings nor lights up the screen.
            Kind::Recall | Kind::Edit | Kind::Outdated => {
                let aps = json!({
                    "alert": notification.alert(),
                    "badge": badge,
                    "interruption-level": "passive",
                    "thread-id": tag,
                    "mutable-content": 1,
                });
                ("alert", "10", aps)
            }
            Kind::Badge => ("alert", "5", json!({"badge": badge})),
        };
        payload["aps"] = aps;
        let now_s = unix_time().as_secs();
        let head = Request::post(format!("{url}/3/device/{token}"))
            .header("authorization", self.authorization(now_s))
            .header("apns-id", apns_id(token, notification))
            .header("apns-topic", topic)
            .header("apns-push-type", push_type)
            .header("apns-priority", priority)
            .header("apns-collapse-id", tag)
            .header("apns-expiration", now_s + TTL_S);
        outcome(&client.send(UrlSource::Operator, head, payload.to_string()).await?)
    }

    /// Pushes to a device that does not exist, and returns whether the credentials were verified.
    pub(crate) async fn probe(&self, client: Client<'_>) -> Result<bool, Failure> {
        let genuine = self.authorization(unix_time().as_secs());
        let response = self.send_probe(client, &genuine).await?;
        if !matches!(response.status().as_u16(), 400 | 410) {
            return by_status(&response).map(|()| true);
        }
        // The rejection of the device proves something only if the server authenticates first. In
        // that case, it rejects the same token with the signature of another one.
        let other = self.key.sign(None, &json!({}));
        let (content, _) = genuine.rsplit_once('.').expect("a JWT has three parts");
        let (_, signature) = other.rsplit_once('.').expect("a JWT has three parts");
        let control = self.send_probe(client, &format!("{content}.{signature}")).await?;
        Ok(by_status(&control) == Err(Failure::Unauthorized))
    }

    async fn send_probe(
        &self,
        client: Client<'_>,
        authorization: &str,
    ) -> Result<Response<Bytes>, Failure> {
        let url = format!("{}/3/device/{:064}", self.url(Environment::Production), 0);
        let head = Request::post(url)
            .header("authorization", authorization)
            .header("apns-topic", "hearth.probe")
            .header("apns-push-type", "alert");
        client.send(UrlSource::Operator, head, r#"{"aps":{}}"#).await
    }

    fn authorization(&self, now_s: u64) -> String {
        let mut cached = self.authorization.lock();
        if now_s.abs_diff(cached.0) >= TOKEN_REUSE_S {
            let claims = json!({"iss": self.team_id, "iat": now_s});
            *cached = (now_s, format!("bearer {}", self.key.sign(Some(&self.key_id), &claims)));
        }
        cached.1.clone()
    }
}

/// Returns a UUID that is the same for all attempts of one push.
fn apns_id(token: &str, Notification { kind, tag, seq, content, .. }: &Notification) -> String {
    let name = json!([token, kind, tag, seq, content.edited_ms]).to_string();
    let hex = HEXLOWER.encode(digest(&SHA256, name.as_bytes()).as_ref());
    [&hex[..8], &hex[8..12], &hex[12..16], &hex[16..20], &hex[20..32]].join("-")
}

/// Interprets the response. `BadDeviceToken` does not remove the registration, because it is also
/// returned for the wrong environment.
fn outcome(response: &Response<Bytes>) -> Outcome {
    if response.status() != 410 {
        return by_status(response);
    }
    let body: Value = serde_json::from_slice(response.body()).unwrap_or_default();
    Err(Failure::Gone { since_ms: body["timestamp"].as_u64() })
}
