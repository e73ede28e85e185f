//! `anser bench`: a load generator that also verifies the values it reads.
//!
//! With `--rate` the load is open-loop: each operation has a scheduled start that does not depend on earlier
//! replies. Latency is measured from that time, which avoids coordinated omission.

mod report;
mod run;
mod sample;
mod workload;
pub mod zipfian;

use crate::failover::FailoverWarnings;
use crate::failure::{Failure, FailureKind};
use crate::{ClientArgs, output, parse, version};
use anser_client::{KeyspaceName, Level};
use run::Bench;
use std::time::Duration;
use workload::{BenchWorkload, Distribution};

/// Arguments of `anser bench`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  anser bench --workload put --seconds 10
  anser bench --workload a --keys 100000 --load --concurrency 128
  anser bench --workload b --rate 5000 --json

Keys are named bench-000000000000, bench-000000000001 and so on. At the end, a sample of the written
keys is read back and verified; a wrong value causes exit status 70. Concurrent runs that write need
separate keyspaces.

In a linearizable keyspace, consistency levels are ignored, and the read-modify-write of workload f is
a compare-and-set. One that loses a race is not retried; it counts as an operation, and in
`conditions_failed`.")]
pub struct BenchArgs {
    /// Operation mix: put, get, or a YCSB workload (a, b, c, d, f)
    #[arg(long, value_name = "MIX", default_value = "a")]
    workload: BenchWorkload,
    /// Number of keys
    #[arg(long, value_name = "N", default_value_t = 10_000, value_parser = clap::value_parser!(u64).range(1..=1_000_000_000))]
    keys: u64,
    /// Key distribution [default: the workload's]
    #[arg(long, value_name = "HOW")]
    distribution: Option<Distribution>,
    /// Value size in bytes
    #[arg(long, value_name = "N", default_value_t = 100, value_parser = clap::value_parser!(u32).range(0..=16_777_216))]
    value_bytes: u32,
    /// Maximum number of requests in flight
    #[arg(long, value_name = "N", default_value_t = 64, value_parser = clap::value_parser!(u16).range(1..=8192))]
    concurrency: u16,
    /// Duration of the run in seconds
    #[arg(long, value_name = "S", default_value_t = 10.0, value_parser = positive)]
    seconds: f64,
    /// Target operations per second, independent of replies (open loop) [default: closed loop]
    #[arg(long, value_name = "R", value_parser = positive)]
    rate: Option<f64>,
    /// Write all keys before measuring
    #[arg(long)]
    load: bool,
    /// Keyspace to use
    #[arg(long, value_name = "NAME", value_parser = parse::keyspace, default_value = parse::KEYSPACE_DEFAULT)]
    keyspace: KeyspaceName,
    /// Consistency level of reads and writes [default: the keyspace's]
    #[arg(long, value_name = "LEVEL", value_parser = parse::level, conflicts_with_all = ["w", "r"])]
    consistency: Option<Level>,
    /// Number of replicas that must acknowledge a write
    #[arg(long, value_name = "N", value_parser = parse::count)]
    w: Option<Level>,
    /// Number of replicas that must answer a read
    #[arg(long, value_name = "N", value_parser = parse::count)]
    r: Option<Level>,
    /// Timeout per operation, including retries
    #[arg(long, value_name = "DURATION", value_parser = parse::timeout, default_value = "2s")]
    timeout: Duration,
    #[command(flatten)]
    client: ClientArgs,
}

fn positive(text: &str) -> Result<f64, String> {
    let number = text.parse().ok().filter(|number: &f64| number.is_finite() && *number > 0.0);
    number.filter(|number| *number <= 1e9).ok_or_else(|| "expected a positive number".to_owned())
}

impl BenchArgs {
    pub async fn run(self) -> Result<(), Failure> {
        let at = |failure: Failure| failure.at("bench");
        if self.workload == BenchWorkload::E {
            return Err(at(Failure::usage(
                "workload e needs scans in key order across groups, which are not supported; choose another workload",
            )));
        }
        let client = self.client.within(self.timeout).connect().await.map_err(at)?;
        let mut warnings = FailoverWarnings::of(&client);
        crate::bulk::preflight::require_keyspace(&client, &self.keyspace).await.map_err(at)?;
        let bench = Bench::new(client, &self).map_err(at)?;
        version::note_if_unoptimized();
        if self.load {
            warnings.during(Box::pin(bench.preload())).await.map_err(at)?;
        }
        let measured = warnings.during(Box::pin(bench.measure())).await;
        let verification = warnings.during(Box::pin(bench.verify())).await;
        let report = bench.report(measured, verification.verified);
        if self.client.json {
            output::json(&report)?
        } else {
            output::line(&report.text())?
        }
        bench.close().await;
        if let Some(wrong) = verification.wrong.first() {
            let line = format!(
                "{} keys failed verification: {wrong}; unless another client wrote them, this is a bug, please report it",
                verification.wrong.len()
            );
            return Err(at(Failure::new(FailureKind::Bug, line)));
        }
        match bench.first_failure() {
            Some(failure) => {
                let line = format!("{} operations failed, for example: {failure}", report.errors());
                Err(at(Failure::new(failure.kind, line)))
            }
            None => Ok(()),
        }
    }
}
