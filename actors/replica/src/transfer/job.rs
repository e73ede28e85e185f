//! The progress of one job: the sources it has read, and its backoff from those that failed.
//!
//! Invariant: progress counts only within one epoch. It is not persisted: after a restart the job starts
//! over, although the merged data stays.

mod by_key;
mod wait;

use super::full_read::FullRead;
use super::session::{Failure, Outcome, Scope, Session};
use super::sources::{GRACE_MS, Sources};
use crate::shard::AcceptedKeys;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use anser_model::merkle::TreeId;
use anser_model::{NodeId, PartitionId, RingVersion, backoff};
use anser_proto::replicate::{KeySet, KeySpan, PageKey};
use anser_proto::{Refusal, Tick};
use by_key::PartialSources;

/// Backoff from a source after a failed session.
const RETRY_MS: u64 = 50;
const RETRY_MS_MAX: u64 = 2_000;
/// Page timeout of a full read. It doubles with each timeout, since a large value on a slow link needs
/// longer.
const PAGE_TIMEOUT_MS: u64 = 3_000;
const PAGE_TIMEOUT_MS_MAX: u64 = 48_000;
/// Maximum duration of a Merkle diff. The next one skips what it has merged.
const DIFF_SESSION_MS: u64 = 60_000;
/// How long a local source may refuse before remote ones are tried. It often refuses briefly, because it
/// adopts a new ring version later than this node.
const LOCAL_PATIENCE_MS: u64 = 3_000;
/// A source is reported once it has failed for this long, which is longer than a restart takes.
const STALLED_MS: u64 = 10_000;

/// A job's history with one source.
#[derive(Debug, Default)]
struct SourceState {
    /// Failed sessions since the last progress.
    failures: u32,
    retry_at: Tick,
    /// Since when the source itself has caused the failures.
    failing_since: Option<Tick>,
    /// The last of those failures, other than a refusal under load.
    last_failure: Option<Failure>,
    timeouts: u32,
    /// Where a full read resumes.
    cursor: Option<PageKey>,
}

/// A job's next step.
#[derive(Debug)]
pub(super) enum Choice {
    Read(NodeId, Scope),
    /// Every candidate is in backoff until this time.
    Wait(Tick),
    Complete,
}

/// Brings one local replica up to date from enough sources, one session at a time.
#[derive(Debug)]
pub(super) struct TransferJob {
    pub epoch: RingVersion,
    /// The start of the grace period.
    pub grace_started_at: Tick,
    /// When the job can next start a session. `None` for a completed move.
    pub ready_at: Option<Tick>,
    pub is_running: bool,
    has_had_turn: bool,
    /// Whether the job has stopped waiting for its [optional source](Sources::optional_source).
    skips_optional_source: bool,
    /// Fallback nodes that may store hints for a lost replica and have not been read. They are read first,
    /// and only if they answer. After an accepted loss, that also holds for the replicas that are not intact.
    /// `None` until a rebuild starts.
    pub fallbacks: Option<BTreeSet<NodeId>>,
    /// After an operator has accepted a loss, the replicas that were intact then.
    pub intact: Option<BTreeSet<NodeId>>,
    /// The sources that have reported the loss of their whole replica.
    pub rebuilding: BTreeSet<NodeId>,
    /// The keys that a hole misses, if the sources count for each separately.
    pub missing: Option<KeySet>,
    /// For such a hole, this takes the place of `intact`.
    pub accepted: Option<AcceptedKeys>,
    partial: PartialSources,
    read: BTreeSet<(NodeId, Scope)>,
    /// The scopes that were read apart from the holes of their source.
    read_around_holes: BTreeSet<(NodeId, Scope)>,
    /// The sources of a rebuild that have reported themselves lost.
    lost: BTreeSet<NodeId>,
    history: BTreeMap<NodeId, SourceState>,
}

impl TransferJob {
    pub fn new(epoch: RingVersion, grace_started_at: Tick, ready_at: Tick) -> TransferJob {
        let (read, lost, history, skips_optional_source) = Default::default();
        let ready_at = Some(ready_at);
        let is_running = false;
        let has_had_turn = false;
        TransferJob {
            epoch,
            grace_started_at,
            ready_at,
            is_running,
            has_had_turn,
            skips_optional_source,
            fallbacks: None,
            intact: None,
            rebuilding: BTreeSet::new(),
            missing: None,
            accepted: None,
            partial: PartialSources::default(),
            read,
            read_around_holes: BTreeSet::new(),
            lost,
            history,
        }
    }

