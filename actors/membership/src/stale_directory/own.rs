//! Decides from the other members' reports whether this node's data directory is current or stale.

use crate::context::{Context, Timer, earliest};
use crate::swim::{PeerTable, is_dead};
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use anser_machine::{DirectoryTrust, Fact};
use anser_model::ring::Record;
use anser_model::{DirectoryId, NodeId, RingVersion};
use anser_proto::Tick;
use anser_proto::quorum::gossip::{DirectoryCheck, DirectoryMark, RememberedMark};

/// The longest wait for the members' answers. A member that is unreachable cannot join a quorum either.
pub(super) const CHECK_TIMEOUT_MS: u64 = 3000;
/// The interval between queries to the members that have not answered.
const QUERY_INTERVAL_MS: u64 = 200;

/// The reports of one member.
#[derive(Clone, Copy, Debug, Default)]
struct Witness {
    /// The member's record of this node's directory, once it has answered.
    remembered: Option<RememberedMark>,
    /// The member's trust in its own directory.
    trust: DirectoryCheck,
    /// Whether it has confirmed to this process that this node's directory is current.
    has_confirmed: bool,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct OtherMember {
    pub node: NodeId,
    pub is_dead: bool,
}

#[derive(Debug, Default)]
pub(crate) struct OwnDirectory {
    directory: DirectoryId,
    shards: usize,
    /// The durable log records of each shard; `None` if its log is unreadable.
    records: BTreeMap<u32, Option<u64>>,
    /// The number of replicas that each shard is rebuilding.
    rebuilding: BTreeMap<u32, usize>,
    /// The ring version of the last update.
    ring_version: RingVersion,
    witnesses: BTreeMap<NodeId, Witness>,
    trust: DirectoryCheck,
    /// Whether a report of a newer directory is about another process with this node's key: all members had
    /// confirmed this directory, or the reporting member had. It is then never quarantined.
    was_confirmed: bool,
    /// The end of the wait for answers, once the check has started.
    check_deadline: Option<Tick>,
    query_at: Option<Tick>,
    /// Whether a report that may change the verdict has arrived.
    has_news: bool,
    /// Whether such a report contradicts this directory.
    has_contradiction: bool,
    published: Option<DirectoryTrust>,
}

impl OwnDirectory {
    pub fn new(directory: DirectoryId, shards: u32) -> OwnDirectory {
        OwnDirectory { directory, shards: shards as usize, ..OwnDirectory::default() }
    }

    /// The state of this directory, as reported to peers.
    pub fn mark(&self) -> DirectoryMark {
        let trust = if self.trust == DirectoryCheck::Verified && !self.is_complete() {
            DirectoryCheck::Unconfirmed
        } else {
            self.trust
        };
        DirectoryMark { directory: self.directory, records: self.total_records(), trust }
    }

    /// Whether all shards have reported, and none is rebuilding a replica.
    pub fn is_complete(&self) -> bool {
        self.rebuilding.len() >= self.shards && self.rebuilding.values().all(|replicas| *replicas == 0)
    }

    /// Whether the check has finished without finding the directory stale.
    pub fn is_trusted(&self) -> bool {
        matches!(self.trust, DirectoryCheck::Unconfirmed | DirectoryCheck::Verified)
    }

    pub fn has_answered(&self, node: &NodeId) -> bool {
        self.answer_of(node).is_some()
    }

    /// Records the length of a shard's log; `None` if the log is unreadable.
    pub fn on_log_length(&mut self, shard: u32, records: Option<u64>) {
        let known = self.records.entry(shard).or_default();
        *known = records.max(*known);
    }

    pub fn on_rebuilding(&mut self, shard: u32, replicas: usize) {
        self.rebuilding.insert(shard, replicas);
    }

    pub fn start_check(&mut self, now: Tick) {
        self.check_deadline.get_or_insert(now.plus_ms(CHECK_TIMEOUT_MS));
    }

    /// Records a member's trust in its own directory and, if it has answered a probe, its record of this one.
    pub fn on_report(&mut self, node: NodeId, trust: DirectoryCheck, remembered: Option<RememberedMark>) {
        let contradicts = remembered.is_some_and(|remembered| self.is_contradicted_by(remembered));
        let confirms = remembered.is_some()
            && !contradicts
            && self.is_recovered()
            && self.trust != DirectoryCheck::Stale;
        let witness = self.witnesses.entry(node).or_default();
        let is_relevant = match self.trust {
            DirectoryCheck::Checking | DirectoryCheck::Stale => true,
            DirectoryCheck::Unconfirmed => witness.remembered.is_none() && remembered.is_some(),
            DirectoryCheck::Verified => false,
        };
        self.has_news |= is_relevant || contradicts;
        self.has_contradiction |= contradicts;
        self.was_confirmed |= contradicts && witness.has_confirmed;
        witness.has_confirmed |= confirms;
        witness.trust = trust;
        witness.remembered = remembered.or(witness.remembered);
    }

    /// Publishes the verdict if it has changed, and schedules the next query while the check is running. The
    /// verdict depends on every member, and is left as it is unless `may_evaluate`.
    pub fn update(&mut self, cx: &mut Context, peers: &PeerTable, may_evaluate: bool) {
        let record = cx.record();
        if let Some(record) = record.as_ref().filter(|record| record.ring_version != self.ring_version) {
            self.ring_version = record.ring_version;
            // A member that has never answered may no longer be awaited.
            self.has_news |= self.trust != DirectoryCheck::Verified;
        }
        if may_evaluate && self.needs_evaluation() {
            let others = record.map(|record| self.other_members(&record, cx.me(), peers));
            if let Some(verdict) = self.evaluate(cx.now, others.as_deref()) {
                cx.out.publish(Fact::DirectoryChecked(verdict));
            }
        }
        self.query_at =
            self.is_checking().then(|| self.query_at.unwrap_or(cx.now.plus_ms(QUERY_INTERVAL_MS)));
    }

