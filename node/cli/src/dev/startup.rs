//! Reports why the nodes of a starting cluster are not ready yet, and gives up if they make no progress.

use super::child::NodeProcess;
use crate::output;
use anser_node::http;
use anyhow::{Result, bail};
use std::time::{Duration, Instant};

/// Interval between progress reports.
const ASK_EVERY: Duration = Duration::from_secs(4);
/// Startup fails if all nodes respond but their status does not change for this long.
const SAME_WITHIN: Duration = Duration::from_secs(60);
/// Overall limit of startup. A node does not respond while it opens a large store.
const READY_WITHIN: Duration = Duration::from_secs(600);

/// The progress of a cluster's startup.
pub(super) struct Waiting {
    begun: Instant,
    asked: Instant,
    changed: Instant,
    said: Vec<String>,
}

impl Waiting {
    pub(super) fn begin() -> Waiting {
        let now = Instant::now();
        Waiting { begun: now, asked: now, changed: now, said: Vec::new() }
    }

    /// Periodically prints the status of nodes that are not ready, and fails on timeout. Before the cluster
    /// is `initialized`, only unresponsive nodes are reported.
    pub(super) async fn go_on(&mut self, processes: &[NodeProcess], founded: bool) -> Result<()> {
        if self.asked.elapsed() < ASK_EVERY {
            return Ok(());
        }
        let (mut said, mut all_answer) = (Vec::new(), true);
        for process in processes {
            let Some((doing, answers)) = doing(process).await else { continue };
            if answers && !founded {
                continue;
            }
            all_answer &= answers;
            said.push(format!("{}: {doing}", process.plan().name));
        }
        let seconds = self.begun.elapsed().as_secs();
        if said != self.said || said.is_empty() || !all_answer {
            self.changed = Instant::now();
        }
        if self.changed.elapsed() > SAME_WITHIN || self.begun.elapsed() > READY_WITHIN {
            bail!("not all nodes are serving after {seconds} s: {}", said.join("; "));
        }
        for line in said.iter().filter(|line| !self.said.contains(line)) {
            output::note(&format!("{line} ({seconds} s)"));
        }
        self.said = said;
        self.asked = Instant::now();
        Ok(())
    }
}

/// The status of a node that is not ready, and whether it responds to HTTP.
async fn doing(process: &NodeProcess) -> Option<(String, bool)> {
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
