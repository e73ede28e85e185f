//! Returns one page of a scan or of a range.
//!
//! A response is filled from several of the coordinator's pages, up to a bound on its size and on its work.

use super::call::ApiCall;
use super::cursor::PageCursor;
use super::documents::{CollectionJson, EntryJson, revision_of};
use super::json_writer::JsonWriter;
use super::openapi::{KeyspacePath, PageOptions, RangeBounds, RequestOptions};
use super::problem::Problem;
use crate::store::{Scope, Walk, Walked};
use anser_model::Key;
use anser_model::group::GroupRange;
use anser_model::types::operation::{Entry, Value};
use anser_proto::drivers::range::RangeQuery;
use anser_proto::queries::range::RangeOptions;
use anser_proto::queries::scan::{KeyContent, ScannedKey};
use axum::response::Response;
use bytes::Bytes;
use std::time::{Duration, Instant};
use utoipa::ToSchema;

const LIMIT_DEFAULT: usize = 1000;
const LIMIT_MAX: usize = 10_000;
/// A response ends once its keys and values have this size.
const PAGE_BYTES_MAX: usize = 1 << 20;
/// It also ends after this time, for example if few keys match its prefix.
const FILL_TIME_MAX: Duration = Duration::from_secs(2);

/// A page of keys.
#[derive(ToSchema)]
#[expect(dead_code, reason = "it only describes the document that `Filling` assembles")]
struct Page {
    /// There may be fewer than the limit, or none, although more keys follow.
    items: Vec<EntryJson>,
    /// Continues the listing; null at its end.
    #[schema(required)]
    cursor: Option<String>,
}

/// A page under construction.
struct Filling<'a> {
    scope: &'a Scope,
    limit: usize,
    has_values: bool,
    started: Instant,
    writer: JsonWriter,
    items: usize,
    bytes: usize,
}

