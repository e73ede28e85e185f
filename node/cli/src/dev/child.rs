//! The child process of one node: starting, restarting and stopping it, and reading its log.

use super::layout::NodePlan;
use super::redis;
use crate::files::replace;
use anser_model::KeyspaceName;
use anser_node::config::GatewayConfig;
use anyhow::{Context, Result};
use std::fs;
use std::io::{Read as _, Seek as _, SeekFrom};
use std::path::PathBuf;
use std::process::{ExitStatus, Stdio};
use std::time::{Duration, Instant};
use tokio::process::{Child, Command};

/// Delay before the first restart. It doubles with each further crash.
const BACKOFF_FIRST_MS: u64 = 200;
/// Maximum delay before a restart.
const BACKOFF_MAX_MS: u64 = 5000;
/// After running for this long, a process counts as stable and its backoff is reset.
const STABLE_AFTER: Duration = Duration::from_secs(10);
/// A larger log is rotated to `log.1`.
const LOG_BYTES_MAX: u64 = 8 << 20;
/// Bytes read from the end of a log. Error messages quote its `LAST_LINES` last lines.
const LOG_TAIL_BYTES: u64 = 16 << 10;
const LAST_LINES: usize = 3;

/// A node's process, which may be running or down.
pub struct NodeProcess {
    plan: NodePlan,
    gateway: Option<GatewayConfig>,
    /// The keyspaces of `--linearizable`. A client may select one before `dev` has created it.
    linearizable: Vec<KeyspaceName>,
    running: Option<(Child, Instant)>,
    /// Restarts since the process was last stable.
    restarts: u32,
    restart_at: Option<Instant>,
}

impl NodeProcess {
    /// Starts the node.
    pub fn start(plan: NodePlan, linearizable: Vec<KeyspaceName>) -> Result<NodeProcess> {
        let gateway = redis::gateway_of(&plan);
        let mut process =
            NodeProcess { plan, gateway, linearizable, running: None, restarts: 0, restart_at: None };
        process.spawn()?;
        Ok(process)
    }

    /// The node's name, directory and addresses.
    pub fn plan(&self) -> &NodePlan {
        &self.plan
    }

    /// The settings of the node's Redis gateway; `None` if it is off, or its port was taken.
    pub fn gateway(&self) -> Option<&GatewayConfig> {
        self.gateway.as_ref()
    }

    /// The process ID, while the node is running.
    pub fn pid(&self) -> Option<u32> {
        self.running.as_ref().and_then(|(child, _)| child.id())
    }

    fn spawn(&mut self) -> Result<()> {
        let log = fs::OpenOptions::new().create(true).append(true).open(self.log_path())?;
        // The node's stdin is an idle pipe. It closes however this process exits, and `--supervised` then
        // stops the node.
        let binary = own_binary().context("cannot find the path of this program")?;
        let mut command = Command::new(&binary);
        for (name, _) in std::env::vars_os().filter(|(name, value)| !self.plan.inherits(name, value)) {
            command.env_remove(name);
        }
        if !self.linearizable.is_empty() {
            let names = Vec::from_iter(self.linearizable.iter().map(KeyspaceName::as_str));
            command.env("ANSER_REDIS_DEVELOPMENT_LINEARIZABLE", names.join(","));
        }
        let child = command
            .arg("node")
            .arg("--config")
            .arg(self.plan.directory.join("node.toml"))
            .arg("--supervised")
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(log)
            .process_group(0)
            .spawn()
            .with_context(|| format!("cannot start {}", binary.display()))?;
        if let Some(pid) = child.id() {
            replace(&self.plan.directory.join("pid"), format!("{pid}\n").as_bytes())?;
        }
        self.running = Some((child, Instant::now()));
        self.restart_at = None;
        Ok(())
    }

    /// Returns the exit status if the process has exited since the last call.
    pub fn ended(&mut self) -> Result<Option<ExitStatus>> {
        let Some((child, since)) = &mut self.running else { return Ok(None) };
        let Some(status) = child.try_wait()? else { return Ok(None) };
        self.restarts = if since.elapsed() > STABLE_AFTER { 0 } else { self.restarts };
        self.running = None;
        Ok(Some(status))
    }

