//! Watches of a key or a range, as server-sent events.
//!
//! The first read precedes the response, so that a mistake gets its own status. The watch then runs only
//! while the connection accepts data, so a slow client skips states instead of building a backlog.
//!
//! Deliberately absent: event IDs. A client that reconnects gets the current state again, and for a range the
//! event `listed` tells it when that is complete.

mod range;
#[cfg(test)]
mod tests;

use super::buffers::Buffers;
use super::call::{ApiCall, HttpApi};
use super::documents::FoundJson;
use super::json_text::{Document, JsonBody, JsonText};
use super::json_writer::{JsonWriter, value_bytes};
use super::meter::UsageGuard;
use super::openapi::{KeyPath, KeyspacePath, RangeBounds, RequestOptions};
use super::problem::Problem;
use crate::store::{Scope, WatchLoop};
use anser_model::Key;
use anser_proto::client::GetReply;
use anser_proto::drivers::watch::{WatchMarker, Watcher, earliest_expiry_ms};
use anser_proto::queries::watch::WatchSelection;
use axum::body::{Body, to_bytes};
use axum::extract::Request;
use axum::http::{HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use futures_util::{StreamExt, TryFutureExt, stream};
use range::HttpRangeWatch;
use send_wrapper::SendWrapper;
use std::convert::Infallible;
use std::rc::Rc;
use std::time::{Duration, Instant};

/// A stream that has been silent for this long sends a comment, so that proxies keep it open.
const SILENCE_MAX: Duration = Duration::from_secs(10);
/// The pause of an `EventSource` whose watch could not start.
const RECONNECT_MS: u64 = 1000;
/// More than the document of any problem.
const PROBLEM_BYTES_MAX: usize = 64 << 10;
/// The last header stops nginx from buffering the events.
const HEADERS: [(&str, &str); 2] =
    [("content-type", "text/event-stream; charset=utf-8"), ("x-accel-buffering", "no")];

struct Watch {
    api: Rc<HttpApi>,
    scope: Scope,
    subject: Subject,
    _slot: UsageGuard,
}

/// Boxed, since their sizes differ.
enum Subject {
    Key(Box<KeyWatch>),
    Range(Box<HttpRangeWatch>),
}

struct KeyWatch {
    key: Key,
    waits: WatchLoop,
    marker: WatchMarker,
}

/// Watch a key
///
/// Sends the current state, and then the latest one whenever it differs. The data of each event is a `Found`.
/// An event named `problem` has a `Problem`, and ends the stream unless its status is 503. With `Accept:
/// text/event-stream`, a watch that cannot start yet gets such an event instead of status 503, and ends.
#[utoipa::path(
    get,
    path = "/v1/watch/{keyspace}/{key}",
    tag = "watches",
    params(KeyPath, RequestOptions),
    responses((status = 200, description = "Server-sent events.", content_type = "text/event-stream")),
)]
pub(super) async fn watch_key(call: ApiCall) -> Result<Response, Problem> {
    let selection = WatchSelection::Key(call.key()?);
    respond(call, selection).await
}

/// Watch a range
///
/// Sends the current keys, and then each one that changes or is removed. The data of each event is a
/// `Change`. One event named `listed` follows the current keys. Its data is `{"event":"listed"}`.
#[utoipa::path(
    get,
    path = "/v1/watch/{keyspace}",
    tag = "watches",
    params(
        KeyspacePath,
        ("group" = String, Query, description = "The group, without braces.", pattern = "^[^}]*$"),
        RangeBounds,
        RequestOptions,
    ),
    responses((status = 200, description = "Server-sent events.", content_type = "text/event-stream")),
)]
pub(super) async fn watch_range(mut call: ApiCall) -> Result<Response, Problem> {
    let missing = || Problem::invalid("a whole keyspace cannot be watched; add /KEY or ?group=GROUP");
    let range = call.query.range()?.ok_or_else(missing)?;
    respond(call, WatchSelection::Range(range)).await
}

/// Whether a request is for a watch, and comes from a client such as `EventSource`.
pub(super) fn is_from_event_source(request: &Request) -> bool {
    let accepts_events = |accept: &HeaderValue| accept.as_bytes().starts_with(b"text/event-stream");
    request.uri().path().starts_with("/v1/watch/")
        && request.headers().get(header::ACCEPT).is_some_and(accepts_events)
}

/// Turns a response with status 503 into a stream that has only its problem, and leaves any other unchanged.
/// An `EventSource` connects again after the end of a stream, but never after an error status.
pub(super) fn invite_reconnection(response: Response) -> Response {
    if response.status() != StatusCode::SERVICE_UNAVAILABLE {
        return response;
    }
    let event = to_bytes(response.into_body(), PROBLEM_BYTES_MAX).map_ok(|problem| {
        format!("retry: {RECONNECT_MS}\nevent: problem\ndata: {}\n\n", String::from_utf8_lossy(&problem))
    });
    // Otherwise waiting clients would hold the connections that are reserved for other requests.
    (HEADERS, [(header::CONNECTION, "close")], Body::from_stream(stream::once(event))).into_response()
}

