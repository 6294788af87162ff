//! The moderation service.

#[derive(Clone, Debug, Default, serde::Deserialize)]
pub struct Config {}

pub async fn start(_: service::Site, _: Config) -> Result<service::Service, service::StartError> {
    Ok(service::Service::new())
}
