//! `anser dev`: a real cluster on this machine, each node its own process.
//!
//! Keeps: a crashed node is back within a second at first, five at most; nothing outlives the command.

mod child;
mod disk_space;
mod follow;
mod layout;
mod marker;
mod ports;
mod removal;
mod resize;
mod startup;
mod summary;

pub use child::NodeProcess;
pub use layout::{Layout, replace, write_pair};
pub use ports::free_base_port;

use crate::cluster::init;
use crate::{output, parse};
use anser_node::http;
use anyhow::{Context, Result, bail};
use startup::Waiting;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use tokio::signal::unix::{SignalKind, signal};

/// How often processes are looked at.
const LOOK_EVERY: Duration = Duration::from_millis(100);
/// How often a founding that failed is tried again.
const FOUND_AGAIN_MAX: u32 = 20;
/// How long nodes get to stop by themselves.
const STOP_WITHIN: Duration = Duration::from_secs(9);
/// After so long it is looked whether nodes were to join or to leave when the last run ended.
const COMPLETE_AFTER: Duration = Duration::from_secs(2);
/// How long copies that are being refilled are waited for: the nodes answer meanwhile, and some may have nobody to be refilled from.
const REBUILT_WITHIN: Duration = Duration::from_secs(10);

/// What `anser dev` is told.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Example:
  anser dev                                three nodes, data in ./anser-dev
  anser dev --dcs 2 --nodes 3 --fresh      two data centres, begun anew
  anser dev --nodes 5                      beside a running one: it grows to five nodes")]
pub struct DevArgs {
    /// Data centres [default: 1, or what is there]
    #[arg(long)]
    pub dcs: Option<u16>,
    /// Nodes in each data centre [default: 3, or what is there]
    #[arg(long)]
    pub nodes: Option<u16>,
    /// The cluster's folder
    #[arg(long, default_value = "anser-dev", value_parser = parse::path())]
    pub dir: PathBuf,
    /// Begin anew: what is in the folder is removed
    #[arg(long)]
    pub fresh: bool,
    /// First port: node i listens on UDP PORT+2i (QUIC), UDP PORT+2i+1 (bulk), TCP PORT+2i+1 (HTTP)
    #[arg(long, value_name = "BASE", default_value_t = 7400)]
    pub port: u16,
    /// Beside a running one: accept that keys have fewer replicas, where too few nodes are left
    #[arg(long)]
    pub fewer_replicas: bool,
    /// Leave a crashed node down
    #[arg(long)]
    pub no_restart: bool,
    /// Print the table as JSON
    #[arg(long)]
    pub json: bool,
}

/// A running development cluster. Dropping it ends its nodes: their standard input ends.
pub struct Cluster {
    /// Its folder.
    pub layout: Layout,
    processes: Vec<NodeProcess>,
    /// Those that are to end for good.
    leaving: Vec<NodeProcess>,
    restart: bool,
    /// Held while the cluster runs.
    _lock: File,
}

impl Cluster {
    /// Starts every node, and founds the cluster if it is a new one. It may not serve yet.
    pub async fn start(args: &DevArgs) -> Result<Cluster> {
        let layout = Layout::plan(&args.dir, args.dcs, args.nodes, args.port, args.fresh)?;
        let lock = lock(&layout.dir)?;
        orphans_end(&layout.dir).await?;
        ports::are_free(&layout.nodes).await?;
        layout.make(args.fresh)?;
        let restart = !args.no_restart;
        let mut cluster =
            Cluster { layout, processes: Vec::new(), leaving: Vec::new(), restart, _lock: lock };
        for plan in &cluster.layout.nodes {
            cluster.processes.push(NodeProcess::start(plan.clone())?);
        }
        Ok(cluster)
    }

    /// The nodes' processes, in the order of their names.
    pub fn processes(&mut self) -> &mut [NodeProcess] {
        &mut self.processes
    }

