//! Decides when new nodes join without the ones that do not answer.
//!
//! Nodes that start together should join in one ring change, so that data moves only once. But a node that
//! never starts, such as a pod that cannot be scheduled, must not keep the others out.

use anser_model::ring::{DcName, NodeName};
use std::time::{Duration, Instant};

/// How long the answering nodes wait for a further one. A cluster's DNS may cache a missing name that long.
const PATIENCE: Duration = Duration::from_secs(30);

/// The new nodes that wait for silent ones.
#[derive(Default)]
pub(super) struct Stragglers {
    waiting: Vec<NodeName>,
    /// When `waiting` last changed.
    since: Option<Instant>,
}

impl Stragglers {
    /// Records each new node, with its data centre if it has answered.
    ///
    /// The first nodes of a data centre receive all of its replicas, which may not fit on a few of them. They
    /// therefore wait until they outnumber the silent nodes.
    pub fn observe(
        &mut self,
        nodes: Vec<(&NodeName, Option<&DcName>)>,
        has_members: impl Fn(&DcName) -> bool,
        now: Instant,
    ) {
        let count = |dc: Option<&DcName>| nodes.iter().filter(|(_, found)| *found == dc).count();
        let may_join = |dc: &DcName| has_members(dc) || count(Some(dc)) > count(None);
        let answering = nodes.iter().filter(|(_, dc)| dc.is_some_and(may_join));
        let waiting: Vec<NodeName> = answering.map(|(name, _)| (*name).clone()).collect();
        if waiting != self.waiting {
            *self = Stragglers { waiting, since: Some(now) };
        }
    }

    /// The nodes that should join now. If they fail to, their wait starts again.
    pub fn take_overdue(&mut self, now: Instant) -> Vec<NodeName> {
        let is_overdue = self.since.is_some_and(|since| now.duration_since(since) >= PATIENCE);
        if is_overdue { std::mem::take(self).waiting } else { Vec::new() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Node N is in the data centre whose name is letter N of `dcs`, or silent if that is `-`. Only the data
    /// centre `a` has members. Returns the nodes that join.
    fn step(stragglers: &mut Stragglers, dcs: &str, now: Instant) -> String {
        let names: Vec<_> = (0..dcs.len()).map(|index| NodeName::new(format!("n{index}")).unwrap()).collect();
        let dcs: Vec<_> =
            dcs.chars().map(|dc| (dc != '-').then(|| DcName::new(dc.to_string()).unwrap())).collect();
        let nodes = names.iter().zip(dcs.iter().map(Option::as_ref)).collect();
        stragglers.observe(nodes, |dc| dc.as_str() == "a", now);
        stragglers.take_overdue(now).iter().map(NodeName::as_str).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn silent_node_does_not_keep_the_others_out() {
        let start = Instant::now();
        for (dcs, expected) in
            [("a-", "n0"), ("-a--", "n1"), ("--", ""), ("bb-", "n0 n1"), ("b-", ""), ("ab--", "n0")]
        {
            let mut stragglers = Stragglers::default();
            assert_eq!(step(&mut stragglers, dcs, start), "", "{dcs}");
            assert_eq!(step(&mut stragglers, dcs, start + PATIENCE), expected, "{dcs}");
        }
    }

    #[test]
    fn wait_starts_again_with_each_further_node_and_after_each_attempt() {
        let start = Instant::now();
        let mut stragglers = Stragglers::default();
        for (periods, dcs, expected) in
            [(0, "---", ""), (5, "a--", ""), (6, "aa-", ""), (7, "aa-", "n0 n1"), (7, "aa-", "")]
        {
            assert_eq!(step(&mut stragglers, dcs, start + PATIENCE * periods), expected, "{periods}");
        }
    }
}
