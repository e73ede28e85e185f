//! The data directories of other members: their persistent history, and their reports to this process.

use crate::slots::DirectoryHistory;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use anser_model::ring::VoteStatus;
use anser_model::{DirectoryId, Member, NodeId};
use anser_proto::quorum::gossip::{DirectoryCheck, DirectoryMark, RememberedMark};

/// The number of replaced directories that are remembered per node. No operator restores an older one.
const REPLACED_MAX: usize = 8;

type Histories = BTreeMap<NodeId, DirectoryHistory>;

/// A peer's last report to this process.
#[derive(Clone, Copy, Debug)]
struct Report {
    directory: DirectoryId,
    /// Whether the peer has a ring record, in a directory that is not known to be stale.
    can_vote: bool,
}

#[derive(Debug, Default)]
pub(crate) struct PeerDirectories {
    histories: Histories,
    /// Whether the histories have changed since the last write began.
    has_changed: bool,
    /// The histories as they are on disk.
    saved: Histories,
    /// The histories that are being written.
    saving: Option<Histories>,
    reports: BTreeMap<NodeId, Report>,
}

impl PeerDirectories {
    pub fn restored(saved: Vec<(NodeId, DirectoryHistory)>) -> PeerDirectories {
        let histories: Histories = saved.into_iter().collect();
        PeerDirectories { saved: histories.clone(), histories, ..PeerDirectories::default() }
    }

    /// Records a peer's mark, and returns this node's earlier knowledge of that directory.
    pub fn observe(&mut self, node: NodeId, mark: &DirectoryMark) -> RememberedMark {
        let DirectoryMark { directory, records, trust } = *mark;
        self.reports.insert(node, Report { directory, can_vote: trust != DirectoryCheck::Stale });
        let remembered = self.recall(&node, directory);
        let first = DirectoryHistory { directory, records, replaced: Vec::new() };
        let history = self.histories.entry(node).or_insert(first);
        self.has_changed |= match remembered {
            RememberedMark::Nothing => true,
            RememberedMark::Records(known) => records > known,
            RememberedMark::Replaced => false,
        };
        if directory == history.directory {
            history.records = history.records.max(records);
        } else if !history.replaced.contains(&directory) {
            history.replaced.push(history.directory);
            history.replaced.drain(..history.replaced.len().saturating_sub(REPLACED_MAX));
            history.directory = directory;
            history.records = records;
        }
        remembered
    }

    /// Like [`Self::observe`], for a peer without a ring record. Its directory has acknowledged nothing, so
    /// it does not supersede the remembered one yet: it may belong to a second process with the member's key.
    pub fn observe_without_record(&mut self, node: NodeId, mark: &DirectoryMark) -> RememberedMark {
        self.reports.insert(node, Report { directory: mark.directory, can_vote: false });
        self.recall(&node, mark.directory)
    }

    /// Whether a member runs with the directory that the ring record names, and can vote with it.
    pub fn vote_status(&self, member: &Member) -> VoteStatus {
        if self.last_directory(&member.node).is_some_and(|directory| directory != member.folder) {
            VoteStatus::DirectoryChanged
        } else if self.reports.get(&member.node).is_some_and(|report| report.can_vote) {
            VoteStatus::Eligible
        } else {
            VoteStatus::Unknown
        }
    }

    /// The directory that a peer ran with last.
    pub fn last_directory(&self, node: &NodeId) -> Option<DirectoryId> {
        let reported = self.reports.get(node).map(|report| report.directory);
        reported.or_else(|| self.histories.get(node).map(|history| history.directory))
    }

    /// The history of a peer that would survive a crash of this node.
    pub fn durable(&self, node: &NodeId) -> Option<&DirectoryHistory> {
        self.saved.get(node)
    }

    pub fn retain(&mut self, keep: impl Fn(&NodeId) -> bool) {
        self.has_changed |= self.histories.extract_if(.., |node, _| !keep(node)).count() > 0;
        self.reports.retain(|node, _| keep(node));
    }

    /// Whether there are changes to save, and no save is in flight.
    pub fn is_unsaved(&self) -> bool {
        self.saving.is_none() && self.has_changed
    }

    /// Returns the histories for the caller to write.
    pub fn begin_save(&mut self) -> Vec<(NodeId, DirectoryHistory)> {
        self.has_changed = false;
        self.saving = Some(self.histories.clone());
        self.histories.clone().into_iter().collect()
    }

    pub fn on_saved(&mut self) {
        if let Some(saving) = self.saving.take() {
            self.saved = saving;
        }
    }

    fn recall(&self, node: &NodeId, directory: DirectoryId) -> RememberedMark {
        match self.histories.get(node) {
            Some(history) if history.directory == directory => RememberedMark::Records(history.records),
            Some(history) if history.replaced.contains(&directory) => RememberedMark::Replaced,
            Some(_) | None => RememberedMark::Nothing,
        }
    }
}
