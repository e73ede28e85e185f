//! `anser backup --repository`: appends the change feeds of keyspaces to a repository, or inspects one.
//!
//! The writer's whole state is in the repository, so it can be killed at any time and resume on any machine.

mod appender;
mod clock;
mod copier;
mod costly;
mod expiry;
mod generations;
mod inspection;
mod listing;
mod metrics;
mod points;
mod retries;
mod rounds;
mod scope;
#[cfg(test)]
mod tests;
mod writer;

use crate::backup::repository::AgeIdentity;
use crate::bulk::full_scan::FullScanArgs;
use crate::failure::{Failure, FailureKind};
use crate::interruption::{Signals, interruptible};
use crate::{ClientArgs, output, parse};
use anser_client::{Client, KeyspaceName, Level};
use anser_node::duration;
use clap::builder::NonEmptyStringValueParser;
use retries::retry_pause;
use std::cell::Cell;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;
use writer::RepositoryWriter;

/// The options of `anser backup` for repositories.
#[derive(Debug, clap::Args)]
#[group(requires = "repository")]
#[group(conflicts_with_all = ["keep", "snapshot", "no_snapshot", "base", "full_every"])]
pub(crate) struct RepositoryArgs {
    /// Instead of a file, add a restore point to this directory or s3://BUCKET/PREFIX
    #[arg(long, value_name = "URL", value_parser = NonEmptyStringValueParser::new())]
    pub repository: Option<String>,
    /// Keep adding restore points, and retry failures
    #[arg(long, conflicts_with_all = ["list", "verify"])]
    #[arg(help_heading = "Continuous backup")]
    follow: bool,
    /// With --follow, the interval between rounds
    #[arg(long, value_name = "DURATION", value_parser = duration::parse, default_value = "10s")]
    #[arg(requires = "follow")]
    #[arg(help_heading = "Continuous backup")]
    every: Duration,
    /// With --follow, the interval between exact points of linearizable keyspaces
    #[arg(long, value_name = "DURATION", value_parser = duration::parse, default_value = "5m")]
    #[arg(requires = "follow")]
    #[arg(help_heading = "Continuous backup")]
    exact_every: Duration,
    /// Delete the generations that no restore within this period needs [default: delete nothing]
    #[arg(long, value_name = "DURATION", value_parser = duration::parse)]
    #[arg(conflicts_with_all = ["list", "verify"])]
    keep_for: Option<Duration>,
    /// Encrypt segments for this public key, with the program age; may be repeated
    #[arg(long, value_name = "KEY", conflicts_with_all = ["list", "verify"])]
    recipient: Vec<String>,
    /// Use a server without conditional puts, where a second writer would overwrite segments
    #[arg(long, conflicts_with_all = ["list", "verify"])]
    single_writer: bool,
    /// If this generation is the newest, and the clocks have jumped back, accept their present time and start
    /// another
    #[arg(long, value_name = "GENERATION", conflicts_with_all = ["list", "verify"])]
    misdated: Option<u64>,
    /// With --follow, serve the times of the newest points to Prometheus, at /metrics
    #[arg(long, value_name = "IP:PORT", requires = "follow", conflicts_with_all = ["list", "verify"])]
    #[arg(help_heading = "Continuous backup")]
    metrics_listen: Option<SocketAddr>,
    /// Write the times of the newest points to this file, for node_exporter's textfile collector
    #[arg(long, value_name = "FILE", value_parser = parse::path(), conflicts_with_all = ["list", "verify"])]
    metrics_file: Option<PathBuf>,
    /// Instead of writing, print a line of JSON for each generation; needs no cluster
    #[arg(long, conflicts_with_all = ["verify", "keyspace"], group = "inspection")]
    #[arg(help_heading = "Inspection")]
    list: bool,
    /// With --list, exit with status 3 if the newest point is older than this. Keyspaces without a feed
    /// only cause a warning, unless there are no others
    #[arg(long, value_name = "DURATION", value_parser = duration::parse, requires = "list")]
    #[arg(conflicts_with_all = ["verify", "follow", "keyspace", "keep_for", "recipient"])]
    #[arg(help_heading = "Inspection")]
    max_age: Option<Duration>,
    /// With --verify or --list, decrypt segments with the secret key in this file; may be repeated
    #[arg(long, value_name = "FILE", value_parser = parse::path(), requires = "inspection")]
    #[arg(conflicts_with_all = ["follow", "keyspace", "keep_for"])]
    #[arg(help_heading = "Inspection")]
    identity: Vec<PathBuf>,
}

