//! `POST /v1/feed/KEYSPACE`: one batch of a change feed.
//!
//! Each request runs its own [`FeedDriver`], so any node can serve the next one. The method is `POST` only
//! because a cursor can be too long for a URL.

use super::call::{ApiCall, HttpApi};
use super::documents::FeedEventJson;
use super::json_writer::{JsonWriter, value_bytes};
use super::openapi::{KeyspacePath, RequestOptions};
use super::problem::Problem;
use super::query::parse_duration;
use crate::cause::Cause;
use crate::store::{Scope, StoreError};
use anser_model::Level;
use anser_proto::drivers::feed::{
    BadCursor, FeedDriver, FeedError, FeedOptions, FeedPart, FeedStart, FeedStep, RawBatch, RawChange,
};
use anser_proto::drivers::range::InvalidPage;
use anser_proto::feed::read::{FeedReply, FeedRequest};
use anser_proto::queries::scan::KeyContent;
use axum::response::Response;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use serde::Deserialize;
use std::time::Duration;
use tokio::time::{Instant, sleep};
use utoipa::ToSchema;

/// More than the text of the longest cursor.
const BODY_BYTES_MAX: usize = 2 << 20;
const LIMIT_MAX: u32 = 10_000;
const WAIT_MAX: Duration = Duration::from_secs(30);
/// Longer than that of other routes, since a page waits for slow replicas, and may write to them.
const TIMEOUT_DEFAULT: Duration = Duration::from_secs(10);

/// A request for the next batch of a change feed.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(as = FeedRequest)]
struct FeedRequestJson {
    /// The cursor of the previous batch. Null starts with all existing keys, and `now` omits them.
    cursor: Option<String>,
    /// One of several equal parts of the keyspace, such as `2/4`. Repeat it with each cursor.
    part: Option<String>,
    /// The number of events after which the batch ends, once its page is complete. The default is 1000.
    #[schema(minimum = 1, maximum = 10000)]
    limit: Option<u32>,
    /// How long to keep looking if there are no events, up to `30s`. The cursor `now` does not wait.
    wait: Option<String>,
    /// `quorum`, which is the default, or `local_quorum`. It overrides the parameter of the URL.
    consistency: Option<String>,
}

/// A batch of a change feed. Apply its events in order, and then save its cursor.
#[derive(ToSchema)]
#[expect(dead_code, reason = "it only describes the document that `write_batch` assembles")]
struct FeedBatch {
    events: Vec<FeedEventJson>,
    /// Continues the feed.
    cursor: String,
    /// Whether the batch ends a round.
    caught_up: bool,
    /// Whether the round has taken longer than the feed's retention, so that the next one may repeat every
    /// key. Raise the retention, or read several parts concurrently.
    outlasts_retention: bool,
}

