//! What requests are made of: a user, a conversation in the path, parameters, a JSON body. Each
//! refuses with a problem.

pub(crate) mod authenticate;

use std::error::Error as _;
use std::sync::Arc;

use axum::extract::{FromRequest, FromRequestParts, Path, Query, Request};
use futures_util::StreamExt;
use http::request::Parts;
use http::{HeaderValue, Uri};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use wire::client::request::{is_deeper_than, shortened};
use wire::command::Actor;
use wire::{ConversationId, ErrorCode, UserId, limits};

use crate::admission::Endpoint;
use crate::admission::min_rate::{MinRate, ReadProgress};
use crate::auth::actor_of;
use crate::problem::Refused;
use crate::shared::{Origins, Shared};
use authenticate::authenticate;

/// Characters of a conversation's id after its prefix.
const ID_CHARS: usize = 37;
/// Deepest nesting of a body.
const DEPTH_MAX: usize = 32;
/// A body over the limit is read so far and thrown away, so that the client, who is still writing,
/// gets the answer and not a reset.
const DRAIN_BYTES: usize = 8 * 1024 * 1024;

/// The user of an identity token, who asks without parameters.
pub(crate) struct User {
    pub(crate) actor: Actor,
    pub(crate) claims: auth::Claims,
}

impl FromRequestParts<Arc<Shared>> for User {
    type Rejection = Refused;

    async fn from_request_parts(parts: &mut Parts, shared: &Arc<Shared>) -> Result<Self, Refused> {
        let user = Self::admit(parts, shared).await?;
        Parameters::<NoParams>::of(&parts.uri)?;
        Ok(user)
    }
}

impl User {
    async fn admit(parts: &Parts, shared: &Arc<Shared>) -> Result<Self, Refused> {
        let claims = authenticate(shared, Endpoint::Api, &parts.headers, &parts.extensions).await?;
        Ok(Self { actor: actor_of(&claims), claims })
    }
}

/// The path's parameters, in order.
pub(crate) struct PathParams<const N: usize>(pub(crate) [String; N]);

impl<const N: usize> FromRequestParts<Arc<Shared>> for PathParams<N> {
    type Rejection = Refused;

    async fn from_request_parts(parts: &mut Parts, shared: &Arc<Shared>) -> Result<Self, Refused> {
        let path = Path::<Vec<String>>::from_request_parts(parts, shared).await.ok();
        path.and_then(|Path(texts)| texts.try_into().ok())
            .map(Self)
            .ok_or_else(|| Refused::bad_request("a path that cannot be read"))
    }
}

/// The path's only parameter.
pub(crate) struct PathParam(pub(crate) String);

impl FromRequestParts<Arc<Shared>> for PathParam {
    type Rejection = Refused;

    async fn from_request_parts(parts: &mut Parts, shared: &Arc<Shared>) -> Result<Self, Refused> {
        let path = Path::<String>::from_request_parts(parts, shared).await;
        path.map(|Path(text)| Self(text))
            .map_err(|_| Refused::bad_request("a path that cannot be read"))
    }
}

impl PathParam {
    /// The conversation that it names, if it can be one of the user's tenant.
    pub(crate) fn conversation(
        &self,
        shared: &Shared,
        user: &User,
    ) -> Result<ConversationId, Refused> {
        conversation(shared, user, &self.0)
    }
}

/// The conversation that a text names, if it can be one of the user's tenant.
pub(crate) fn conversation(
    shared: &Shared,
    user: &User,
    text: &str,
) -> Result<ConversationId, Refused> {
    let conversation: ConversationId = text.parse().map_err(|error: wire::ids::IdError| {
        if looks_like_an_id(text) {
            return Refused::new(ErrorCode::NotFound, "no such conversation");
        }
        Refused::bad_request(error.to_string())
    })?;
    shared.env.check_conversation(&user.actor.tenant, &conversation)?;
    Ok(conversation)
}

/// Whether a text has the form of a conversation's id, as the description of this interface has it.
/// One that has and that nothing bears is not found; any other is a bad request.
pub(crate) fn looks_like_an_id(text: &str) -> bool {
    let is_base32 = |c: u8| c.is_ascii_lowercase() || (b'2'..=b'7').contains(&c);
    text.strip_prefix("cnv_").is_some_and(|id| id.len() == ID_CHARS && id.bytes().all(is_base32))
}

/// The number of a message in a path.
pub(crate) fn seq(text: &str) -> Result<u64, Refused> {
    text.parse().map_err(|_| Refused::bad_request("the seq in the path is no number"))
}

/// The users that a body names.
pub(crate) fn user_ids(list: &[String]) -> Result<Vec<UserId>, Refused> {
    list.iter().map(|user| user_id(user)).collect()
}

/// A user that a body names.
pub(crate) fn user_id(text: &str) -> Result<UserId, Refused> {
    UserId::new(text).map_err(|error| Refused::bad_request(error.to_string()))
}

/// The parameters after the question mark. Unknown ones are refused by their type.
pub(crate) struct Parameters<T>(T);

