//! A running `dev` follows `dev.json`: nodes that another `dev` put there are started, those that it took away are ended, and their folders go.

use super::Cluster;
use super::child::NodeProcess;
use super::layout::Layout;
use super::marker::Marker;
use crate::output;
use anyhow::Result;

impl Cluster {
    /// Starts and ends what is to be.
    pub(super) fn follow_marker(&mut self) -> Result<()> {
        self.bury()?;
        let dir = self.layout.dir.clone();
        // One that can't be read just now changes nothing.
        let Ok(Some(marker)) = Marker::read(&dir) else { return Ok(()) };
        if marker == self.layout.marker {
            return Ok(());
        }
        self.layout = Layout::of(dir, marker);
        let plans = &self.layout.nodes;
        let is_wanted = |process: &NodeProcess| plans.iter().any(|plan| plan.name == process.plan().name);
        for mut process in self.processes.extract_if(.., |process| !is_wanted(process)) {
            output::note(&format!("node {} is no member any more; stopping it", process.plan().name));
            process.terminate();
            self.leaving.push(process);
        }
        for plan in plans {
            if !self.processes.iter().any(|process| process.plan().name == plan.name) {
                output::note(&format!("node {} is new; starting it", plan.name));
                self.processes.push(NodeProcess::start(plan.clone())?);
            }
        }
        self.processes.sort_by(|a, b| a.plan().name.cmp(&b.plan().name));
        Ok(())
    }

    /// Removes what is left of nodes that ended for good.
    fn bury(&mut self) -> Result<()> {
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
