//! The routes, and their OpenAPI description.
//!
//! axum requires handlers that are `Send`, whereas the store belongs to one thread. A connection never leaves
//! its store's thread, so sessions and handlers are only wrapped.

use super::call::{ApiCall, DoubtsOutdatedRecord, HttpSession};
use super::documents::ChangeJson;
use super::problem::Problem;
use super::{batch, feed, keys, openapi, pages, watches};
use crate::cause::Cause;
use axum::extract::Request;
use axum::handler::Handler;
use axum::http::header;
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use axum::{Extension, Router};
use bytes::Bytes;
use send_wrapper::SendWrapper;
use std::future::ready;
use std::pin::Pin;
use utoipa::OpenApi;

#[derive(OpenApi)]
#[openapi(
    info(
        title = "Anser",
        description = "The data API of an Anser node. Every `GET` route also answers `HEAD`. A client \
            certificate of the cluster can replace the password.",
    ),
    paths(
        keys::get_key,
        keys::get_entry,
        keys::put_key,
        keys::delete_key,
        batch::run_batch,
        pages::list_keys,
        watches::watch_key,
        watches::watch_range,
        feed::read_feed,
    ),
    components(schemas(Problem, ChangeJson)),
    security((), ("password" = [])),
)]
struct Description;

/// A handler of an authorized [`ApiCall`].
#[derive(Clone)]
struct Local<F>(F);

impl<F, R> Handler<ApiCall, ()> for Local<F>
where
    F: FnOnce(ApiCall) -> R + Clone + Send + Sync + 'static,
    R: Future<Output = Result<Response, Problem>>,
{
    type Future = SendWrapper<Pin<Box<dyn Future<Output = Response>>>>;

    fn call(self, mut request: Request, (): ()) -> Self::Future {
        let session = request.extensions_mut().remove::<SendWrapper<HttpSession>>();
        SendWrapper::new(Box::pin(async move {
            let Some(session) = session else {
                return Problem::bug("the request has no session").into_response();
            };
            match ApiCall::begin(session.take(), request).await {
                Ok(call) => self.0(call).await.into_response(),
                Err(problem) => problem.into_response(),
            }
        }))
    }
}

/// Attaches a connection's session to its request, for the handlers.
pub(super) fn attach(session: &HttpSession, request: &mut Request) {
    request.extensions_mut().insert(SendWrapper::new(session.clone()));
}

pub(super) fn router() -> Router {
    let description = Bytes::from(openapi::complete(Description::openapi()).to_json().unwrap_or_default());
    let describe = move || ready(([(header::CONTENT_TYPE, "application/json")], description));
    let key = get(Local(keys::get_key)).put(Local(keys::put_key)).delete(Local(keys::delete_key));
    let no_route = "there is no such route; keys are at /v1/kv/KEYSPACE/KEY; see /v1/openapi.json";
    let no_method = "this route has no such method; write a key with PUT /v1/kv/KEYSPACE/KEY, and a batch \
                     with POST /v1/batch/KEYSPACE";
    Router::new()
        .route("/v1/kv/{keyspace}/{*key}", key.clone())
        // An empty key is a mistake, which must not look like a missing key.
        .route("/v1/kv/{keyspace}/", key)
        .route("/v1/kv/{keyspace}", get(Local(pages::list_keys)))
        .route("/v1/entry/{keyspace}/{*key}", get(Local(keys::get_entry)))
        .route("/v1/entry/{keyspace}/", get(Local(keys::get_entry)))
        .route("/v1/batch/{keyspace}", post(Local(batch::run_batch)))
        .route("/v1/watch/{keyspace}/{*key}", get(Local(watches::watch_key)))
        .route("/v1/watch/{keyspace}", get(Local(watches::watch_range)))
        .route("/v1/feed/{keyspace}", post(Local(feed::read_feed)).layer(Extension(DoubtsOutdatedRecord)))
        .route("/v1/openapi.json", get(describe))
        .fallback(move || ready(Problem::new(Cause::RouteNotFound, no_route)))
        .method_not_allowed_fallback(move || ready(Problem::new(Cause::MethodNotAllowed, no_method)))
        // Turns the handlers into routes once, instead of for every request.
        .with_state(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    #[test]
    fn description_declares_every_value_as_bytes() {
        let text = openapi::complete(Description::openapi()).to_json().unwrap();
        let description: Value = serde_json::from_str(&text).unwrap();
        let key = &description["paths"]["/v1/kv/{keyspace}/{key}"];
        let bytes = json!({ "schema": { "$ref": "#/components/schemas/RawValue" } });
        assert_eq!(description["components"]["schemas"]["RawValue"]["format"], "binary");
        assert_eq!(key["put"]["requestBody"]["content"], json!({ "application/octet-stream": bytes }));
        let read = json!({ "application/octet-stream": bytes, "text/plain": bytes });
        assert_eq!(key["get"]["responses"]["200"]["content"], read);
        assert!(!text.contains(r#""content":{"text/plain""#), "generators take the first media type");
    }
}
