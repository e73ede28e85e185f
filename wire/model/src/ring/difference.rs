//! Derives the events of a ring record from its difference to the record before it.
//!
//! Invariant (I-228): every change of members, voters, keyspaces, rights, policies or maintenance has an
//! event, whichever code has made it. Deliberately absent: secrets, and routine steps such as single moves.

#[cfg(test)]
mod tests;

use super::access::{Permission, Rights};
use super::catalogue::{Conflicts, Keyspace, Replicas};
use super::events::{ClusterEvent, EventKind, Requester, discard_oldest, is_printable};
use super::names::joined;
use super::options::KeyspaceOptions;
use super::record::Record;
use super::roster::{MemberState, RosterEntry};
use crate::id::NodeId;
use crate::name::CertificateName;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;

/// A longer description is cut, so that one record with hundreds of new members displaces few events.
const DESCRIPTION_BYTES_MAX: usize = 512;

impl Record {
    /// Appends the [events since](Record::events_since) the preceding record.
    pub fn add_events(&mut self, before: &Record, at_ms: u64, requester: Option<&Requester>) {
        let events = self.events_since(before, at_ms, requester);
        self.events.extend(events);
        discard_oldest(&mut self.events);
    }

    /// The event of this genesis record, whose own format cannot hold it.
    pub fn genesis_event(&self, at_ms: u64, requester: Requester) -> ClusterEvent {
        let members = self.roster.len();
        ClusterEvent {
            ring_version: self.ring_version,
            at_ms,
            requester: Some(requester),
            kind: EventKind::Initialization,
            description: format!("initialized the cluster members={members} partitions={}", self.partitions),
        }
    }

    /// The changes since `before`, as one event for each kind.
    pub fn events_since(
        &self,
        before: &Record,
        at_ms: u64,
        requester: Option<&Requester>,
    ) -> Vec<ClusterEvent> {
        let mut difference = Difference { before, after: self, clauses: BTreeMap::new() };
        difference.compare();
        let event = |(kind, clauses): (EventKind, Vec<String>)| ClusterEvent {
            ring_version: self.ring_version,
            at_ms,
            requester: if kind.is_always_automatic() { None } else { requester.cloned() },
            kind,
            description: summarize(&clauses),
        };
        difference.clauses.into_iter().map(event).collect()
    }
}

/// The comparison of two records.
struct Difference<'a> {
    before: &'a Record,
    after: &'a Record,
    clauses: BTreeMap<EventKind, Vec<String>>,
}