    /// The same job without its progress. The grace period and an accepted loss still apply.
    pub fn restarted(&self, epoch: RingVersion, now: Tick) -> TransferJob {
        TransferJob {
            intact: self.intact.clone(),
            accepted: self.accepted.clone(),
            ..TransferJob::new(epoch, self.grace_started_at, now)
        }
    }

    /// Restarts the grace period when the job first gets a slot. Time in the queue says nothing about its
    /// preferred source.
    pub fn on_turn(&mut self, now: Tick) {
        if !core::mem::replace(&mut self.has_had_turn, true) {
            self.grace_started_at = now;
        }
    }

    /// The next scope to read from a source. Those with holes come last, so that they do not block the
    /// others.
    fn unread_scope(&self, sources: &Sources, node: NodeId) -> Option<Scope> {
        let unread =
            sources.scopes_of(&node).iter().copied().filter(|scope| !self.read.contains(&(node, *scope)));
        unread.min_by_key(|scope| self.read_around_holes.contains(&(node, *scope)))
    }

    /// Whether some source has been read in full, but not this one.
    pub fn has_fully_read_another(&self, source: NodeId) -> bool {
        let fully_read = || self.read.iter().filter(|(_, scope)| matches!(scope, Scope::Partition(_)));
        fully_read().next().is_some() && fully_read().all(|(node, _)| *node != source)
    }

    /// Whether a full read of a source has met a hole.
    pub fn has_met_hole(&self, source: NodeId, partition: PartitionId) -> bool {
        self.read_around_holes.contains(&(source, Scope::Partition(partition)))
    }

    /// Counts a source of a rebuild as lost once nothing but its holes remains to be read.
    pub fn note_sources_with_holes(&mut self, sources: &Sources) {
        // Scopes with holes come last. If one of them is next, the source has no other unread scope.
        let has_only_holes_left =
            |(node, scope): &&(NodeId, Scope)| self.unread_scope(sources, *node) == Some(*scope);
        let nodes: Vec<NodeId> =
            self.read_around_holes.iter().filter(has_only_holes_left).map(|(node, _)| *node).collect();
        nodes.into_iter().for_each(|node| self.on_source_lost(node));
    }

    pub fn has_read_enough(&self, sources: &Sources, is_grace_over: bool) -> bool {
        let is_read = |node: &NodeId| self.unread_scope(sources, *node).is_none();
        sources.are_covered(is_read, &self.lost, is_grace_over)
            && (self.skips_optional_source || sources.optional_source().as_ref().is_none_or(is_read))
    }

    fn is_grace_over(&self, now: Tick) -> bool {
        now.since_us(self.grace_started_at) >= GRACE_MS * 1000
    }

    /// Stops waiting for an optional source that is dead, or after the grace period. Returns whether this
    /// call did so.
    pub fn skip_optional_source(&mut self, now: Tick, sources: &Sources, dead: &BTreeSet<NodeId>) -> bool {
        let is_due = |source| dead.contains(&source) || self.is_grace_over(now);
        sources.optional_source().is_some_and(is_due)
            && !core::mem::replace(&mut self.skips_optional_source, true)
    }