/// One run of `anser backup --repository`.
pub(crate) struct RepositoryCommand<'a> {
    pub url: &'a str,
    pub args: &'a RepositoryArgs,
    /// The selected keyspaces; empty for all.
    pub keyspaces: Vec<KeyspaceName>,
    pub verify: bool,
    pub scan: &'a FullScanArgs,
    pub client: ClientArgs,
}

impl RepositoryCommand<'_> {
    pub async fn run(&self) -> Result<(), Failure> {
        let identities = AgeIdentity::read_all(&self.args.identity)?;
        if self.args.list {
            return listing::list(self.url, self.scan.part, self.args.max_age, &identities).await;
        }
        if !self.verify && !identities.is_empty() {
            return Err(Failure::usage(
                "--identity needs --verify or --list; a writer needs only --recipient",
            ));
        }
        if self.verify {
            let verified = interruptible(inspection::verify(self.url, &identities)).await?;
            return verified.print(self.client.json);
        }
        if !matches!(self.scan.consistency, Level::Quorum | Level::LocalQuorum) {
            return Err(Failure::usage("a repository needs --consistency quorum or local_quorum"));
        }
        if self.args.follow {
            return Box::pin(self.follow()).await;
        }
        self.client.run(async |client: &Client| self.write(client, &mut Signals::listen()?).await).await
    }

    /// Runs the writer, and repeats its start after a temporary failure.
    async fn follow(&self) -> Result<(), Failure> {
        let mut signals = Signals::listen()?;
        let mut early_signals = Signals::listen()?;
        let mut failures: u32 = 0;
        loop {
            let is_connected = Cell::new(false);
            let write = async |client: &Client| {
                is_connected.set(true);
                self.write(client, &mut signals).await
            };
            // Once connected, the writer handles a signal itself, and stores its batches.
            let stops_early = async {
                let _signal = early_signals.next().await;
                !is_connected.get()
            };
            let result = tokio::select! {
                result = self.client.run(write) => result,
                true = stops_early => Ok(()),
            };
            let Err(failure) = result else { return Ok(()) };
            if !is_temporary(&failure) {
                return Err(failure);
            }
            output::note(&format!("warning: not started: {failure}; trying again"));
            failures = failures.saturating_add(1);
            if tokio::time::timeout(retry_pause(failures), signals.next()).await.is_ok() {
                return Ok(());
            }
        }
    }

    async fn write(&self, client: &Client, signals: &mut Signals) -> Result<(), Failure> {
        let stopped = |signal: Failure| if self.args.follow { Ok(()) } else { Err(signal) };
        let mut writer = tokio::select! {
            started = Box::pin(RepositoryWriter::start(self, client)) => started?,
            signal = signals.next() => return stopped(signal),
        };
        let result = tokio::select! {
            result = Box::pin(writer.run()) => result,
            signal = signals.next() => stopped(signal.and("the same command resumes the backup")),
        };
        tokio::select! {
            () = Box::pin(writer.stop()) => {}
            _ = signals.next() => {}
        }
        result
    }
}

/// Whether a later start can succeed.
fn is_temporary(failure: &Failure) -> bool {
    matches!(failure.kind, FailureKind::Unavailable | FailureKind::Unknown | FailureKind::Unreachable)
}

/// The time since `time_ms`; zero for a future time.
fn age_of(time_ms: u64) -> Duration {
    Duration::from_millis(crate::clock::now_ms().saturating_sub(time_ms))
}
