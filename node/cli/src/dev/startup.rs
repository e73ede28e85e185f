//! What a start waits for: asked of the nodes, and told while it takes long.

use super::child::NodeProcess;
use crate::output;
use anser_node::http;
use anyhow::{Result, bail};
use std::time::{Duration, Instant};

/// How often it is asked, and told.
const ASK_EVERY: Duration = Duration::from_secs(4);
/// How long nodes that answer may say the same and not serve.
const SAME_WITHIN: Duration = Duration::from_secs(60);
/// How long the whole start may take. A store with much to read is silent meanwhile.
const READY_WITHIN: Duration = Duration::from_secs(600);

/// A start that is under way.
pub(super) struct Waiting {
    begun: Instant,
    asked: Instant,
    changed: Instant,
    said: Vec<String>,
}

impl Waiting {
    /// Begins now.
    pub(super) fn begin() -> Waiting {
        let now = Instant::now();
        Waiting { begun: now, asked: now, changed: now, said: Vec::new() }
    }

    /// Tells now and then what the nodes do; of those that are no cluster yet, only the silent ones are waited for. An error is
    /// that it takes too long.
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
            bail!("not every node serves after {seconds} s: {}", said.join("; "));
        }
        for line in said.iter().filter(|line| !self.said.contains(line)) {
            output::note(&format!("{line} ({seconds} s)"));
        }
        self.said = said;
        self.asked = Instant::now();
        Ok(())
    }
}

/// What a node does that does not serve, and whether it answers at all.
async fn doing(process: &NodeProcess) -> Option<(String, bool)> {
    match http::get(process.plan().http, "/ready").await {
        Ok((200, _)) => None,
        Ok((_, page)) => {
            let page: serde_json::Value = serde_json::from_str(&page).unwrap_or_default();
            let reason = page.get("reason").and_then(serde_json::Value::as_str);
            Some((reason.unwrap_or("it does not serve yet").to_owned(), true))
        }
        Err(_) => Some((process.last_message().unwrap_or_else(|| "it starts".to_owned()), false)),
    }
}
