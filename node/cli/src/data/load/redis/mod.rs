//! `anser load redis://…`: copies a running Redis or Valkey database into a keyspace, or verifies the copy.
//!
//! A `reader` thread scans the source, and the bulk writer replaces each key's whole value, so a run can
//! be repeated. Deliberately absent: `SYNC` and RDB files, since hosted servers forbid the first, and the format
//! of both changes with the server's releases.

mod cluster;
mod commands;
mod connection;
mod database;
mod info;
mod keys;
mod link;
mod paged;
mod pieces;
mod reader;
mod spool;
mod survey;
mod tls;
mod url;

use crate::data::bulk::{Model, Target, Writer};
use crate::data::preflight::require_keyspace;
use crate::data::siblings::KeyModel;
use crate::failure::Failure;
use crate::interruption::interruptible;
use crate::{ClientArgs, output};
use anser_client::{Client, KeyspaceHandle, KeyspaceName, Level};
use connection::Server;
use keys::{Counts, RedisKeys};
use serde_json::json;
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
    pub tls: &'a TlsArgs,
    pub client: &'a ClientArgs,
}

impl RedisLoad<'_> {
    pub async fn run(&self, url: &str) -> Result<(), Failure> {
        let invalid =
            |reason| Failure::usage(reason).at("load: the source is neither a file nor a valid URL");
        let url: RedisUrl = url.parse().map_err(invalid)?;
        let context = format!("load {url}");
        let server = self.server(url).map_err(|failure| failure.at(&context))?;
        let copy = async |client: &Client| self.copy(client, server).await;
        self.client.run(copy).await.map_err(|failure| failure.at(&context))
    }

    fn server(&self, mut url: RedisUrl) -> Result<Server, Failure> {
        if url.password.is_empty() {
            url.password = std::env::var_os(PASSWORD_VARIABLE).unwrap_or_default().into_vec();
        }
        let tls = match url.uses_tls {
            true => Some(self.tls.config()?),
            false => self.tls.require_none().map(|()| None)?,
        };
        Ok(Server { url, tls, timeout: self.timeout })
    }

    async fn target(&self, client: &Client) -> Result<Arc<Target>, Failure> {
        require_keyspace(client, self.keyspace).await?;
        let keyspace = client.keyspace(self.keyspace.as_str()).with_level(self.level);
        Ok(Arc::new(Target {
            keyspace: keyspace.with_timeout(self.timeout).with_ttl(self.ttl),
            name: self.keyspace.clone(),
            may_hold_keys: true,
            retries: true,
            model: Model::Known(Model::look_up(client, self.keyspace).await?),
        }))
    }

    async fn copy(&self, client: &Client, server: Server) -> Result<(), Failure> {
        let started = Instant::now();
        let target = self.target(client).await?;
        let mut writer = Writer::new(self.concurrency)?;
        let events = reader::start(server, target.model.get() == Some(KeyModel::Register));
        let mut keys = RedisKeys::new(events, Arc::clone(&target), self.verify);
        let ended = writer.run(&mut keys).await;
        let Counts { expected, done, failed, different, failure_kind } = keys.finish(ended.is_ok());
        ended.map_err(|failure| match done {
            0 => failure,
            _ => failure.and(format!("stopped after {done} keys; it is safe to run the command again")),
        })?;
        if let Some(gone @ 1..) = expected.map(|keys| keys.saturating_sub(done + failed)) {
            output::note(&format!(
                "warning: {gone} keys of the source expired or were deleted before their turn"
            ));
        }
        if self.verify {
            interruptible(warn_of_extra_keys(&target.keyspace, done + different)).await?;
        }
        let seconds = started.elapsed().as_secs_f64();
        let verb = if self.verify { "verified" } else { "loaded" };
        if self.client.json {
            output::json(&json!({ verb: done, "failed": failed, "seconds": seconds }))?;
        } else {
            let rate = done as f64 / seconds.max(f64::EPSILON);
            output::line(&format!(
                "{verb} {done} keys in {seconds:.2} s ({rate:.0} keys/s), {failed} failed"
            ))?;
        }
        let line = format!("{failed} of {} keys failed; each is listed above", failed + done);
        failure_kind.map_or(Ok(()), |kind| Err(Failure::new(kind, line)))
    }
}

/// A copy deletes nothing, so a key that was deleted in the source between two runs remains.
async fn warn_of_extra_keys(keyspace: &KeyspaceHandle, source_keys: u64) -> Result<(), Failure> {
    let mut scan = keyspace.scan().keys_only();
    let bar = output::progress::bar("counting", Some(source_keys), false);
    while scan.next().await.transpose()?.is_some() {
        bar.inc(1);
    }
    bar.finish_and_clear();
    if let extra @ 1.. = bar.position().saturating_sub(source_keys) {
        output::note(&format!(
            "warning: the keyspace has {extra} more keys than the source; `load` deletes none, so use an empty \
             keyspace for an exact copy"
        ));
    }
    Ok(())
}
