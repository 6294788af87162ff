//! Requests for push registrations.

use serde_json::Value;

use super::User;

impl User {
    pub async fn register(&self, device: &str, registration: Value) {
        self.request_ok("PUT", &format!("/v1/devices/{device}/push"), registration).await;
    }

    /// Returns the push provider of each device, by device id.
    pub async fn devices(&self) -> Value {
        let listed = self.get("/v1/devices").await;
        let devices = listed["devices"].as_array().unwrap().iter();
        devices.map(|it| (it["device_id"].as_str().unwrap(), it["push"].clone())).collect()
    }

    pub async fn vapid(&self) -> String {
        self.get("/v1/push/vapid").await["public_key"].as_str().unwrap().into()
    }
}
