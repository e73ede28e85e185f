//! `anser cluster top`: has every member sample its clients' requests, and shows the busiest keys, groups and
//! clients.
//!
//! Invariant: the output names every member that the figures omit.

mod document;
mod summary;
#[cfg(test)]
mod tests;
mod text;

use crate::failure::Failure;
use crate::interruption::interruptible;
use crate::ring_error::explain;
use crate::{ClientArgs, output};
use anser_client::{Client, HostProfile};
use anser_proto::sample::{DURATION_MS_MAX, ROWS_MAX};
use clap::builder::RangedU64ValueParser;
use std::time::Duration;
use summary::Summary;

/// Arguments of `anser cluster top`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Needs an operator's profile, and shows keys and groups only of the keyspaces that it may read. It counts the
requests of the SDK, Redis and HTTP clients. Bytes are those of keys and values, in requests and replies.

Members that give no sample are named on stderr. Exits with status 3 if none gives one.

Examples:
  anser cluster top
  anser cluster top --for 30s --limit 20
  anser cluster top --json | jq '.keys.by_requests.rows[0]'")]
pub struct TopArgs {
    /// How long to sample; from 1s to 1m
    #[arg(long = "for", value_name = "DURATION", default_value = "10s", value_parser = parse_duration)]
    duration: Duration,
    /// Rows in each table; at most 100
    #[arg(long, value_name = "N", default_value_t = 10)]
    #[arg(value_parser = RangedU64ValueParser::<usize>::new().range(1..=ROWS_MAX as u64))]
    limit: usize,
    #[command(flatten)]
    client: ClientArgs,
}

impl TopArgs {
    pub async fn run(self) -> Result<(), Failure> {
        let sample = async |client: &Client, _: &HostProfile| interruptible(self.sample(client)).await;
        let summary =
            self.client.run_as_operator(sample).await.map_err(|failure| failure.at("cluster top"))?;
        if self.client.json {
            output::json(&document::of(&summary))?;
        } else {
            output::line(&text::of(&summary))?;
        }
        for warning in summary.warnings() {
            output::note(&format!("warning: {warning}"));
        }
        Ok(())
    }

    async fn sample(&self, client: &Client) -> Result<Summary, Failure> {
        let cluster = client.cluster().await?;
        let sampling = client.sample_requests(&cluster, self.duration);
        let answers = output::progress::timed("sampling", self.duration, sampling).await;
        Summary::of(explain(client, answers).await?, self.duration, self.limit)
    }
}

fn parse_duration(text: &str) -> Result<Duration, String> {
    let duration = anser_node::duration::parse(text)?;
    if (Duration::from_secs(1)..=Duration::from_millis(DURATION_MS_MAX)).contains(&duration) {
        Ok(duration)
    } else {
        Err("a sample takes from 1s to 1m".to_owned())
    }
}