impl Difference<'_> {
    fn note(&mut self, kind: EventKind, clause: impl Into<String>) {
        self.clauses.entry(kind).or_default().push(clause.into());
    }

    fn compare(&mut self) {
        let Difference { before, after, .. } = *self;
        self.compare_keyspaces();
        self.compare_access();
        self.compare_join_policies();
        self.compare_maintenance();
        self.compare_rosters();
        self.compare_voters();
        if after.ring_version >= before.ring_version.next_reign() {
            self.note(EventKind::Recovery, "restored the voting majority");
        }
        if before.target.is_some() && after.target.is_none() {
            self.note(EventKind::Rebalancing, "finished rebalancing");
        }
        // A request is on record even if no comparison above knows its effect.
        if after.changes != before.changes && self.clauses.keys().all(|kind| kind.is_always_automatic()) {
            self.note(EventKind::Other, "changed the ring record");
        }
    }

    fn compare_keyspaces(&mut self) {
        let Difference { before, after, .. } = *self;
        let mut old: BTreeMap<_, _> =
            before.keyspaces.iter().map(|keyspace| (keyspace.id, keyspace)).collect();
        for keyspace in &after.keyspaces {
            let name = &keyspace.name;
            let retention_ms = after.feed_retention_ms(keyspace.id);
            if retention_ms != before.feed_retention_ms(keyspace.id) {
                let feed = retention_ms.map_or_else(|| "off".to_string(), duration);
                self.note(EventKind::Keyspace, format!("altered keyspace {name} feed={feed}"));
            }
            let options = changed_options(&before.options_of(keyspace.id), &after.options_of(keyspace.id));
            if !options.is_empty() {
                self.note(EventKind::Keyspace, format!("altered keyspace {name}{options}"));
            }
            match old.remove(&keyspace.id) {
                Some(known) if known == keyspace => {}
                Some(known) => {
                    // The end of a replication change only renames the keyspace's placement table.
                    let properties = changed_properties(known, keyspace);
                    if !properties.is_empty() {
                        self.note(EventKind::Keyspace, format!("altered keyspace {name}{properties}"));
                    }
                }
                None => {
                    let grouping = if after.is_grouped(keyspace.id) { "grouped " } else { "" };
                    let mode = if after.is_linearizable(keyspace.id) { "linearizable " } else { "" };
                    let properties = changed_properties(&Keyspace::first(), keyspace);
                    self.note(
                        EventKind::Keyspace,
                        format!("created {grouping}{mode}keyspace {name}{properties}"),
                    );
                }
            }
        }
        for dropped in old.into_values() {
            self.note(EventKind::Keyspace, format!("dropped keyspace {}", dropped.name));
        }
    }

    fn compare_access(&mut self) {
        let Difference { before, after, .. } = *self;
        for (name, rights) in after.access.iter() {
            let old = before.access.rights(name.as_str());
            match rights {
                _ if old == Some(rights) => {}
                Rights::Revoked => self.note(EventKind::Access, format!("revoked {name}")),
                Rights::Granted(_) => self.compare_grants(name, old, rights),
            }
        }
        for (name, _) in before.access.iter() {
            if after.access.rights(name.as_str()).is_none() {
                self.note(EventKind::Access, format!("reset {name} to full access"));
            }
        }
    }

    fn compare_grants(&mut self, name: &CertificateName, old: Option<&Rights>, new: &Rights) {
        if !matches!(old, Some(Rights::Granted(_))) {
            self.note(EventKind::Access, format!("restricted {name} to its grants"));
        }
        let mut old: BTreeMap<_, Permission> = old.into_iter().flat_map(Rights::grants).collect();
        for (keyspace, permission) in new.grants() {
            if old.remove(keyspace) != Some(permission) {
                self.note(
                    EventKind::Access,
                    format!("granted {name} {} access to {keyspace}", permission.name()),
                );
            }
        }
        for keyspace in old.into_keys() {
            self.note(EventKind::Access, format!("withdrew the access of {name} to {keyspace}"));
        }
    }

    fn compare_join_policies(&mut self) {
        let Difference { before, after, .. } = *self;
        for (dc, policy) in &after.join_policies {
            if before.join_policies.get(dc) != Some(policy) {
                let clause = format!("let {} join {dc}, up to {} members", policy.names, policy.max_nodes);
                self.note(EventKind::JoinPolicy, clause);
            }
        }
        for dc in before.join_policies.keys().filter(|dc| !after.join_policies.contains_key(*dc)) {
            self.note(EventKind::JoinPolicy, format!("ended auto-join in {dc}"));
        }
    }

    fn compare_maintenance(&mut self) {
        match (self.before.maintenance, self.after.maintenance) {
            (None, None) => {}
            // The window is the same, and has at most been counted down.
            (Some(old), Some(new)) if old.since == new.since => {}
            (_, Some(new)) => {
                self.note(
                    EventKind::Maintenance,
                    format!("started maintenance for {}", duration(new.left_ms)),
                );
            }
            (Some(_), None) => self.note(EventKind::Maintenance, "ended maintenance"),
        }
    }

    fn compare_rosters(&mut self) {
        let Difference { before, after, .. } = *self;
        for entry in &after.roster {
            match before.entry(&entry.member.node) {
                Some(old) => self.compare_entries(old, entry),
                None => self.note(EventKind::Join, format!("added {} to {}", entry.name, entry.dc)),
            }
        }
        for node in after.removed.iter().filter(|node| !before.has_removed(node)) {
            match before.entry(node) {
                // A leaving member is excluded only if it has fallen silent.
                Some(old) if old.state == MemberState::Leaving && !before.is_excluded(node) => {
                    self.note(EventKind::Departure, format!("removed {}", old.name));
                }
                Some(old) => self.note(EventKind::Removal, format!("removed {} as dead", old.name)),
                None => self.note(EventKind::Withdrawal, format!("barred the node with ID {}", node.short())),
            }
        }
    }

    fn compare_entries(&mut self, old: &RosterEntry, new: &RosterEntry) {
        let name = &new.name;
        if old.member != new.member {
            self.note(EventKind::Directory, format!("registered the new data directory of {name}"));
        }
        if old.weight != new.weight {
            self.note(EventKind::Member, format!("set the weight of {name} to {}", new.weight.get()));
        }
        match new.state {
            state if state == old.state => {}
            MemberState::Serving if old.state == MemberState::Replaced => {
                self.note(EventKind::Return, format!("reinstated {name}"));
            }
            MemberState::Serving => self.note(EventKind::Member, format!("returned {name} to service")),
            MemberState::Drained => self.note(EventKind::Member, format!("began to drain {name}")),
            MemberState::Leaving => self.note(EventKind::Member, format!("began to decommission {name}")),
            MemberState::Replaced => self.note(EventKind::Replacement, format!("replaced {name}")),
        }
    }

    fn compare_voters(&mut self) {
        let old: BTreeSet<NodeId> = self.before.voters.iter().map(|voter| voter.node).collect();
        let new: BTreeSet<NodeId> = self.after.voters.iter().map(|voter| voter.node).collect();
        let gained = self.after.member_names(|node| new.contains(node) && !old.contains(node));
        if !gained.is_empty() {
            self.note(EventKind::Voters, format!("gave a vote to {}", joined(&gained, ", ")));
        }
        let lost = self.before.member_names(|node| old.contains(node) && !new.contains(node));
        if !lost.is_empty() {
            self.note(EventKind::Voters, format!("took the vote of {}", joined(&lost, ", ")));
        }
    }
}