/// List keys
///
/// With `group`, lists a range of that group in byte order. Otherwise scans the keyspace in hash order.
#[utoipa::path(
    get,
    path = "/v1/kv/{keyspace}",
    tag = "keys",
    params(KeyspacePath, PageOptions, RangeBounds, RequestOptions),
    responses((status = 200, description = "A page of keys.", body = Page)),
)]
pub(super) async fn list_keys(call: ApiCall) -> Result<Response, Problem> {
    let ApiCall { api, scope, mut query, .. } = call;
    let limit = query.parsed("limit", parse_limit)?.unwrap_or(LIMIT_DEFAULT);
    let has_values = query.flag("values")?;
    let range = query.range()?;
    let is_reverse = query.flag("reverse")?;
    if is_reverse && range.is_none() {
        return Err(Problem::invalid("reverse: only a range has an order; add `group`"));
    }
    let prefix = query.bytes("prefix").map(Key::new).transpose().map_err(Problem::invalid)?;
    let group = range.as_ref().map_or(&[][..], |range| range.group().as_key().as_bytes());
    let order = [&scope.keyspace.id.0.to_be_bytes()[..], &[u8::from(is_reverse)], group].concat();
    let cursor = query.bytes("cursor").map(|text| PageCursor::decode(&text, &order)).transpose()?;
    query.finish()?;
    let mut writer = JsonWriter::new(&api.buffers);
    writer.text.push_encoded(r#"{"items":["#);
    let mut page =
        Filling { scope: &scope, limit, has_values, started: Instant::now(), writer, items: 0, bytes: 0 };
    let next = match range {
        Some(range) => page.read_range(range, is_reverse, cursor).await?,
        None => page.scan(prefix.map(Bytes::from).unwrap_or_default(), cursor.unwrap_or_default()).await?,
    };
    let cursor = serde_json::Value::from(next.map(|next| next.encode(&order)));
    page.writer.text.push_encoded(format!(r#"],"cursor":{cursor}}}"#));
    Ok(page.writer.finish()?.into_response().await)
}

fn parse_limit(text: &str) -> Result<usize, String> {
    let limit = text.parse().ok().filter(|limit| (1..=LIMIT_MAX).contains(limit));
    limit.ok_or_else(|| format!("expected a number from 1 to {LIMIT_MAX}"))
}

impl Filling<'_> {
    async fn read_range(
        &mut self,
        mut range: GroupRange,
        is_reverse: bool,
        cursor: Option<PageCursor>,
    ) -> Result<Option<PageCursor>, Problem> {
        if let Some(cursor) = cursor {
            let rest = range.group().rest_of(&cursor.key).ok_or_else(PageCursor::invalid)?;
            if is_reverse { range.end_before(rest) } else { range.start_at(rest) }
        }
        let has_values = self.has_values;
        let options = RangeOptions { is_reverse, has_values, is_typed: has_values, level: self.scope.level };
        let mut query = RangeQuery::new(self.scope.keyspace.name.clone(), range, options, self.limit as u64);
        while let Some(request) = query.request() {
            let page = self.scope.range_page(&request).await?;
            query.advance(&page).map_err(Problem::bug)?;
            self.writer.reserve(page.payload_bytes())?;
            for entry in page.entries {
                self.add(entry).await?;
            }
            if self.is_full() || self.is_late() {
                return Ok(page.next.map(|next| PageCursor { offset: 0, key: next.key }));
            }
        }
        Ok(None)
    }

    async fn scan(&mut self, prefix: Bytes, cursor: PageCursor) -> Result<Option<PageCursor>, Problem> {
        let walk = Walk::new(self.scope, cursor.offset).starting_at(cursor.key);
        let mut walk = walk.with_prefix(prefix).with_values(self.has_values);
        while let Some(entries) = walk.step().await? {
            self.writer.reserve(entries.iter().map(|walked| walked.entry.payload_bytes()).sum())?;
            for Walked { offset, entry } in entries {
                if self.is_full() {
                    return Ok(Some(PageCursor { offset, key: entry.key.into() }));
                }
                self.add(entry).await?;
            }
            if self.is_full() || self.is_late() {
                break;
            }
        }
        Ok(walk.cursor().map(|offset| PageCursor { offset, key: walk.next_key().clone() }))
    }

    fn is_full(&self) -> bool {
        self.items >= self.limit || self.bytes >= PAGE_BYTES_MAX
    }

    fn is_late(&self) -> bool {
        self.started.elapsed() >= FILL_TIME_MAX
    }

    async fn add(&mut self, scanned: ScannedKey) -> Result<(), Problem> {
        let data_bytes = scanned.payload_bytes();
        if self.items > 0 {
            self.writer.text.push_encoded(",");
        }
        self.items += 1;
        self.bytes += data_bytes;
        self.write(scanned).await?;
        self.writer.end_item(data_bytes).await
    }

    async fn write(&mut self, scanned: ScannedKey) -> Result<(), Problem> {
        let (entry, hidden, versions) = match scanned.content {
            KeyContent::Omitted | KeyContent::Kind(_) => (None, Vec::new(), Vec::new()),
            KeyContent::Large(large) => {
                let collection = CollectionJson::large(large.kind.name(), large.length, large.expires_at_ms);
                let revision = Some(large.revision.0);
                self.writer.text.push(EntryJson::new(&scanned.key, &[], vec![collection], revision));
                return Ok(());
            }
            KeyContent::Values(versions) => (None, Vec::new(), versions),
            KeyContent::Collection(entry) => (Some(entry), Vec::new(), Vec::new()),
            KeyContent::Clash { entry, collections, strings } => (Some(entry), collections, strings),
        };
        let mut revision = revision_of(&versions);
        let mut collections = Vec::new();
        let mut outlines = Vec::new();
        if let Some(Entry { value: Value::Collection(visible), revision: current, expires_at_ms }) = entry {
            // In an available keyspace the revision is a digest.
            revision = self.scope.keyspace.is_linearizable.then_some(current.0);
            for collection in [visible].into_iter().chain(hidden) {
                outlines.push(CollectionJson::without_items(collection.kind().name(), expires_at_ms));
                collections.push(collection);
            }
        }
        let document = EntryJson::new(&scanned.key, &versions, outlines, revision);
        let after_items = self.writer.text.push_until_raw(document);
        for (collection, after) in collections.iter().zip(after_items) {
            self.writer.write_items(collection).await?;
            self.writer.text.push_encoded(after);
        }
        Ok(())
    }
}
