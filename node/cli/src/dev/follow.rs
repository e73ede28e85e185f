//! Applies changes that another `anser dev` makes to `dev.json`: starts added nodes, and stops removed nodes
//! and deletes their files.

use super::DevCluster;
use super::child::NodeProcess;
use super::layout::Layout;
use super::marker::Marker;
use crate::output;
use anyhow::Result;

impl DevCluster {
    /// Starts and stops processes to match `dev.json`.
    pub(super) fn follow_marker(&mut self) -> Result<()> {
        self.remove_stopped_nodes()?;
        let dir = self.layout.dir.clone();
        // If the file is unreadable, try again on the next poll.
        let Ok(Some(marker)) = Marker::read(&dir) else { return Ok(()) };
        if marker == self.layout.marker {
            return Ok(());
        }
        self.layout = Layout::of(dir, marker);
        let plans = &self.layout.nodes;
        let is_wanted = |process: &NodeProcess| plans.iter().any(|plan| plan.name == process.plan().name);
        for mut process in self.processes.extract_if(.., |process| !is_wanted(process)) {
            output::note(&format!("node {} has left the cluster; stopping it", process.plan().name));
            process.terminate();
            self.leaving.push(process);
        }
        for plan in plans {
            if !self.processes.iter().any(|process| process.plan().name == plan.name) {
                output::note(&format!("starting new node {}", plan.name));
                self.processes.push(NodeProcess::start(plan.clone(), Vec::new())?);
            }
        }
        self.processes.sort_by(|a, b| a.plan().name.cmp(&b.plan().name));
        Ok(())
    }

    /// Deletes the files of removed nodes whose processes have exited.
    fn remove_stopped_nodes(&mut self) -> Result<()> {
        let mut at = 0;
        while let Some(process) = self.leaving.get_mut(at) {
            process.ended()?;
            if process.pid().is_some() {
                at += 1;
                continue;
            }
            let process = self.leaving.swap_remove(at);
            if let Err(error) = self.layout.remove_files(&process.plan().name) {
                output::note(&format!("{error:#}"));
            }
        }
        Ok(())
    }
}