/// The properties in which `new` differs from `old`, each after a space.
fn changed_properties(old: &Keyspace, new: &Keyspace) -> String {
    let pairs = properties(old).into_iter().zip(properties(new));
    pairs.filter(|(old, new)| old != new).map(|(_, new)| new).collect()
}

/// The options in which `new` differs from `old`, each after a space.
fn changed_options(old: &KeyspaceOptions, new: &KeyspaceOptions) -> String {
    let mut text = String::new();
    for (_, option) in old.with_defaults().zip(new.with_defaults()).filter(|(old, new)| old != new) {
        text.extend([" ", option.name(), "=", option.value().as_str()]);
    }
    text
}

fn properties(keyspace: &Keyspace) -> [String; 9] {
    // The pattern is complete, so that a new property cannot be forgotten.
    let Keyspace {
        id: _,
        name: _,
        since: _,
        replicas,
        read,
        write,
        quorum,
        conflicts,
        durability,
        blind,
        ttl_ms,
        compression,
    } = keyspace;
    let replicas = match replicas.setting() {
        Replicas::PerDc(count) => count.to_string(),
        Replicas::Table(counts) => {
            counts.iter().map(|(dc, count)| format!("{dc}:{count}")).collect::<Vec<_>>().join(",")
        }
    };
    let conflicts = match conflicts {
        Conflicts::Siblings => "siblings",
        Conflicts::LastWriteWins => "last_write_wins",
    };
    [
        format!(" replicas={replicas}"),
        format!(" read={read}"),
        format!(" write={write}"),
        format!(" quorum={quorum:?}"),
        format!(" conflicts={conflicts}"),
        format!(" durability={durability:?}"),
        format!(" blind={blind:?}"),
        format!(" ttl={}", ttl_ms.map_or_else(|| "off".to_string(), duration)),
        format!(" compression={compression:?}"),
    ]
    .map(|property| property.to_ascii_lowercase())
}

/// A duration in the largest unit that states it exactly.
fn duration(ms: u64) -> String {
    const UNITS: [(u64, &str); 4] = [(86_400_000, "d"), (3_600_000, "h"), (60_000, "m"), (1000, "s")];
    let (size, unit) = UNITS.into_iter().find(|(size, _)| ms.is_multiple_of(*size)).unwrap_or((1, "ms"));
    format!("{}{unit}", ms / size)
}

/// Joins the clauses into one printable line of bounded length.
fn summarize(clauses: &[String]) -> String {
    let mut line = clauses.join("; ");
    line.retain(is_printable);
    if line.len() <= DESCRIPTION_BYTES_MAX {
        return line;
    }
    line.truncate(DESCRIPTION_BYTES_MAX);
    format!("{line}... ({} in all)", clauses.len())
}