    /// The members that the verdict depends on. A dead member that has given up all its replicas is not among
    /// them: it may stay listed for days, and no rebuild needs it.
    fn other_members(&self, record: &Record, me: NodeId, peers: &PeerTable) -> Vec<OtherMember> {
        let mut vacated: BTreeSet<NodeId> = record.replaced_members().collect();
        if !vacated.is_empty() {
            let replicas = record.placement.replica_counts();
            vacated.retain(|node| !replicas.contains_key(node));
        }
        let other =
            |node| OtherMember { node, is_dead: peers.get(&node).is_some_and(|peer| is_dead(peer.state)) };
        let has_returned = |other: &OtherMember| !other.is_dead && self.has_answered(&other.node);
        let others =
            record.roster.iter().map(|entry| entry.member.node).filter(|node| *node != me).map(other);
        others.filter(|other| !vacated.contains(&other.node) || has_returned(other)).collect()
    }

    pub fn next_timer(&self) -> Option<Timer> {
        earliest([(self.query_at, "query directory marks"), (self.deadline(), "directory check timeout")])
    }

    /// Returns true if the members that have not answered must be queried again.
    pub fn on_timeout(&mut self, now: Tick) -> bool {
        self.query_at.take_if(|at| *at <= now).is_some()
    }

    /// Whether the evaluation must not be delayed: the directory may be stale, or the check has timed out.
    pub fn is_urgent(&self, now: Tick) -> bool {
        self.has_contradiction || self.deadline().is_some_and(|deadline| deadline <= now)
    }

    pub fn needs_evaluation(&self) -> bool {
        self.has_news || self.trust == DirectoryCheck::Checking
    }

    pub(super) fn is_checking(&self) -> bool {
        self.trust == DirectoryCheck::Checking && self.check_deadline.is_some()
    }

    /// The time at which the check ends without the missing answers.
    pub(super) fn deadline(&self) -> Option<Tick> {
        if self.trust == DirectoryCheck::Checking && self.is_recovered() { self.check_deadline } else { None }
    }

    /// Returns the verdict if it differs from the last one. `others` is `None` without a ring record.
    pub(super) fn evaluate(&mut self, now: Tick, others: Option<&[OtherMember]>) -> Option<DirectoryTrust> {
        self.has_news = false;
        self.has_contradiction = false;
        // A directory that has never been in a ring has acknowledged nothing.
        let verdict = others.map_or(Some(DirectoryTrust::Current), |others| self.verdict(now, others))?;
        let all_answered = others.into_iter().flatten().all(|other| self.has_answered(&other.node));
        self.trust = match verdict {
            DirectoryTrust::Current if all_answered => DirectoryCheck::Verified,
            DirectoryTrust::Current => self.trust.max(DirectoryCheck::Unconfirmed),
            DirectoryTrust::Stale { .. } | DirectoryTrust::Removed => DirectoryCheck::Stale,
        };
        self.was_confirmed |= self.trust == DirectoryCheck::Verified && others.is_some();
        (self.published.replace(verdict) != Some(verdict)).then_some(verdict)
    }

    fn verdict(&self, now: Tick, others: &[OtherMember]) -> Option<DirectoryTrust> {
        let answers = || others.iter().filter_map(|other| self.answer_of(&other.node));
        if self.trust == DirectoryCheck::Stale
            || answers().any(|remembered| self.is_contradicted_by(remembered))
        {
            return Some(DirectoryTrust::Stale {
                replaceable: !self.was_confirmed && self.can_rebuild(others),
            });
        }
        // Dead members are not awaited, provided that some member has answered and gossiped their state.
        let is_answered = (others.is_empty() || answers().next().is_some())
            && others.iter().all(|other| other.is_dead || self.has_answered(&other.node));
        let timed_out = self.check_deadline.is_some_and(|deadline| deadline <= now);
        (self.is_trusted() || self.is_recovered() && (is_answered || timed_out))
            .then_some(DirectoryTrust::Current)
    }

    /// Whether a stale directory may be quarantined and rebuilt, which requires every other member to be
    /// sound.
    ///
    /// A member that is down, unchecked, rebuilding, damaged or stale may hold the only copy of some data, or
    /// need this directory's. If several nodes were restored from different backups, an operator must choose.
    /// Half of the other members is not enough: of three directories restored in turn, each would be
    /// quarantined while the other two are rebuilding.
    fn can_rebuild(&self, others: &[OtherMember]) -> bool {
        let is_sound =
            |node| self.witnesses.get(node).is_some_and(|witness| witness.trust == DirectoryCheck::Verified);
        others.iter().all(|other| !other.is_dead && is_sound(&other.node))
    }

    fn answer_of(&self, node: &NodeId) -> Option<RememberedMark> {
        self.witnesses.get(node)?.remembered
    }

    fn is_contradicted_by(&self, remembered: RememberedMark) -> bool {
        // An unreadable log leaves no count to compare.
        let is_comparable = self.is_recovered() && self.records.values().all(Option::is_some);
        match remembered {
            RememberedMark::Nothing => false,
            RememberedMark::Records(records) => is_comparable && records > self.total_records(),
            RememberedMark::Replaced => true,
        }
    }

    /// Whether every shard has finished reading its log.
    fn is_recovered(&self) -> bool {
        self.records.len() >= self.shards
    }

    fn total_records(&self) -> u64 {
        self.records.values().flatten().fold(0, |total, records| total.saturating_add(*records))
    }
}
