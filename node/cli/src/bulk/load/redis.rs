//! `anser load redis://…`: copies a running Redis or Valkey database into a keyspace, or verifies the copy.
//!
//! A `reader` thread scans each server of the `database`, and the bulk writer replaces each key's whole
//! value, so a run can be repeated. The `mirror` then finds the keys that only the keyspace has.
//!
//! Deliberately absent: `SYNC` and RDB files, since hosted servers forbid the first, and the format of both
//! changes with the server's releases.

mod cluster;
mod commands;
mod connection;
mod database;
mod info;
mod keys;
mod link;
mod mirror;
mod paged;
mod pieces;
mod reader;
mod spool;
mod stream;
mod survey;
mod tls;
mod unusable;
mod url;

use crate::bulk::preflight::{definitions, no_keyspace, require_keyspace};
use crate::bulk::siblings::KeyModel;
use crate::bulk::writer::{BulkKeyspace, BulkWriter, LazyKeyModel};
use crate::clock::NodesClock;
use crate::failure::{Failure, FailureKind};
use crate::{ClientArgs, output};
use anser_client::{Client, KeyspaceName, Level};
use connection::RedisServer;
use database::RedisDatabase;
use keys::{CopyCounts, RedisKeys};
use mirror::{Extra, ExtraKeys, Treatment};
use serde::Serialize;
use std::os::unix::ffi::OsStringExt;
use std::sync::Arc;
use std::time::{Duration, Instant};
pub use tls::TlsArgs;
use url::RedisUrl;
pub use url::{is_url_like, login_of};

/// The variable with the password, as for redis-cli. Unlike an argument, other users cannot read it.
const PASSWORD_VARIABLE: &str = "REDISCLI_AUTH";

/// The options of `anser load` that apply to a Redis server.
pub(super) struct RedisLoad<'a> {
    pub keyspace: &'a KeyspaceName,
    pub level: Option<Level>,
    pub ttl: Option<Duration>,
    pub timeout: Duration,
    pub concurrency: u16,
    pub verify: bool,
    pub mirror: bool,
    pub tls: &'a TlsArgs,
    pub client: &'a ClientArgs,
}

/// The output of `--json`.
#[derive(Serialize)]
struct CopiedJson {
    #[serde(skip_serializing_if = "Option::is_none")]
    loaded: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    verified: Option<u64>,
    failed: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    deleted: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    kept: Option<u64>,
    seconds: f64,
}