async fn respond(call: ApiCall, selection: WatchSelection) -> Result<Response, Problem> {
    let ApiCall { api, scope, query, .. } = call;
    query.finish()?;
    let slot = api.meter.watches.take(api.config.watches_max()).ok_or_else(|| {
        Problem::unavailable(
            "this node serves too many watches; use another node, or raise `[api] max_connections`",
        )
    })?;
    let stopping = api.stopping.clone().cancelled_owned();
    let subject = match selection {
        WatchSelection::Key(ref key) => {
            let watcher = Watcher::new(scope.keyspace.name.clone(), selection.clone(), scope.level);
            let waits = WatchLoop::new(watcher);
            Subject::Key(Box::new(KeyWatch { key: key.clone(), waits, marker: WatchMarker::default() }))
        }
        WatchSelection::Range(range) => {
            Subject::Range(Box::new(HttpRangeWatch::new(&scope, range, &api.watched_keys)))
        }
    };
    let mut watch = Watch { api, scope, subject, _slot: slot };
    let first = watch.read(Duration::MAX).await?;
    let later = stream::unfold(Some(watch), |watch| async { Some(watch?.next_events().await) });
    let events = stream::iter([first]).chain(later).take_until(stopping);
    let chunks = events.flat_map(JsonBody::into_chunks).map(Ok::<_, Infallible>);
    Ok((HEADERS, Body::from_stream(SendWrapper::new(chunks))).into_response())
}

impl Watch {
    /// Waits until there is something to send. Also returns the watch, unless it has ended.
    async fn next_events(mut self) -> (JsonBody, Option<Watch>) {
        let started = Instant::now();
        loop {
            let result = self.read(SILENCE_MAX.saturating_sub(started.elapsed())).await;
            let is_silent = started.elapsed() >= SILENCE_MAX;
            match result {
                Ok(events) if !events.is_empty() => return (events, Some(self)),
                Ok(_) if is_silent => return (notice(&self.api.buffers, ":\n\n"), Some(self)),
                Ok(_) => {}
                Err(problem) => {
                    let continues = problem.is_temporary() && !self.is_crowded_out();
                    if is_silent || !continues {
                        let json = serde_json::to_string(&problem).unwrap_or_default();
                        let event = notice(&self.api.buffers, format!("event: problem\ndata: {json}\n\n"));
                        return (event, continues.then_some(self));
                    }
                }
            }
        }
    }

    fn is_crowded_out(&self) -> bool {
        matches!(&self.subject, Subject::Range(watch) if watch.is_crowded_out())
    }

    /// Waits until a read is due, and returns the events of its next request. An idle range is not read, and
    /// returns no events once it has waited for `idle_max`.
    async fn read(&mut self, idle_max: Duration) -> Result<JsonBody, Problem> {
        match &mut self.subject {
            Subject::Key(watch) => {
                watch.waits.wait(&self.scope).await;
                // Boxed, so that it does not enlarge every idle watch.
                let events = Box::pin(watch.read(&self.api, &self.scope)).await;
                events.inspect_err(|_| watch.waits.on_read_failed())
            }
            Subject::Range(watch) => watch.next_events(&self.api.buffers, &self.scope, idle_max).await,
        }
    }
}

impl KeyWatch {
    async fn read(&mut self, api: &HttpApi, scope: &Scope) -> Result<JsonBody, Problem> {
        let GetReply { versions, context, receipt } = scope.get(&self.key).await?;
        self.waits.on_read(earliest_expiry_ms(&versions));
        if !self.marker.record_key(&self.key, &versions) {
            return Ok(notice(&api.buffers, ""));
        }
        let mut writer = JsonWriter::new(&api.buffers);
        let event = writer.reserve(value_bytes(&versions)).and_then(|()| {
            let found = FoundJson::new(&scope.keyspace.name, &self.key, &versions, &context, receipt);
            push_event(&mut writer.text, found);
            writer.finish()
        });
        // A state that could not be sent is reported after the next read.
        event.inspect_err(|_| self.marker = WatchMarker::default())
    }
}

/// JSON escapes line breaks, so a value cannot forge an event.
fn push_event(text: &mut JsonText, document: impl Document) {
    text.push_encoded("data: ");
    text.push(document);
    text.push_encoded("\n\n");
}

/// A short part of a stream, which is never refused.
fn notice(buffers: &Buffers, lines: impl AsRef<[u8]>) -> JsonBody {
    let mut text = JsonText::default();
    text.push_encoded(lines);
    text.finish(buffers.no_charge())
}
