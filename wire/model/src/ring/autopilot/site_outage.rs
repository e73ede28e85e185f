//! The data centres that are down as a whole, and the advice that applies meanwhile.
//!
//! Invariant (I-227): nothing that waits for such a data centre advises the removal of its members. The site
//! usually returns, and may have the only copies of its latest writes.

use super::blocker::Blocker;
use crate::id::NodeId;
use crate::name::{DcName, NodeName};
use crate::ring::names::joined;
use crate::ring::record::Record;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::format;
use alloc::string::{String, ToString};

/// The data centres of which no member is up, while another one runs. Empty if there are none.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SiteOutage {
    /// Their members, each with its data centre.
    members: BTreeMap<NodeName, DcName>,
}

impl Record {
    /// The data centres that are down while only the members selected by `is_up` run.
    pub fn site_outage(&self, is_up: impl Fn(&NodeId) -> bool) -> SiteOutage {
        let up = self.roster.iter().filter(|entry| is_up(&entry.member.node));
        let running: BTreeSet<&DcName> = up.map(|entry| &entry.dc).collect();
        if running.is_empty() {
            return SiteOutage::default();
        }
        let down = self.roster.iter().filter(|entry| !running.contains(&entry.dc));
        SiteOutage { members: down.map(|entry| (entry.name.clone(), entry.dc.clone())).collect() }
    }
}

impl SiteOutage {
    /// The remedy for everything that waits for a data centre.
    pub const REMEDY: &'static str = "leave its nodes in the ring, unless the site is permanently lost; see \
        \"Failover\" in deploy/docs/data-centres.md";

    /// The data centres that are down.
    pub fn dcs(&self) -> BTreeSet<&DcName> {
        self.members.values().collect()
    }

    /// The steps of a failover from `dc`, as one line.
    pub fn advice(dc: &DcName) -> String {
        format!(
            "data centre {dc} is down or cut off; send its users to another site, and use local_quorum where \
             quorum fails (with each request or, while the voting majority is up, with `anser keyspace \
             alter NAME --read local_quorum --write local_quorum`); {}",
            Self::REMEDY
        )
    }

    /// One line on `blocker`, with the remedy that suits this outage.
    pub fn explain(&self, blocker: &Blocker) -> String {
        let (effect, awaited) = match blocker {
            Blocker::ReplicasDown { keyspaces, partitions, down } => {
                let keyspaces = joined(keyspaces, ", ");
                (format!("{partitions} partitions of keyspace {keyspaces} cannot move"), down.as_slice())
            }
            Blocker::HandoffPending { leaving, down } => (
                format!("the removal of {} waits for hinted handoff", joined(leaving, ", ")),
                down.as_slice(),
            ),
            Blocker::HealingHeld(held) => (
                format!("the replicas of {} are not re-replicated", joined(&held.down, ", ")),
                held.down.as_slice(),
            ),
            Blocker::RemovalHeld(held) => {
                let member = &held.member;
                let effect =
                    format!("{member} may have the last copy of writes, and is not removed automatically");
                (effect, core::slice::from_ref(member))
            }
            // Their remedies hold during a failover too.
            Blocker::NoVotingMajority { .. } | Blocker::DiskFull { .. } => return blocker.to_string(),
        };
        match awaited.iter().find_map(|name| self.members.get(name)) {
            Some(dc) => format!("{effect} while data centre {dc} is down; {}", Self::REMEDY),
            None => blocker.to_string(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::key::KeyspaceName;
    use crate::ring::autopilot::guard::{Guard, HeldHealing, HeldRemoval};
    use crate::ring::samples::{entry, genesis};

    /// I-227: nothing that waits for a whole site advises the removal of its members.
    #[test]
    fn removal_is_advised_only_while_the_site_of_the_member_runs() {
        let record = genesis(vec![entry(1, "dc1"), entry(2, "dc2"), entry(3, "dc2"), entry(4, "dc3")], 16);
        let member = entry(2, "dc2");
        let down = || vec![member.name.clone()];
        let blockers = [
            Blocker::ReplicasDown { keyspaces: vec![KeyspaceName::default()], partitions: 2, down: down() },
            Blocker::HandoffPending { leaving: vec![entry(1, "dc1").name], down: down() },
            Blocker::HealingHeld(HeldHealing {
                dc: member.dc.clone(),
                down: down(),
                guard: Guard::HalfDown,
                short_of_space: vec![],
            }),
            Blocker::RemovalHeld(HeldRemoval {
                member: member.name.clone(),
                is_quorum_alone: true,
                partners: vec![],
                lost_directories: 0,
            }),
        ];
        for (dead, is_site_down) in [(&[2_u8][..], false), (&[2, 4], false), (&[2, 3], true)] {
            let outage = record.site_outage(|node| !dead.contains(&node.0[0]));
            for blocker in &blockers {
                let line = outage.explain(blocker);
                assert_eq!(line.contains("dc2 is down; leave its nodes"), is_site_down, "{line}");
                assert_ne!(line.contains("--dead"), is_site_down, "{line}");
                let warns = line.contains("check for data loss") || line.contains("give those writes up");
                assert!(is_site_down || warns, "{line}");
            }
        }
    }
}
