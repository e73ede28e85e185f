//! `anser demo`: a narrated run through storage, node failure, conflicts, conditional writes and repair on a
//! temporary cluster. It succeeds only if no data was lost.

mod files;
mod linearizable;
mod scenario;

use crate::dev::{DevArgs, DevCluster, free_base_port};
use crate::{output, parse};
use anser_client::Client;
use anyhow::{Context, Result, bail, ensure};
use files::DemoFiles;
use scenario::{Measurements, Scenario};
use std::path::PathBuf;
use std::time::{Duration, Instant};
use tokio::signal::unix::{SignalKind, signal};

/// The timeout of each request. The SDK's default is too short for large files on a busy machine.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

/// Arguments of `anser demo`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Starts a temporary cluster, stores files in it, kills a node, resolves a conflict, races
conditional writes in a linearizable keyspace and repairs the node. Fails if any data is lost.

Examples:
  anser demo                                 use the files in the current directory
  anser demo --files /usr/share/doc --json")]
pub struct DemoArgs {
    /// Directory whose files are stored [default: the current directory]
    #[arg(long, value_parser = parse::path())]
    pub files: Option<PathBuf>,
    /// Number of nodes
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u16).range(3..=9))]
    pub nodes: u16,
    /// Keep the cluster's directory afterwards, and print its path
    #[arg(long)]
    pub keep: bool,
    /// Print the measurements as JSON
    #[arg(long)]
    pub json: bool,
}

/// Starts the cluster, runs the scenario and cleans up.
pub async fn run(args: DemoArgs) -> Result<()> {
    let directory = args.files.clone().map_or_else(std::env::current_dir, Ok)?;
    ensure!(directory.is_dir(), "{} is not a directory", directory.display());
    let dir = std::env::temp_dir().join(format!("anser-demo-{}", std::process::id()));
    let dev = DevArgs {
        dcs: Some(1),
        linearizable: Vec::new(),
        nodes: Some(args.nodes),
        dir: dir.clone(),
        fresh: false,
        ignore_quarantine: false,
        fewer_replicas: false,
        port: free_base_port(args.nodes)?,
        sentinel_port: None,
        no_restart: true,
        json: false,
    };
    let started = Instant::now();
    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut terminate = signal(SignalKind::terminate())?;
    let mut cluster = DevCluster::start(&dev).await?;
    let result = tokio::select! {
        result = run_scenario(&mut cluster, files::collect(&directory)) => result,
        _ = interrupt.recv() => Err(anyhow::anyhow!("interrupted")),
        _ = terminate.recv() => Err(anyhow::anyhow!("terminated")),
    };
    let stopped = cluster.stop().await;
    if args.keep {
        eprintln!("kept the cluster in {}", dir.display());
    } else {
        std::fs::remove_dir_all(&dir).with_context(|| format!("cannot remove {}", dir.display()))?;
    }
    let mut measurements = result?;
    stopped?;
    measurements.seconds = started.elapsed().as_secs_f64();
    if args.json {
        output::json(&measurements)?;
    }
    if !measurements.nothing_lost() {
        bail!("data was lost: {}", serde_json::to_string(&measurements)?);
    }
    eprintln!("\nNo data was lost. The demo took {:.1} s.", measurements.seconds);
    Ok(())
}

/// Runs the steps of the scenario in order.
async fn run_scenario(cluster: &mut DevCluster, files: DemoFiles) -> Result<Measurements> {
    let nodes = cluster.processes().len();
    eprintln!(
        "\n1. Starting a cluster of {nodes} nodes: separate processes, connected by QUIC with mutual TLS."
    );
    cluster.ready().await?;
    let builder = || Client::builder().timeout(REQUEST_TIMEOUT);
    let client = builder().profile(cluster.layout.client_profile()).connect().await?;
    let operator = builder().profile(cluster.layout.operator_profile()).connect().await?;
    linearizable::create_keyspace(&operator).await?;
    operator.close().await;
    let mut scenario = Scenario::new(client.clone(), files);
    scenario.load().await?;
    scenario.read_back("Every file reads back byte for byte").await?;
    let victim = nodes - 1;
    eprintln!("3. Killed node {} with SIGKILL.", cluster.kill(victim).await?);
    scenario.read_back("Every file still reads back from the remaining nodes").await?;
    scenario.write_while_down().await?;
    scenario.conflict().await?;
    scenario.measurements.seat_bookings = linearizable::book_seat(&client).await?;
    scenario.measurements.distinct_tickets = linearizable::draw_tickets(&client).await?;
    cluster.restart_now(victim).await?;
    eprintln!("6. Restarted the killed node. It has replayed its commit log and serves again.");
    scenario.repair().await?;
    Ok(scenario.measurements)
}