/// No parameters.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct NoParams {}

impl<T: DeserializeOwned> Parameters<T> {
    /// Reads them.
    pub(crate) fn of(uri: &Uri) -> Result<T, Refused> {
        let read = Query::<T>::try_from_uri(uri);
        read.map(|Query(parameters)| parameters).map_err(|error| {
            let why = error.source().map(ToString::to_string).unwrap_or_default();
            let why = shortened(&why);
            Refused::bad_request(format!("the parameters are not what is wanted: {why}"))
        })
    }
}

/// A user who asks with parameters; [`User`] alone takes none.
pub(crate) struct UserWithParams<T> {
    pub(crate) user: User,
    pub(crate) parameters: T,
}

impl<T: DeserializeOwned> FromRequestParts<Arc<Shared>> for UserWithParams<T> {
    type Rejection = Refused;

    async fn from_request_parts(parts: &mut Parts, shared: &Arc<Shared>) -> Result<Self, Refused> {
        let user = User::admit(parts, shared).await?;
        Ok(Self { user, parameters: Parameters::of(&parts.uri)? })
    }
}

/// `limit`, within 1 and `max`.
pub(crate) fn limit(asked: Option<u16>, default: u16, max: u16) -> Result<u16, Refused> {
    let limit = asked.unwrap_or(default);
    if (1..=max).contains(&limit) {
        return Ok(limit);
    }
    Err(Refused::bad_request(format!("limit is not within 1 and {max}")))
}

/// A JSON body. Unknown fields are refused by its type.
pub(crate) struct Json<T>(pub(crate) T);

impl<T: DeserializeOwned> FromRequest<Arc<Shared>> for Json<T> {
    type Rejection = Refused;

    async fn from_request(request: Request, shared: &Arc<Shared>) -> Result<Self, Refused> {
        parse(&read(request, MinRate::for_body(&shared.env.limits)).await?).map(Self)
    }
}

impl<T> Json<T> {
    /// The same with an empty body for `T::default()`.
    pub(crate) async fn or_default(request: Request, shared: &Arc<Shared>) -> Result<T, Refused>
    where
        T: DeserializeOwned + Default,
    {
        let body = read(request, MinRate::for_body(&shared.env.limits)).await?;
        if body.is_empty() { Ok(T::default()) } else { parse(&body) }
    }
}

pub(crate) async fn read(request: Request, min_rate: MinRate) -> Result<Vec<u8>, Refused> {
    let mut chunks = request.into_body().into_data_stream();
    let (mut body, mut len) = (Vec::new(), 0);
    let mut progress = ReadProgress::begin();
    loop {
        let next = tokio::time::timeout_at(progress.deadline(min_rate), chunks.next()).await;
        let next = next.map_err(|_| Refused::bad_request("the body came too slowly"))?;
        let Some(chunk) = next else { break };
        let chunk = chunk.map_err(|_| Refused::bad_request("the body broke off"))?;
        progress.note(chunk.len());
        len += chunk.len();
        if len <= limits::HTTP_BODY_BYTES {
            body.extend_from_slice(&chunk);
        } else if len > DRAIN_BYTES {
            break;
        }
    }
    if len > limits::HTTP_BODY_BYTES {
        let detail = format!("the body is over {} bytes", limits::HTTP_BODY_BYTES);
        return Err(Refused::new(ErrorCode::TooLarge, detail));
    }
    Ok(body)
}

pub(crate) fn parse<T: DeserializeOwned>(body: &[u8]) -> Result<T, Refused> {
    let text =
        std::str::from_utf8(body).map_err(|_| Refused::bad_request("the body is not UTF-8"))?;
    if is_deeper_than(text, DEPTH_MAX) {
        return Err(Refused::bad_request("the body is nested too deeply"));
    }
    // A list would be taken for the fields of a type in their order.
    if !text.trim_start().starts_with('{') {
        return Err(Refused::bad_request("the body is no JSON object"));
    }
    serde_json::from_str(text).map_err(|error| {
        let why = shortened(&error.to_string());
        Refused::bad_request(format!("the body is not what is wanted: {why}"))
    })
}

/// Whether pages of this origin may use the edge.
pub(crate) fn allows_origin(origins: &Origins, origin: &HeaderValue) -> bool {
    origin.to_str().is_ok_and(|origin| origins(origin))
}

#[cfg(test)]
mod tests {
    use wire::client::http::CreateGroup;

    use super::*;

    #[test]
    fn a_problem_does_not_repeat_all_that_was_sent() {
        let long = "x".repeat(10_000);
        let body = parse::<CreateGroup>(format!(r#"{{"{long}":1}}"#).as_bytes()).err().unwrap();
        let uri = format!("/v1/inbox?{long}=1").parse().unwrap();
        let parameters = Parameters::<NoParams>::of(&uri).err().unwrap();
        for detail in [body.detail, parameters.detail] {
            assert!(detail.contains("x`, ") && detail.len() < 300, "{detail}");
        }
    }
}