    /// Chooses the candidate with the fewest failures that is not in backoff. Remote candidates wait for
    /// local ones, after which they have few keys left to send.
    pub fn choose(&self, now: Tick, sources: &Sources, dead: &BTreeSet<NodeId>) -> Choice {
        let is_grace_over = self.is_grace_over(now);
        // Fallback nodes come first. A hint that was already handed to the lost replica may be on no other
        // replica yet.
        let fallback = self.fallbacks.iter().flatten().next();
        let mut candidates = match fallback {
            Some(fallback) => [*fallback].into(),
            None if self.missing.as_ref().is_some_and(KeySet::is_empty) => return Choice::Complete,
            None if self.has_read_enough(sources, is_grace_over) => return Choice::Complete,
            None => {
                sources.candidates(|node| self.unread_scope(sources, *node).is_none(), dead, is_grace_over)
            }
        };
        // While a local source may still answer, waiting for it is cheaper than a read over the WAN.
        if candidates
            .iter()
            .any(|node| sources.is_local(node) && !dead.contains(node) && self.may_recover(now, node))
        {
            candidates.retain(|node| sources.is_local(node));
        }
        // A fallback is read in full even if it is also a remote replica of some keyspace.
        let scope = |node| {
            fallback.map_or_else(|| self.unread_scope(sources, node), |_| Some(sources.partition_scope()))
        };
        // All sources outside their backoff tie at `now`. The number of failures then decides, so that silent
        // sources cannot starve the others. Among equals, the order of the candidates decides.
        let rank = |node: &NodeId| {
            self.history.get(node).map_or((now, 0), |past| (past.retry_at.max(now), past.failures))
        };
        let best = candidates.into_iter().min_by_key(rank);
        match best.and_then(|node| Some((node, scope(node)?, rank(&node).0))) {
            Some((_, _, retry_at)) if retry_at > now => Choice::Wait(retry_at),
            Some((node, scope, _)) => Choice::Read(node, scope),
            // Every source is read, and they do not suffice. A new ring or an accepted loss may change that.
            None => Choice::Wait(now.plus_ms(RETRY_MS_MAX)),
        }
    }

    /// Whether a source has at most refused briefly.
    fn may_recover(&self, now: Tick, source: &NodeId) -> bool {
        let is_recent = |since| now.since_us(since) < LOCAL_PATIENCE_MS * 1000;
        self.history
            .get(source)
            .is_none_or(|past| past.timeouts == 0 && past.failing_since.is_none_or(is_recent))
    }

    /// Starts a Merkle diff.
    pub fn start_diff(&mut self, now: Tick, source: NodeId, tree: TreeId, is_rebuild: bool) -> Session {
        self.is_running = true;
        Session::merkle_diff(source, tree, is_rebuild, now, now.plus_ms(DIFF_SESSION_MS))
    }

    /// Starts or resumes a full read of the job's keys.
    pub fn start_full_read(&mut self, now: Tick, source: NodeId, keys: KeySpan, merges: bool) -> Session {
        self.is_running = true;
        // The cursor never passes a hole, so each retry would otherwise fetch all keys behind it again.
        let stops_at_hole = self.missing.is_none() && self.has_met_hole(source, keys.partition);
        let mut read = FullRead::new(keys, self.history.entry(source).or_default().cursor.clone(), merges);
        read.wanted = self.wanted_from(source);
        let mut session = Session::full_read(source, read, self.page_timeout_ms(source), now);
        session.stops_at_hole = stops_at_hole;
        session
    }

    fn page_timeout_ms(&self, source: NodeId) -> u64 {
        backoff(
            PAGE_TIMEOUT_MS,
            PAGE_TIMEOUT_MS_MAX,
            self.history.get(&source).map_or(0, |past| past.timeouts),
        )
    }

    /// Data from `source` has become durable, up to `cursor` if there is more: ends its backoff.
    pub fn on_progress(&mut self, source: NodeId, cursor: Option<PageKey>) {
        let past = self.history.entry(source).or_default();
        if self.partial.lacking.contains_key(&source) {
            // The pages before its hole were read before, so the source remains stalled.
            past.cursor = cursor;
            return;
        }
        // The longer page timeout stays, since it may be the reason why this page has arrived.
        *past = SourceState { timeouts: past.timeouts, cursor, ..SourceState::default() };
    }

    /// Records the outcome of a session. Returns `true` if the source is a fallback node that is unavailable.
    pub fn on_session_end(&mut self, now: Tick, source: NodeId, scope: Scope, outcome: Outcome) -> bool {
        self.is_running = false;
        let is_local_failure = matches!(outcome, Err(Failure::Local(_)));
        // A fallback node gets one attempt, so that it cannot block the job. A local failure does not use up
        // that attempt.
        let was_fallback =
            !is_local_failure && self.fallbacks.as_mut().is_some_and(|nodes| nodes.remove(&source));
        match outcome {
            Ok(()) => {
                self.on_progress(source, None);
                // A fallback node has only some writes, so it does not count towards the required sources.
                self.read.extend((!was_fallback).then_some((source, scope)));
            }
            // It has sent all that it can read, and other jobs should still ask it.
            Err(Failure::SourceHole) if was_fallback => self.on_progress(source, None),
            Err(_) if was_fallback => return true,
            Err(failure) => {
                // A scope with a hole stays unread and is retried, since the source may fill the hole.
                self.read_around_holes.extend((failure == Failure::SourceHole).then_some((source, scope)));
                let past = self.history.entry(source).or_default();
                past.retry_at = now.plus_ms(backoff(RETRY_MS, RETRY_MS_MAX, past.failures));
                past.failures = past.failures.saturating_add(1);
                past.timeouts = past.timeouts.saturating_add(u32::from(failure == Failure::SourceTimeout));
                // A local failure backs off too, but must not make the source appear stalled.
                past.failing_since = if is_local_failure { None } else { past.failing_since.or(Some(now)) };
                if !is_local_failure && failure != Failure::Source(Refusal::Busy) {
                    past.last_failure = Some(failure);
                }
            }
        }
        false
    }