    /// Waits until every node serves; founds the cluster on the way. A node that ends meanwhile is an error.
    pub async fn ready(&mut self) -> Result<()> {
        let mut waiting = Waiting::begin();
        let rebuilt_by = Instant::now() + REBUILT_WITHIN;
        let (mut founded, mut refused) = (self.layout.marker.is_reshaped, 0);
        let (begun, mut completed) = (Instant::now(), false);
        loop {
            for process in &mut self.processes {
                if let Some(status) = process.ended()? {
                    // Somebody may have come first.
                    ports::are_free(std::slice::from_ref(process.plan())).await?;
                    bail!(
                        "node {} could not start ({status}): {}; its log is {}",
                        process.plan().name,
                        process.last_words(),
                        process.log_path().display()
                    );
                }
            }
            if !founded && self.all_answer().await {
                match self.found().await {
                    Ok(()) => founded = true,
                    // A node that sets its data folder aside starts anew, and does not answer just then.
                    Err(_) if refused < FOUND_AGAIN_MAX => refused += 1,
                    Err(error) => return Err(error),
                }
            }
            if founded
                && let Some(rebuilt) = self.all_serve().await
                && (rebuilt.is_empty() || Instant::now() > rebuilt_by)
            {
                rebuilt.iter().for_each(|line| eprintln!("{line}"));
                return Ok(());
            }
            if founded && !completed && begun.elapsed() > COMPLETE_AFTER && self.all_answer().await {
                // The nodes say what is wrong, if it goes on.
                completed = resize::complete(&self.layout).await.is_ok();
                self.follow_marker()?;
            }
            waiting.go_on(&self.processes, founded).await?;
            tokio::time::sleep(LOOK_EVERY).await;
        }
    }

    async fn all_answer(&self) -> bool {
        for process in &self.processes {
            if http::status_of(process.plan().http, "/live").await.is_err() {
                return false;
            }
        }
        true
    }

    /// Once every node serves: a line on each that is not whole yet.
    async fn all_serve(&self) -> Option<Vec<String>> {
        let mut lines = Vec::new();
        for process in &self.processes {
            let plan = process.plan();
            let (status, page) = http::get(plan.http, "/ready").await.ok()?;
            if status != 200 {
                let page: serde_json::Value = serde_json::from_str(&page).ok()?;
                page.get("serves")?.as_bool().filter(|serves| *serves)?;
                let reason = page.get("reason")?.as_str()?;
                lines.push(format!("node {} serves, and is not ready: {reason}", plan.name));
            }
        }
        Some(lines)
    }

    /// Makes the nodes one cluster, if they are not yet.
    async fn found(&self) -> Result<()> {
        let members = self.layout.nodes.iter().map(|node| (node.name.clone(), node.quic.into())).collect();
        init::found(&self.layout.operator_profile(), members, None).await.map(|_| ())
    }

    /// Looks after the processes once: restarts what ended, keeps logs short.
    pub fn look_after(&mut self) -> Result<()> {
        self.follow_marker()?;
        for process in &mut self.processes {
            let name = process.plan().name.clone();
            if let Some(status) = process.ended()? {
                if self.restart {
                    output::note(&format!("node {name} ended ({status}); restarting it"));
                    process.restart_later();
                } else {
                    output::note(&format!("node {name} ended ({status}); it stays down"));
                }
            }
            match process.restart_if_due() {
                Ok(false) => {}
                Ok(true) => {
                    output::note(&format!("node {name} runs again, pid {}", process.pid().unwrap_or(0)));
                }
                // A full disk, for instance: the other nodes go on.
                Err(error) => {
                    output::note(&format!("node {name} can't be started again: {error:#}"));
                    process.restart_later();
                }
            }
            process.rotate_log();
        }
        Ok(())
    }

    /// Ends a node with SIGKILL, and leaves it down. Its name.
    pub async fn kill(&mut self, node: usize) -> Result<String> {
        let process = self.processes.get_mut(node).context("no such node")?;
        process.kill();
        let deadline = Instant::now() + STOP_WITHIN;
        while process.ended()?.is_none() {
            if Instant::now() > deadline {
                bail!("node {} does not end", process.plan().name);
            }
            tokio::time::sleep(LOOK_EVERY / 10).await;
        }
        Ok(process.plan().name.clone())
    }

