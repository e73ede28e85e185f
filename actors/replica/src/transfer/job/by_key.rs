//! Applies the source rule to each key of a hole.
//!
//! Invariant (I-192): a source counts as read for the keys outside its own holes, and as lost for the others.
//! A key is restored as soon as its own sources suffice.
//!
//! Invariant (I-194): hidden entries are read only for the keys whose sources cannot suffice when an operator
//! accepts the loss. Every replica must then answer, since each may have the newest readable entry. Only
//! those that were dead at the acceptance are skipped.

use super::{Choice, TransferJob};
use crate::transfer::session::{Failure, Outcome, Scope};
use crate::transfer::sources::Sources;
use crate::transfer::wanted_keys::WantedKeys;
use alloc::collections::{BTreeMap, BTreeSet};
use anser_model::NodeId;
use anser_proto::replicate::KeySet;
use anser_proto::{Refusal, Tick};

/// The sources that have holes in the job's keys.
#[derive(Debug, Default)]
pub(super) struct PartialSources {
    /// The keys that each lacked when it was last read.
    pub lacking: BTreeMap<NodeId, KeySet>,
    /// Those that count as read for their other keys.
    pub read: BTreeSet<NodeId>,
}

impl PartialSources {
    fn nodes_lacking(&self, has_key: impl Fn(&KeySet) -> bool) -> BTreeSet<NodeId> {
        self.lacking.iter().filter(|(_, keys)| has_key(keys)).map(|(node, _)| *node).collect()
    }

    /// The `missing` keys that are not covered. `is_covered` decides from the sources that lack a key.
    fn uncovered(&self, missing: &KeySet, is_covered: impl Fn(&BTreeSet<NodeId>) -> bool) -> KeySet {
        // A whole range narrows to the keys that some source has named, once all its other keys are covered.
        let candidates = if missing.is_all() && is_covered(&self.nodes_lacking(KeySet::is_all)) {
            let named = self.lacking.values().filter(|keys| !keys.is_all());
            named.fold(KeySet::none(), |all, keys| all.union(keys))
        } else {
            missing.clone()
        };
        // Most keys share their sources.
        let mut verdicts: BTreeMap<BTreeSet<NodeId>, bool> = BTreeMap::new();
        candidates.filtered(|hash| {
            let lacking = self.nodes_lacking(|keys| keys.contains(hash));
            !*verdicts.entry(lacking).or_insert_with_key(&is_covered)
        })
    }
}

impl TransferJob {
    /// The keys to ask a source for, if it counts for each separately.
    pub(super) fn wanted_from(&self, source: NodeId) -> Option<WantedKeys> {
        let missing = self.missing.as_ref()?;
        let accepted = self.accepted.as_ref();
        let mut wanted = WantedKeys::new(accepted.map_or(missing, |accepted| &accepted.keys).clone());
        wanted.ballot_floor = accepted.map(|accepted| accepted.ballot_floor);
        wanted.is_probe = self.partial.lacking.get(&source).is_some_and(|lacking| missing.is_subset(lacking));
        Some(wanted)
    }

    /// Records which keys a source lacks. This precedes [`TransferJob::on_session_end`].
    pub fn on_keys_read(&mut self, source: NodeId, lacking: KeySet, outcome: Outcome) {
        if self.fallbacks.as_ref().is_some_and(|nodes| nodes.contains(&source)) {
            return;
        }
        match outcome {
            Err(Failure::SourceHole) => {
                // Until it lost a key, the source could complete a quorum with the votes of the others.
                let before = self.partial.lacking.remove(&source).unwrap_or_else(KeySet::none);
                if !lacking.is_subset(&before) {
                    self.forget_reads();
                }
                // A read that resumed at the hole could take the keys before it for lacking.
                if !lacking.is_all() {
                    self.history.entry(source).or_default().cursor = None;
                }
                self.partial.lacking.insert(source, lacking);
                self.partial.read.insert(source);
            }
            Err(Failure::Local(_) | Failure::Source(Refusal::Busy)) => {}
            // The source has filled its holes, or may have lost more.
            Ok(()) | Err(Failure::SourceTimeout | Failure::Source(_)) => {
                self.partial.lacking.remove(&source);
                self.partial.read.remove(&source);
            }
        }
    }

    /// Stops missing the keys whose sources suffice. A whole range may be left with `room` listed keys.
    pub fn narrow(&mut self, now: Tick, sources: &Sources, room: usize) {
        let Some(missing) = &self.missing else { return };
        if self.partial.lacking.is_empty() {
            return;
        }
        let was_read =
            |node: &NodeId| self.partial.read.contains(node) || self.unread_scope(sources, *node).is_none();
        let rest = self.partial.uncovered(missing, |lacking| {
            let is_read = |node: &NodeId| was_read(node) && !lacking.contains(node);
            sources.are_covered(is_read, &(lacking | &self.lost), self.is_grace_over(now))
        });
        if rest.listed() <= room.max(missing.listed()) {
            self.missing = Some(rest);
        }
    }

    /// The missing keys whose sources cannot suffice. A replica is a possible source if it answers, or if the
    /// operator's survey has found it `intact`.
    pub fn keys_without_sources(&self, sources: &Sources, intact: &BTreeSet<NodeId>) -> KeySet {
        let Some(missing) = &self.missing else { return KeySet::none() };
        let may_answer = |node: &NodeId| {
            intact.contains(node)
                || self.partial.lacking.contains_key(node)
                || self.unread_scope(sources, *node).is_none()
        };
        self.partial.uncovered(missing, |lacking| {
            let is_source = |node: &NodeId| may_answer(node) && !lacking.contains(node);
            sources.are_covered(is_source, &(lacking | &self.lost), true)
        })
    }

    /// The next step after an accepted loss. `replicas` includes the local one.
    pub fn choose_among_all(&self, now: Tick, replicas: &BTreeSet<NodeId>, scope: Scope) -> Choice {
        let retry_at = |node: &NodeId| self.history.get(node).map_or(Tick(0), |past| past.retry_at);
        let unread = replicas.iter().copied().filter(|node| !self.read.contains(&(*node, scope)));
        match unread.min_by_key(retry_at) {
            Some(node) if retry_at(&node) > now => Choice::Wait(retry_at(&node)),
            Some(node) => Choice::Read(node, scope),
            None => Choice::Complete,
        }
    }

    /// The keys that the hole still misses when the job is complete.
    pub fn keys_left(&self) -> KeySet {
        match (&self.missing, &self.accepted) {
            (Some(missing), Some(accepted)) => missing.without(&accepted.keys),
            _ => KeySet::none(),
        }
    }
}