    /// A source of a rebuild has reported itself lost, and may be skipped. After its first report, all other
    /// sources are read again from the start: until it was lost, it could complete a quorum with their
    /// votes.
    pub fn on_source_lost(&mut self, source: NodeId) {
        if self.lost.insert(source) {
            self.forget_reads();
        }
    }

    fn forget_reads(&mut self) {
        self.read.clear();
        self.partial.read.clear();
        self.history.values_mut().for_each(|past| past.cursor = None);
    }

    /// The sources that have been failing for a long time.
    pub fn stalled_sources(&self, now: Tick) -> impl Iterator<Item = NodeId> {
        let is_long_ago = move |since| now.since_us(since) >= STALLED_MS * 1000;
        self.history
            .iter()
            .filter(move |(_, past)| past.failing_since.is_some_and(is_long_ago))
            .map(|(node, _)| *node)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::shard::assignment::IncomingMove;
    use anser_model::KeyspaceId;
    use anser_model::level::ReplicaSite;
    use anser_model::ring::{DcName, Replicas};

    const THREE: [(u8, &str); 3] = [(1, "a"), (2, "a"), (3, "a")];

    fn node(n: u8) -> NodeId {
        NodeId([n; 16])
    }

    /// A move in data centre "a" of a partition with these replicas and two keyspaces.
    fn incoming(replicas: &[(u8, &str)], leaving: Option<u8>) -> IncomingMove {
        let partition = PartitionId(0);
        let dc = |name: &str| DcName::new(name).unwrap();
        IncomingMove {
            partition,
            profile: Replicas::PerDc(3),
            epoch: RingVersion(1),
            replicas: replicas.iter().map(|(n, name)| ReplicaSite { node: node(*n), dc: dc(name) }).collect(),
            leaving: leaving.map(node),
            removed: Vec::new(),
            dc: dc("a"),
            trees: [1, 2].map(|id| TreeId { partition, keyspace: KeyspaceId(id) }).to_vec(),
        }
    }

    /// The sources that node `me` tries if the `silent` ones time out, and whether the job completes.
    fn run(incoming: &IncomingMove, me: u8, silent: &[u8], mut now: Tick) -> (Vec<u8>, bool) {
        let mut job = TransferJob::new(incoming.epoch, Tick(0), now);
        let sources = Sources::of_move(incoming, node(me));
        let mut order = Vec::new();
        for _ in 0..20 {
            match job.choose(now, &sources, &BTreeSet::new()) {
                Choice::Read(source, scope) => {
                    let outcome =
                        if silent.contains(&source.0[0]) { Err(Failure::SourceTimeout) } else { Ok(()) };
                    job.on_session_end(now, source, scope, outcome);
                    order.push(source.0[0]);
                    // Longer than any backoff, like a real timeout.
                    now = now.plus_ms(RETRY_MS_MAX);
                }
                Choice::Wait(until) => now = until,
                Choice::Complete => break,
            }
        }
        order.dedup();
        (order, job.has_read_enough(&sources, false))
    }

    #[test]
    fn a_move_reads_the_leaving_replica_or_intersects_every_majority() {
        let early = Tick(0);
        let late = Tick(0).plus_ms(GRACE_MS);
        let replace = incoming(&THREE, Some(3));
        assert_eq!(run(&replace, 9, &[], early), (vec![3], true));
        assert_eq!(run(&replace, 9, &[3], early), (vec![3], false), "the leaving replica may still reply");
        assert_eq!(run(&replace, 9, &[3], late), (vec![1, 2], true));
        assert_eq!(run(&replace, 1, &[3], late), (vec![2], true), "a replica that stays counts itself");
        assert_eq!(run(&incoming(&THREE, None), 9, &[], early), (vec![1, 2], true), "an additional replica");
        let two_dcs = incoming(&[(1, "a"), (2, "b"), (3, "b"), (4, "b")], None);
        assert_eq!(run(&two_dcs, 9, &[], early), (vec![1, 2], true), "the local replicas, and half of all");
        assert!(!run(&two_dcs, 9, &[1], early).1, "no local replica was read");
    }

    #[test]
    fn a_failed_source_is_retried_rather_than_a_removed_one() {
        let incoming = IncomingMove { removed: vec![node(3)], ..incoming(&THREE, Some(3)) };
        assert_eq!(run(&incoming, 1, &[2], Tick(0)), (vec![2], false));
    }

    #[test]
    fn the_last_of_two_replicas_does_not_wait_for_a_dead_or_removed_one() {
        let pair = incoming(&[(1, "a"), (2, "a")], Some(2));
        let mut job = TransferJob::new(pair.epoch, Tick(0), Tick(0));
        let sources = Sources::of_move(&pair, node(1));
        assert!(!job.skip_optional_source(Tick(0), &sources, &BTreeSet::new()));
        assert!(!job.has_read_enough(&sources, false));
        assert!(job.skip_optional_source(Tick(0), &sources, &[node(2)].into()));
        assert!(job.has_read_enough(&sources, false));
        assert_eq!(run(&IncomingMove { removed: vec![node(2)], ..pair }, 1, &[], Tick(0)), (vec![], true));
    }

    #[test]
    fn silent_sources_do_not_starve_the_others() {
        let five = incoming(&[1, 2, 3, 4, 5].map(|n| (n, "a")), None);
        assert_eq!(run(&five, 9, &[1, 2], Tick(0)), (vec![1, 2, 3, 4, 5], true));
    }

    #[test]
    fn a_local_source_that_refuses_briefly_is_read_before_any_remote_one() {
        let incoming = incoming(&[(1, "a"), (2, "b"), (3, "b"), (4, "b")], None);
        let mut job = TransferJob::new(incoming.epoch, Tick(0), Tick(0));
        let sources = Sources::of_move(&incoming, node(9));
        let mut now = Tick(0);
        let dead = BTreeSet::new();
        let first_remote_read_at = loop {
            match job.choose(now, &sources, &dead) {
                Choice::Read(source, _) if source != node(1) => break now,
                Choice::Read(source, scope) => {
                    job.on_session_end(now, source, scope, Err(Failure::Source(anser_proto::Refusal::Busy)));
                }
                Choice::Wait(until) => now = until,
                Choice::Complete => panic!("nothing was read"),
            }
            assert!(now < Tick(0).plus_ms(LOCAL_PATIENCE_MS + RETRY_MS_MAX), "remote sources wait for ever");
        };
        assert!(first_remote_read_at >= Tick(0).plus_ms(LOCAL_PATIENCE_MS));
    }

    #[test]
    fn time_in_the_queue_does_not_use_up_the_grace_period_of_a_move() {
        let incoming = incoming(&THREE, Some(3));
        let mut job = TransferJob::new(incoming.epoch, Tick(0), Tick(0));
        let sources = Sources::of_move(&incoming, node(9));
        for (ms, expected) in [(GRACE_MS, 3), (2 * GRACE_MS, 1)] {
            job.on_turn(Tick(0).plus_ms(ms));
            let choice = job.choose(Tick(0).plus_ms(ms), &sources, &BTreeSet::new());
            assert!(matches!(choice, Choice::Read(source, _) if source == node(expected)), "{choice:?}");
        }
    }

    #[test]
    fn the_page_timeout_doubles_after_each_timeout() {
        let mut job = TransferJob::new(RingVersion(1), Tick(0), Tick(0));
        let scope = Scope::Partition(PartitionId(0));
        for timeout_ms in [3_000, 6_000, 12_000, 24_000, 48_000, 48_000] {
            assert_eq!(job.page_timeout_ms(node(1)), timeout_ms);
            job.on_session_end(Tick(0), node(1), scope, Err(Failure::SourceTimeout));
        }
    }
}