impl RedisLoad<'_> {
    pub async fn run(&self, url: &str) -> Result<(), Failure> {
        let started = Instant::now();
        let invalid =
            |reason| Failure::usage(reason).at("load: the source is neither a file nor a valid URL");
        let url: RedisUrl = url.parse().map_err(invalid)?;
        let context = format!("load {url}");
        let server = self.server(url).map_err(|failure| failure.at(&context))?;
        let copy = async |client: &Client| self.copy(client, server, started).await;
        self.client.within(self.timeout).run(copy).await.map_err(|failure| failure.at(&context))
    }

    fn server(&self, mut url: RedisUrl) -> Result<RedisServer, Failure> {
        if url.password.is_empty() {
            url.password = std::env::var_os(PASSWORD_VARIABLE).unwrap_or_default().into_vec();
        }
        let tls = match url.uses_tls {
            true => Some(self.tls.config(&url.host)?),
            false => self.tls.require_none().map(|()| None)?,
        };
        Ok(RedisServer { url, tls, timeout: self.timeout })
    }

    async fn target(&self, client: &Client, level: Option<Level>) -> Result<Arc<BulkKeyspace>, Failure> {
        require_keyspace(client, self.keyspace).await?;
        let keyspace = client.keyspace(self.keyspace.as_str()).with_level(level);
        Ok(Arc::new(BulkKeyspace {
            keyspace: keyspace.with_timeout(self.timeout).with_ttl(self.ttl),
            name: self.keyspace.clone(),
            clock: NodesClock::of(client),
            may_hold_keys: true,
            retries: true,
            patience: None,
            model: LazyKeyModel::Known(LazyKeyModel::look_up(client, self.keyspace).await?),
        }))
    }

    /// The target with the level at which `--mirror` looks for extra keys, and deletes them.
    async fn mirror_target(&self, client: &Client) -> Result<Arc<BulkKeyspace>, Failure> {
        if self.verify {
            return self.target(client, Some(self.level.unwrap_or(Level::Quorum))).await;
        }
        let definition = definitions(client).await?.into_iter().find(|known| known.name == *self.keyspace);
        let keyspace = definition.ok_or_else(|| no_keyspace(self.keyspace))?.keyspace();
        let levels = [keyspace.read, keyspace.write].map(|default| self.level.unwrap_or(default));
        self.target(client, Some(mirror::delete_level(&levels))).await
    }

    async fn copy(&self, client: &Client, server: RedisServer, started: Instant) -> Result<(), Failure> {
        let started_at_ms = client.cluster_time_ms().saturating_sub(started.elapsed().as_millis() as u64);
        let target = self.target(client, self.level).await?;
        let extra_target = match self.mirror {
            true => self.mirror_target(client).await?,
            false => Arc::clone(&target),
        };
        let mut writer = BulkWriter::new(self.concurrency)?;
        let (mut counts, database) = self.copy_keys(&mut writer, server, &target).await?;
        let mut extra = Extra::default();
        let mut compared = Ok(());
        if let Some(treatment) = self.treatment(&counts, started_at_ms) {
            let mut keys = ExtraKeys::start(database, extra_target, treatment);
            compared = writer.run(&mut keys).await;
            extra = keys.finish();
        }
        if self.verify && extra.found > 0 {
            if self.mirror {
                counts.failed += extra.found;
                counts.failure_kind = counts.failure_kind.max(Some(FailureKind::Conflict));
            } else {
                output::note(&format!(
                    "warning: the keyspace has {} more keys than the source; a copy with --mirror deletes them",
                    extra.found
                ));
            }
        }
        self.print_summary(&counts, extra, started.elapsed())?;
        let CopyCounts { done, failed, failure_kind, .. } = counts;
        let line = format!("{failed} of {} keys failed; each is listed above", failed + done);
        let result = compared.and(failure_kind.map_or(Ok(()), |kind| Err(Failure::new(kind, line))));
        result.map_err(|failure| self.with_deletions(failure, extra))
    }

    /// Copies or verifies the keys of the source.
    async fn copy_keys(
        &self,
        writer: &mut BulkWriter,
        server: RedisServer,
        target: &Arc<BulkKeyspace>,
    ) -> Result<(CopyCounts, RedisDatabase), Failure> {
        let events = reader::start(server, target.model.get() == Some(KeyModel::Register));
        let mut keys = RedisKeys::new(events, Arc::clone(target), self.verify);
        let ended = writer.run(&mut keys).await;
        let database = keys.database.take();
        let counts = keys.finish(ended.is_ok());
        let CopyCounts { expected, done, failed, .. } = counts;
        ended.map_err(|failure| match done {
            0 => failure,
            _ => failure.and(format!("stopped after {done} keys; it is safe to run the command again")),
        })?;
        if let Some(gone @ 1..) = expected.map(|keys| keys.saturating_sub(done + failed)) {
            output::note(&format!(
                "warning: {gone} keys of the source expired or were deleted before their turn"
            ));
        }
        Ok((counts, database.ok_or_else(|| Failure::bug("the source was not read to its end"))?))
    }

    /// What happens to the keys that the source lacks; `None` if they are not looked for.
    fn treatment(&self, counts: &CopyCounts, started_at_ms: u64) -> Option<Treatment> {
        match (self.verify, self.mirror) {
            (true, true) => Some(Treatment::List),
            (true, false) => Some(Treatment::Count),
            (false, false) => None,
            (false, true) if counts.failed > 0 => None,
            (false, true) if counts.done == 0 => Some(Treatment::Refuse),
            (false, true) => Some(Treatment::Delete { started_at_ms }),
        }
    }

    fn deletes(&self) -> bool {
        self.mirror && !self.verify
    }

    /// Adds to a failure how far `--mirror` has come.
    fn with_deletions(&self, failure: Failure, Extra { found, deleted, .. }: Extra) -> Failure {
        match deleted {
            _ if !self.deletes() => failure,
            // A delete that was cut short may have been applied.
            0 if found == 0 || failure.kind == FailureKind::Usage => failure.and("--mirror deleted nothing"),
            _ => failure.and(format!("--mirror stopped after {deleted} keys; run the command again")),
        }
    }

    fn print_summary(&self, counts: &CopyCounts, extra: Extra, took: Duration) -> Result<(), Failure> {
        let CopyCounts { done, failed, .. } = *counts;
        let Extra { deleted, kept, .. } = extra;
        let seconds = took.as_secs_f64();
        if self.client.json {
            return output::json(&CopiedJson {
                loaded: (!self.verify).then_some(done),
                verified: self.verify.then_some(done),
                failed,
                deleted: self.deletes().then_some(deleted),
                kept: self.deletes().then_some(kept),
                seconds,
            });
        }
        let verb = if self.verify { "verified" } else { "loaded" };
        let rate = done as f64 / seconds.max(f64::EPSILON);
        output::line(&format!("{verb} {done} keys in {seconds:.2} s ({rate:.0} keys/s), {failed} failed"))?;
        if self.deletes() {
            output::line(&format!("deleted {deleted} keys that the source lacks, and kept {kept} new ones"))?;
        }
        Ok(())
    }
}
