//! `anser dev`: runs and supervises a cluster on this machine, with one process per node.
//!
//! Invariant: a crashed node is restarted within one second at first, and within five at most. No node
//! outlives the command.

mod child;
mod follow;
mod keyspaces;
mod layout;
mod lock;
mod marker;
mod ports;
mod redis;
mod removal;
mod resize;
mod startup;
mod summary;

pub use child::NodeProcess;
pub use layout::Layout;
pub use ports::free_base_port;

use crate::cluster::{failover_advice, init};
use crate::{output, parse, version};
use anser_client::{Client, HostProfile};
use anser_model::KeyspaceName;
use anser_node::config::ByteSize;
use anser_node::http;
use anyhow::{Context, Result, bail};
use lock::DirectoryLock;
use startup::StartupProgress;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use tokio::signal::unix::{SignalKind, signal};

/// Fewer than the default of `anser init`, since the nodes are few, and share one machine.
const PARTITIONS: u16 = 256;
/// Interval at which the processes are polled.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Maximum number of retries of cluster initialization.
const INIT_RETRIES_MAX: u32 = 20;
/// How long nodes get to shut down gracefully.
const STOP_TIMEOUT: Duration = Duration::from_secs(9);
/// If the cluster is not ready after this long, check for a resize that the previous run left unfinished.
const RESUME_RESIZE_AFTER: Duration = Duration::from_secs(2);
/// How long startup waits for rebuilds. The nodes serve meanwhile, and a rebuild without a source never ends.
const REBUILD_WAIT_MAX: Duration = Duration::from_secs(10);

/// Arguments of `anser dev`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  anser dev                              three nodes, with data in ./anser-dev
  anser dev --dcs 2 --nodes 3 --fresh    start again with two data centres
  anser dev --linearizable db2           Redis database 2 is for job queues, locks and transactions
  anser dev --nodes 5                    while `anser dev` is running: resize it to five nodes")]
pub struct DevArgs {
    /// Number of data centres [default: 1, or that of the existing cluster]
    #[arg(long)]
    pub dcs: Option<u16>,
    /// Number of nodes per data centre [default: 3, or that of the existing cluster]
    #[arg(long)]
    pub nodes: Option<u16>,
    /// Directory for the cluster's data, configuration and certificates
    #[arg(long, default_value = "anser-dev", value_parser = parse::path())]
    pub dir: PathBuf,
    /// Delete the existing cluster and its data first
    #[arg(long)]
    pub fresh: bool,
    /// If no node has its cluster's data, start an empty one beside the quarantined data directories
    #[arg(long)]
    pub ignore_quarantine: bool,
    /// First port; node i (from 0) uses BASE+2i (UDP: QUIC; TCP: Redis) and BASE+2i+1 (UDP: bulk; TCP: HTTP)
    #[arg(long, value_name = "BASE", default_value_t = 7400)]
    pub port: u16,
    /// Also open a separate Sentinel port on each node; node i uses BASE+2i (TCP)
    #[arg(long, value_name = "BASE")]
    pub sentinel_port: Option<u16>,
    /// Create this linearizable keyspace, unless it exists; dbN is Redis database N. May be repeated
    #[arg(long, value_name = "KEYSPACE", value_parser = parse::keyspace)]
    pub linearizable: Vec<KeyspaceName>,
    /// When resizing, allow too few nodes for the replication factor
    #[arg(long)]
    pub fewer_replicas: bool,
    /// Do not restart crashed nodes
    #[arg(long)]
    pub no_restart: bool,
    /// Print the list of nodes as JSON
    #[arg(long)]
    pub json: bool,
}

/// A running development cluster. Dropping it closes the nodes' stdin, which stops them.
pub struct DevCluster {
    pub layout: Layout,
    processes: Vec<NodeProcess>,
    /// Removed nodes that are shutting down.
    leaving: Vec<NodeProcess>,
    restart: bool,
    ignore_quarantine: bool,
    /// Held while the cluster runs.
    lock: DirectoryLock,
}