    /// Schedules a restart after the backoff delay.
    pub fn restart_later(&mut self) {
        let delay_ms = anser_model::backoff(BACKOFF_FIRST_MS, BACKOFF_MAX_MS, self.restarts);
        self.restart_at = Some(Instant::now() + Duration::from_millis(delay_ms));
        self.restarts = self.restarts.saturating_add(1);
    }

    /// Restarts the node if its delay has passed, and returns whether it did.
    pub fn restart_if_due(&mut self) -> Result<bool> {
        let due = self.restart_at.is_some_and(|at| at <= Instant::now());
        if due {
            self.spawn()?;
        }
        Ok(due)
    }

    /// Starts the node now if it is down.
    pub fn restart_now(&mut self) -> Result<()> {
        if self.running.is_none() { self.spawn() } else { Ok(()) }
    }

    /// Sends SIGTERM, and cancels any scheduled restart.
    pub fn terminate(&mut self) {
        self.restart_at = None;
        self.signal(rustix::process::Signal::TERM);
    }

    /// Sends SIGKILL.
    pub fn kill(&mut self) {
        self.signal(rustix::process::Signal::KILL);
    }

    fn signal(&self, signal: rustix::process::Signal) {
        let pid = self.pid().and_then(|pid| i32::try_from(pid).ok()).and_then(rustix::process::Pid::from_raw);
        if let Some(pid) = pid {
            // The process may already have exited.
            let _ = rustix::process::kill_process(pid, signal);
        }
    }

    /// The path of the node's log.
    pub fn log_path(&self) -> PathBuf {
        self.plan.directory.join("log")
    }

    /// The reason for the node's exit: its error message, or else its last log lines.
    pub fn exit_reason(&self) -> String {
        let text = self.log_tail();
        let lines: Vec<&str> = text.lines().rev().take(LAST_LINES).collect();
        let why = lines.iter().find_map(|line| line.strip_prefix("anser: "));
        why.map_or_else(|| lines.into_iter().rev().collect::<Vec<_>>().join(" "), str::to_owned)
    }

    /// The message of the last log line, in text or JSON format.
    pub fn last_message(&self) -> Option<String> {
        let text = self.log_tail();
        let line = text.lines().next_back()?;
        if let Ok(line) = serde_json::from_str::<serde_json::Value>(line) {
            return line.pointer("/fields/message")?.as_str().map(str::to_owned);
        }
        // Skip the timestamp, level and module.
        line.split_once(": ").map(|(_, message)| message.to_owned())
    }

    /// The last `LOG_TAIL_BYTES` of the log.
    fn log_tail(&self) -> String {
        let mut end = Vec::new();
        // A missing log counts as empty.
        let _ = fs::File::open(self.log_path()).and_then(|mut log| {
            let length = log.metadata()?.len();
            log.seek(SeekFrom::Start(length.saturating_sub(LOG_TAIL_BYTES)))?;
            log.take(LOG_TAIL_BYTES).read_to_end(&mut end)
        });
        String::from_utf8_lossy(&end).into_owned()
    }

    /// Rotates an oversized log by copying and truncating it. The node writes in append mode, so it continues
    /// at the start of the file.
    pub fn rotate_log(&self) {
        let path = self.log_path();
        if fs::metadata(&path).is_ok_and(|log| log.len() > LOG_BYTES_MAX) {
            // The copy fails on a full disk, where truncating matters all the more.
            let _ = fs::copy(&path, self.plan.directory.join("log.1"));
            let _ = fs::OpenOptions::new().write(true).open(&path).and_then(|log| log.set_len(0));
        }
    }
}

/// The path of this executable, or another way to it if a build has replaced the file.
fn own_binary() -> std::io::Result<PathBuf> {
    let existing = std::env::current_exe().ok().filter(|path| path.exists());
    existing.map_or_else(anser_node::platform::running_program, Ok)
}