    /// Starts a node that is down, and waits until it serves.
    pub async fn start_again(&mut self, node: usize) -> Result<()> {
        self.processes.get_mut(node).context("no such node")?.start_again()?;
        self.ready().await
    }

    /// Stops every node, those that don't by force.
    pub async fn stop(mut self) -> Result<()> {
        self.processes.iter_mut().for_each(NodeProcess::terminate);
        let deadline = Instant::now() + STOP_WITHIN;
        while self.processes.iter().any(|process| process.pid().is_some()) {
            for process in &mut self.processes {
                process.ended()?;
            }
            if Instant::now() > deadline {
                self.processes.iter_mut().for_each(NodeProcess::kill);
                bail!("a node did not stop within {} s and was killed", STOP_WITHIN.as_secs());
            }
            tokio::time::sleep(LOOK_EVERY / 4).await;
        }
        Ok(())
    }
}

/// One `dev` at a time in a folder.
fn lock(dir: &Path) -> Result<File> {
    let unusable = || format!("the cluster's folder {} can't be used", dir.display());
    // Not emptied: the file may be somebody else's.
    let file = File::options().create(true).truncate(false).write(true).open(dir.join("lock"));
    let file = file.with_context(unusable)?;
    match rustix::fs::flock(&file, rustix::fs::FlockOperation::NonBlockingLockExclusive) {
        Ok(()) => Ok(file),
        Err(rustix::io::Errno::WOULDBLOCK) => {
            bail!("another `anser dev` runs in {}; stop it, or name another --dir", dir.display())
        }
        Err(error) => Err(error).with_context(unusable),
    }
}

/// Nodes of a `dev` that was killed end by themselves, but not at once. Waits until none has its data folder in use; one
/// that another process keeps is for its node to tell.
async fn orphans_end(dir: &Path) -> Result<()> {
    let deadline = Instant::now() + STOP_WITHIN;
    let mut told = false;
    for entry in std::fs::read_dir(dir)? {
        let directory = entry?.path();
        let Ok(lock) = File::open(directory.join("data/LOCK")) else { continue };
        let free = || rustix::fs::flock(&lock, rustix::fs::FlockOperation::NonBlockingLockShared).is_ok();
        while !free() && Instant::now() < deadline {
            if !std::mem::replace(&mut told, true) {
                output::note(&format!(
                    "{} is in use by a node still; waiting until it ends",
                    directory.display()
                ));
            }
            tokio::time::sleep(LOOK_EVERY).await;
        }
    }
    Ok(())
}

/// Runs the command until it is told to stop.
pub async fn run(args: DevArgs) -> Result<()> {
    if (args.nodes.is_some() || args.dcs.is_some()) && !args.fresh && resize::is_running(&args.dir) {
        return resize::run(&args).await;
    }
    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut terminate = signal(SignalKind::terminate())?;
    let mut cluster = Cluster::start(&args).await?;
    let started = tokio::select! {
        started = cluster.ready() => started.map(|()| true),
        _ = interrupt.recv() => Ok(false),
        _ = terminate.recv() => Ok(false),
    };
    match started {
        Ok(true) => {}
        Ok(false) => return cluster.stop().await,
        Err(error) => {
            // The error that stopped the start is the one to tell.
            let _ = cluster.stop().await;
            return Err(error);
        }
    }
    summary::print(&cluster, args.json)?;
    if let Some(process) = cluster.processes.first() {
        disk_space::tell_shortage(process).await;
    }
    output::line("ready")?;
    let mut look = tokio::time::interval(LOOK_EVERY);
    loop {
        tokio::select! {
            _ = look.tick() => cluster.look_after()?,
            _ = interrupt.recv() => break,
            _ = terminate.recv() => break,
        }
    }
    output::note(&format!("stopping {} nodes", cluster.processes.len()));
    cluster.stop().await
}