impl DevCluster {
    /// Creates the cluster's files and starts every node. Call [`Self::ready`] to wait until they serve.
    pub async fn start(args: &DevArgs) -> Result<DevCluster> {
        let layout = Layout::plan(&args.dir, args.dcs, args.nodes, args.port, args.fresh)?;
        let layout = layout.with_sentinel_ports(args.port, args.sentinel_port)?;
        let lock = DirectoryLock::acquire(&layout.dir)?;
        wait_for_orphans(&layout.dir).await?;
        ports::wait_until_free(&layout.nodes).await?;
        layout.make(args.fresh)?;
        let restart = !args.no_restart;
        let mut cluster = DevCluster {
            layout,
            processes: Vec::new(),
            leaving: Vec::new(),
            restart,
            ignore_quarantine: args.ignore_quarantine,
            lock,
        };
        for plan in &cluster.layout.nodes {
            cluster.processes.push(NodeProcess::start(plan.clone(), args.linearizable.clone())?);
        }
        Ok(cluster)
    }

    /// The nodes' processes, sorted by name.
    pub fn processes(&mut self) -> &mut [NodeProcess] {
        &mut self.processes
    }

    /// Initializes the cluster if necessary, and waits until every node serves. Fails if a node exits
    /// meanwhile.
    pub async fn ready(&mut self) -> Result<()> {
        let mut progress = StartupProgress::start();
        let rebuilt_by = Instant::now() + REBUILD_WAIT_MAX;
        let mut initialized = self.layout.marker.is_reshaped;
        let mut refused = 0;
        let started = Instant::now();
        let mut completed = false;
        loop {
            if self.lock.is_gone() {
                bail!("{} was deleted while the cluster was starting", self.layout.dir.display());
            }
            for process in &mut self.processes {
                if let Some(status) = process.ended()? {
                    // Another process may have taken one of its ports.
                    ports::wait_until_free(std::slice::from_ref(process.plan())).await?;
                    bail!(
                        "node {} could not start ({status}): {}; its log is {}",
                        process.plan().name,
                        process.exit_reason(),
                        process.log_path().display()
                    );
                }
            }
            if !initialized && self.all_answer().await {
                match self.initialize().await {
                    Ok(()) => initialized = true,
                    // A node that quarantines its data directory restarts, and is briefly unreachable.
                    Err(_) if refused < INIT_RETRIES_MAX => refused += 1,
                    Err(error) => return Err(error),
                }
            }
            if initialized
                && let Some(rebuilt) = self.all_serve().await
                && (rebuilt.is_empty() || Instant::now() > rebuilt_by)
            {
                rebuilt.iter().for_each(|line| eprintln!("{line}"));
                return Ok(());
            }
            if initialized && !completed && started.elapsed() > RESUME_RESIZE_AFTER && self.all_answer().await
            {
                // On failure, retry. The nodes' readiness messages report a persistent problem.
                completed = resize::complete(&self.layout).await.is_ok();
                self.follow_marker()?;
            }
            progress.report(&self.processes, initialized).await?;
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Whether every node has started its actors. `/live` also answers before the store is open.
    async fn all_answer(&self) -> bool {
        for process in &self.processes {
            if !matches!(http::status_of(process.plan().http, "/api/v1/actors").await, Ok(200)) {
                return false;
            }
        }
        true
    }

    /// `None` until every node serves; then one line for each node that is still rebuilding.
    async fn all_serve(&self) -> Option<Vec<String>> {
        let mut lines = Vec::new();
        for process in &self.processes {
            let plan = process.plan();
            let (status, page) = http::get(plan.http, "/ready").await.ok()?;
            if status != 200 {
                let page: serde_json::Value = serde_json::from_str(&page).ok()?;
                page.get("serves")?.as_bool().filter(|serves| *serves)?;
                let reason = page.get("reason")?.as_str()?;
                lines.push(format!("node {} is serving, but not fully ready: {reason}", plan.name));
            }
        }
        Some(lines)
    }

    /// Initializes the cluster. Does nothing if it is already initialized.
    async fn initialize(&self) -> Result<()> {
        let members = self.layout.nodes.iter().map(|node| (node.name.clone(), node.quic.into())).collect();
        let options =
            init::InitOptions { partitions: Some(PARTITIONS), ignore_quarantine: self.ignore_quarantine };
        init::initialize(&self.layout.operator_profile(), members, options).await.map(|_| ())
    }

    /// One supervision pass: applies `dev.json`, restarts crashed nodes and rotates logs.
    pub fn supervise(&mut self) -> Result<()> {
        self.follow_marker()?;
        for process in &mut self.processes {
            let name = process.plan().name.clone();
            if let Some(status) = process.ended()? {
                if self.restart {
                    output::note(&format!("node {name} exited ({status}); restarting it"));
                    process.restart_later();
                } else {
                    output::note(&format!("node {name} exited ({status}); leaving it down"));
                }
            }
            match process.restart_if_due() {
                Ok(false) => {}
                Ok(true) => {
                    output::note(&format!("node {name} restarted, pid {}", process.pid().unwrap_or(0)));
                }
                // For example, the disk is full. The remaining nodes keep running.
                Err(error) => {
                    output::note(&format!("cannot restart node {name}: {error:#}"));
                    process.restart_later();
                }
            }
            process.rotate_log();
        }
        Ok(())
    }

    /// Kills a node with SIGKILL, waits for it to exit, and returns its name.
    pub async fn kill(&mut self, node: usize) -> Result<String> {
        let process = self.processes.get_mut(node).context("no such node")?;
        process.kill();
        let deadline = Instant::now() + STOP_TIMEOUT;
        while process.ended()?.is_none() {
            if Instant::now() > deadline {
                bail!("node {} did not exit", process.plan().name);
            }
            tokio::time::sleep(POLL_INTERVAL / 10).await;
        }
        Ok(process.plan().name.clone())
    }

    /// Starts a node that is down, and waits until it serves.
    pub async fn restart_now(&mut self, node: usize) -> Result<()> {
        self.processes.get_mut(node).context("no such node")?.restart_now()?;
        self.ready().await
    }

    /// Stops all nodes, and kills those that do not exit in time.
    pub async fn stop(mut self) -> Result<()> {
        self.processes.iter_mut().for_each(NodeProcess::terminate);
        let deadline = Instant::now() + STOP_TIMEOUT;
        while self.processes.iter().any(|process| process.pid().is_some()) {
            for process in &mut self.processes {
                process.ended()?;
            }
            if Instant::now() > deadline {
                self.processes.iter_mut().for_each(NodeProcess::kill);
                bail!("a node did not stop within {} s and was killed", STOP_TIMEOUT.as_secs());
            }
            tokio::time::sleep(POLL_INTERVAL / 4).await;
        }
        Ok(())
    }
}

/// Waits for the nodes of a killed `dev` to exit and release their data directories. If a directory stays
/// locked, the new node reports that itself.
async fn wait_for_orphans(dir: &Path) -> Result<()> {
    let deadline = Instant::now() + STOP_TIMEOUT;
    let mut reported = false;
    for entry in std::fs::read_dir(dir)? {
        let directory = entry?.path();
        let Ok(lock) = File::open(directory.join("data/LOCK")) else { continue };
        let free = || rustix::fs::flock(&lock, rustix::fs::FlockOperation::NonBlockingLockShared).is_ok();
        while !free() && Instant::now() < deadline {
            if !std::mem::replace(&mut reported, true) {
                output::note(&format!(
                    "{} is still in use; waiting for its node to exit",
                    directory.display()
                ));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
    Ok(())
}

/// Prints the advice for several data centres. It depends on the keyspaces, which an earlier run may have
/// altered.
async fn advise_on_failover(layout: &Layout) {
    if layout.marker.shape.dcs > 1
        && let Ok(profile) = HostProfile::from_file(layout.client_profile())
        && let Ok(client) = Client::connect_to_hosts(profile).await
    {
        failover_advice::print_for(&client).await;
        client.close().await;
    }
}

/// Runs the cluster until SIGINT, SIGTERM or the deletion of its directory, or resizes a cluster that is
/// already running.
pub async fn run(args: DevArgs) -> Result<()> {
    if (args.nodes.is_some() || args.dcs.is_some()) && !args.fresh && resize::is_running(&args.dir) {
        if !args.linearizable.is_empty() {
            bail!("the cluster is already running; use `anser keyspace create NAME --mode linearizable`");
        }
        return resize::run(&args).await;
    }
    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut terminate = signal(SignalKind::terminate())?;
    let mut cluster = DevCluster::start(&args).await?;
    let starting = async {
        cluster.ready().await?;
        keyspaces::create(&cluster.layout, &args.linearizable).await
    };
    let started = tokio::select! {
        started = starting => started.map(|()| true),
        _ = interrupt.recv() => Ok(false),
        _ = terminate.recv() => Ok(false),
    };
    match started {
        Ok(true) => {}
        Ok(false) => return cluster.stop().await,
        Err(error) => {
            // Report the startup error rather than a shutdown error.
            let _ = cluster.stop().await;
            return Err(error);
        }
    }
    summary::print(&cluster, &args)?;
    if let Some(process) = cluster.processes.first() {
        warn_if_disk_is_low(process).await;
    }
    advise_on_failover(&cluster.layout).await;
    version::note_if_unoptimized();
    output::line("ready")?;
    let mut poll = tokio::time::interval(POLL_INTERVAL);
    loop {
        tokio::select! {
            _ = poll.tick() => {}
            _ = interrupt.recv() => break,
            _ = terminate.recv() => break,
        }
        if cluster.lock.is_gone() {
            output::note(&format!("{} was deleted or moved", cluster.layout.dir.display()));
            // A graceful shutdown would write to the directory, where a new cluster may be starting.
            cluster.processes.iter_mut().chain(&mut cluster.leaving).for_each(NodeProcess::kill);
            break;
        }
        cluster.supervise()?;
    }
    output::note(&format!("stopping {} nodes", cluster.processes.len()));
    cluster.stop().await
}

/// Prints a warning if the node has less free space than its reserve.
async fn warn_if_disk_is_low(process: &NodeProcess) {
    let Ok((200, page)) = http::get(process.plan().http, "/metrics").await else { return };
    if let Some((free, reserve)) = shortage(&page) {
        output::note(&format!(
            "writes are refused: only {free} is free on the disk of {}, and each node reserves {reserve}; \
             free some space, or lower ANSER_LIMITS_DISK_RESERVE and ANSER_LIMITS_MEMORY",
            process.plan().directory.display()
        ));
    }
}

/// The free space and the reserve from a metrics page, if the free space is below the reserve.
fn shortage(metrics: &str) -> Option<(ByteSize, ByteSize)> {
    let gauge = |name: &str| {
        let value = metrics.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '))?;
        value.parse::<f64>().ok().map(|value| value as u64)
    };
    let free = gauge("anser_disk_free_bytes")?;
    let reserve = gauge("anser_disk_reserve_bytes")?;
    (free < reserve).then_some((ByteSize(free), ByteSize(reserve)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn less_than_the_reserve_is_a_shortage() {
        let page = |free: u64| {
            format!(
                "# TYPE anser_disk_free_bytes gauge\nanser_disk_free_bytes {free}\n\
                 anser_disk_reserve_bytes 268435456\n"
            )
        };
        assert_eq!(shortage(&page(100 << 20)), Some((ByteSize(100 << 20), ByteSize(256 << 20))));
        assert_eq!(shortage(&page(256 << 20)), None);
        assert_eq!(shortage(&page(1 << 30)), None);
        assert_eq!(shortage(""), None);
    }
}
