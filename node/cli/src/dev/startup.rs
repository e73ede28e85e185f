//! Reports why the nodes of a starting cluster are not ready yet, and gives up if they make no progress.

use super::child::NodeProcess;
use crate::output;
use anser_node::http;
use anyhow::{Result, bail};
use std::time::{Duration, Instant};

/// Interval between progress reports.
const REPORT_INTERVAL: Duration = Duration::from_secs(4);
/// Startup fails if all nodes respond but their status does not change for this long.
const STALL_TIMEOUT: Duration = Duration::from_secs(60);
/// Overall limit of startup. A node does not respond while it opens a large store.
const READY_TIMEOUT: Duration = Duration::from_secs(600);

/// The progress of a cluster's startup.
pub(super) struct StartupProgress {
    started: Instant,
    reported: Instant,
    changed: Instant,
    statuses: Vec<String>,
}

impl StartupProgress {
    pub(super) fn start() -> StartupProgress {
        let now = Instant::now();
        StartupProgress { started: now, reported: now, changed: now, statuses: Vec::new() }
    }

    /// Periodically prints the status of nodes that are not ready, and fails on timeout. Before the cluster
    /// is `initialized`, only unresponsive nodes are reported.
    pub(super) async fn report(&mut self, processes: &[NodeProcess], initialized: bool) -> Result<()> {
        if self.reported.elapsed() < REPORT_INTERVAL {
            return Ok(());
        }
        let mut statuses = Vec::new();
        let mut all_answer = true;
        for process in processes {
            let Some((status, answers)) = status(process).await else { continue };
            if answers && !initialized {
                continue;
            }
            all_answer &= answers;
            statuses.push(format!("{}: {status}", process.plan().name));
        }
        let seconds = self.started.elapsed().as_secs();
        if statuses != self.statuses || statuses.is_empty() || !all_answer {
            self.changed = Instant::now();
        }
        if self.changed.elapsed() > STALL_TIMEOUT || self.started.elapsed() > READY_TIMEOUT {
            bail!("not all nodes are serving after {seconds} s: {}", statuses.join("; "));
        }
        for line in statuses.iter().filter(|line| !self.statuses.contains(line)) {
            output::note(&format!("{line} ({seconds} s)"));
        }
        self.statuses = statuses;
        self.reported = Instant::now();
        Ok(())
    }
}

/// The status of a node that is not ready, and whether it responds to HTTP.
async fn status(process: &NodeProcess) -> Option<(String, bool)> {
    match http::get(process.plan().http, "/ready").await {
        Ok((200, _)) => None,
        Ok((_, page)) => {
            let page: serde_json::Value = serde_json::from_str(&page).unwrap_or_default();
            let reason = page.get("reason").and_then(serde_json::Value::as_str);
            Some((reason.unwrap_or("not serving yet").to_owned(), true))
        }
        Err(_) => Some((process.last_message().unwrap_or_else(|| "starting".to_owned()), false)),
    }
}
