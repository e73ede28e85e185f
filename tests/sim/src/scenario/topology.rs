//! Scenario commands that change and inspect the ring.

use super::Scenario;
use crate::operator::{self, TIMEOUT_MS};
use anser_model::ring::{Change, DcName, MemberChange, Properties, Replicas, RosterEntry};
use anser_model::{KeyspaceName, PartitionId};
use std::collections::BTreeMap;

impl Scenario {
    pub(super) fn change_members(&mut self, at: usize, named: &[&str]) -> Result<(), String> {
        if let [word] = named
            && let Some(names) = word.strip_prefix("without=")
        {
            let without = names.split(',').map(|name| self.node(name)).collect::<Result<Vec<_>, _>>()?;
            operator::request_recovery(&mut self.world.cluster, at, &without);
            return Ok(());
        }
        if let [word] = named
            && let Some(name) = word.strip_prefix("join=")
        {
            let joiner = self.node(name)?;
            let cluster = &mut self.world.cluster;
            let RosterEntry { member, dc, zone, weight, .. } = cluster.nodes[joiner].entry.clone();
            operator::introduce(cluster, joiner);
            let join = MemberChange::Join { member, dc, zone, weight };
            operator::request_member_changes(cluster, at, vec![(joiner, join)]);
            return Ok(());
        }
        let change = |word: &&str| match word.split_once('=') {
            Some(("drain", name)) => Ok((self.node(name)?, MemberChange::Drain)),
            Some(("keep", name)) => Ok((self.node(name)?, MemberChange::Keep)),
            Some(("remove", name)) => Ok((self.node(name)?, MemberChange::Remove)),
            Some(("remove-dead", name)) => Ok((self.node(name)?, MemberChange::RemoveDead)),
            _ => Err(format!("unknown argument {word}")),
        };
        let changes = named.iter().map(change).collect::<Result<Vec<_>, String>>()?;
        operator::request_member_changes(&mut self.world.cluster, at, changes);
        Ok(())
    }

    /// Asks node `at` for a keyspace; `named` holds its replication factors, such as `dc1=2`.
    pub(super) fn create_keyspace(&mut self, at: usize, name: &str, named: &[&str]) -> Result<(), String> {
        let factor = |word: &&str| {
            let (dc, count) = word.split_once('=')?;
            Some((DcName::new(dc).ok()?, count.parse().ok()?))
        };
        let factors = named.iter().map(factor).collect::<Option<_>>().ok_or("write replicas as dc1=2")?;
        let name = KeyspaceName::new(name).map_err(|error| error.to_string())?;
        let properties = Properties { replicas: Some(Replicas::Table(factors)), ..Properties::default() };
        operator::request_change(
            &mut self.world.cluster,
            at,
            TIMEOUT_MS.1,
            Change::CreateKeyspace { name, properties },
        );
        Ok(())
    }

    /// Prints the number of replicas per node for each named keyspace, and the state of rebalancing.
    pub(super) fn print_ring(&mut self, keyspaces: &[&str]) {
        let record = &self.world.cluster.oracle.newest;
        for name in keyspaces {
            let Some(keyspace) = record.keyspaces.iter().find(|keyspace| keyspace.name.as_str() == *name)
            else {
                self.lines.push(format!("{name}: no such keyspace"));
                continue;
            };
            let mut counts: BTreeMap<String, usize> = BTreeMap::new();
            for partition in (0..record.partitions).map(PartitionId) {
                for member in record.placement.replicas(&keyspace.replicas, partition) {
                    *counts.entry(self.names.id(&member.node)).or_default() += 1;
                }
            }
            let counts: Vec<String> = counts.iter().map(|(node, count)| format!("{node}={count}")).collect();
            self.lines.push(format!("{name}: {}", counts.join(" ")));
        }
        self.lines.push(format!("{} moves left, {} in flight", record.moves_left(), record.moves.len()));
    }
}