/// Read the change feed
///
/// Returns the latest states of keys that have changed since the cursor, at least once, and not in the order
/// of the writes. The keyspace needs the option `--feed`. On this route, `timeout` defaults to `10s`.
#[utoipa::path(
    post,
    path = "/v1/feed/{keyspace}",
    tag = "feeds",
    params(KeyspacePath, RequestOptions),
    request_body(content = FeedRequestJson, content_type = "application/json"),
    responses(
        (status = 200, description = "The next batch, which may be empty.", body = FeedBatch),
        (status = 408, description = "The body arrived too slowly."),
    ),
)]
pub(super) async fn read_feed(call: ApiCall) -> Result<Response, Problem> {
    let ApiCall { api, mut scope, query, body, .. } = call;
    query.finish()?;
    scope.timeout.get_or_insert(TIMEOUT_DEFAULT);
    let too_large = || Problem::invalid("the body is longer than any cursor");
    let (content, _charge) = api.buffers.read(body, BODY_BYTES_MAX, too_large).await?;
    // The parser's message may quote the input, so its length is limited.
    let request: FeedRequestJson = serde_json::from_slice(&content).map_err(|error| {
        let why = error.to_string();
        Problem::invalid(format!(r#"expected a body such as {{"cursor":null}}: {why:.300}"#))
    })?;
    drop(content);
    let start = request.start()?;
    let wait = request.wait()?;
    // If a waiting request for `now` failed, its repeat would skip the writes in between.
    let wait = if start == FeedStart::Now { Duration::ZERO } else { wait };
    let driver = FeedDriver::new(scope.feed_source()?, start, request.options(&scope)?)?;
    // Waiting requests must not take the connections that are reserved for other requests.
    let busy =
        || Problem::unavailable("too many watches and feeds wait at this node; use another, or omit `wait`");
    let _slot = match wait.is_zero() {
        true => None,
        false => Some(api.meter.watches.take(api.config.watches_max()).ok_or_else(busy)?),
    };
    let batch = next_batch(&api, &scope, driver, wait).await?;
    write_batch(&api, &scope, batch).await
}

impl FeedRequestJson {
    fn start(&self) -> Result<FeedStart, BadCursor> {
        match self.cursor.as_deref() {
            None => Ok(FeedStart::Beginning),
            Some("now") => Ok(FeedStart::Now),
            Some(text) => text.parse().map(FeedStart::After),
        }
    }

    fn wait(&self) -> Result<Duration, Problem> {
        let Some(text) = &self.wait else { return Ok(Duration::ZERO) };
        parse_duration(text, WAIT_MAX).map_err(|why| Problem::invalid(format!("wait: {why}")))
    }

    fn options(&self, scope: &Scope) -> Result<FeedOptions, Problem> {
        let mut options = FeedOptions { reads_ahead: false, ..FeedOptions::default() };
        if let Some(text) = &self.part {
            let invalid = || Problem::invalid("part: expected I/N with I from 1 to N, such as 2/4");
            options.part = parse_part(text).ok_or_else(invalid)?;
        }
        match self.limit {
            None => {}
            Some(limit @ 1..=LIMIT_MAX) => options.events_max = limit as usize,
            Some(_) => {
                return Err(Problem::invalid(format!("limit: expected a number from 1 to {LIMIT_MAX}")));
            }
        }
        let level = self.consistency.as_deref().map(str::parse::<Level>).transpose();
        let level = level.map_err(Problem::invalid)?.or(scope.level);
        options.set_level(level, scope.keyspace.is_linearizable).map_err(Problem::invalid)?;
        Ok(options)
    }
}

fn parse_part(text: &str) -> Option<FeedPart> {
    let (number, count) = text.split_once('/')?;
    FeedPart::new(number.parse::<u32>().ok()?.checked_sub(1)?, count.parse().ok()?)
}

/// Returns the next batch. Until `wait` has passed, it skips the rounds without events.
async fn next_batch(
    api: &HttpApi,
    scope: &Scope,
    mut driver: FeedDriver<Problem>,
    wait: Duration,
) -> Result<RawBatch, Problem> {
    let started = Instant::now();
    let wall_start = Duration::from_millis(scope.store.now_ms());
    let mut calls = FuturesUnordered::new();
    let mut charge = api.buffers.no_charge();
    let mut received_bytes: usize = 0;
    let mut empty_batch = None;
    loop {
        match driver.next(wall_start + started.elapsed()) {
            FeedStep::Send(call) => calls.push(async move { (call.id, send(scope, &call.request).await) }),
            FeedStep::Wait => {
                let stuck = || Problem::bug("the feed has no request to wait for");
                let (id, reply) = calls.next().await.ok_or_else(stuck)?;
                // A page that does not fit counts as failed, so that the earlier ones still form a batch.
                let reply = reply.and_then(|reply| {
                    if matches!(reply, FeedReply::Page(_)) {
                        let total_bytes = received_bytes + reply.payload_bytes();
                        charge.raise(total_bytes)?;
                        received_bytes = total_bytes;
                    }
                    Ok(reply)
                });
                driver.on_reply(id, reply);
            }
            FeedStep::Pause(pause) => {
                if api.stopping.run_until_cancelled(sleep(pause)).await.is_none() {
                    return empty_batch.ok_or_else(|| StoreError::NotReady.into());
                }
            }
            FeedStep::Batch(batch) => {
                // An empty batch within a round may carry a change of site, which the consumer must save.
                let is_idle = batch.is_caught_up && batch.changes.is_empty() && batch.resyncs.is_empty();
                if !is_idle || started.elapsed() >= wait {
                    return Ok(batch);
                }
                empty_batch = Some(batch);
            }
            // An empty batch still advances the cursor. The next request reports a lasting failure.
            FeedStep::Failed(error) => return empty_batch.ok_or_else(|| error.into()),
        }
    }
}

async fn send(scope: &Scope, request: &FeedRequest) -> Result<FeedReply, Problem> {
    scope.feed(request).await.map_err(|error| match error {
        StoreError::Unavailable { needed, alive: answered } | StoreError::TimedOut { needed, answered }
            if needed > 0 =>
        {
            Problem::new(error.cause(), request.explain_shortfall(answered, needed))
        }
        _ => Problem::from(error),
    })
}

async fn write_batch(api: &HttpApi, scope: &Scope, batch: RawBatch) -> Result<Response, Problem> {
    let RawBatch { changes, resyncs, cursor, is_caught_up, outlasts_retention, .. } = batch;
    let mut writer = JsonWriter::new(&api.buffers);
    let data_bytes = |change: &RawChange| change.content.as_ref().map_or(0, KeyContent::payload_bytes);
    writer.reserve(changes.iter().map(data_bytes).sum())?;
    writer.text.push_encoded(r#"{"events":["#);
    let mut separator = "";
    for RawChange { position, key, content } in changes {
        let versions = match content {
            None => Vec::new(),
            Some(KeyContent::Values(versions)) => versions,
            Some(_) => return Err(Problem::bug(InvalidPage)),
        };
        writer.text.push_encoded(std::mem::replace(&mut separator, ","));
        writer.text.push(FeedEventJson::change(&scope.keyspace.name, &key, &versions, &position));
        writer.end_item(value_bytes(&versions)).await?;
    }
    // These come last, so that a consumer that stops within the batch has not emptied a range.
    for range in &resyncs {
        writer.text.push_encoded(std::mem::replace(&mut separator, ","));
        writer.text.push(FeedEventJson::resync(range));
    }
    writer.text.push_encoded(format!(r#"],"cursor":"{cursor}","caught_up":{is_caught_up},"#));
    writer.text.push_encoded(format!(r#""outlasts_retention":{outlasts_retention}}}"#));
    Ok(writer.finish()?.into_response().await)
}

impl From<BadCursor> for Problem {
    fn from(why: BadCursor) -> Problem {
        Problem::new(Cause::BadCursor, why)
    }
}

impl From<FeedError<Problem>> for Problem {
    fn from(error: FeedError<Problem>) -> Problem {
        match error {
            FeedError::Request(problem) => problem,
            // The gateway's record had the feed when the request began.
            FeedError::NoFeed => Problem::unavailable("the feed is being turned on or off; retry later"),
            FeedError::InvalidReply => Problem::bug(InvalidPage),
        }
    }
}
