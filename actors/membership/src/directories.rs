//! Old copies of data folders, recognised by what others remember: each node says how far its own folder is, and remembers of
//! the others' the furthest that they said, and which folders another one replaced.
//!
//! Keeps: what a folder is remembered to have held is durable here some seconds after it was said; a folder is sound only once
//! every other member has said so but for the dead, or could not be reached in time; from a word to the contrary on it is old
//! for good. What is in the folder itself can't tell, since it goes back with it.
//! Deliberately absent: what becomes of an old folder, which is the host's business; and a number in each acknowledgement, which
//! would be exact, but has to be durable at whoever gets it before it counts, and a node's own coordinator tells nobody else.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use anser_machine::DirectoryTrust;
use anser_model::ring::Franchise;
use anser_model::{DirectoryId, Member, NodeId};
use anser_proto::Tick;
use anser_proto::gossip::{Heard, Mark, Trust};
use serde::{Deserialize, Serialize};

/// Replaced folders remembered of each node: more than an operator puts back.
const FORMER_MAX: usize = 8;
/// Members that don't answer are waited for no longer: what can't be reached can't be served with either.
pub(crate) const ASK_MS: u64 = 3000;
/// Between two questions to those that did not answer yet.
pub(crate) const ASK_GAP_MS: u64 = 200;

/// What is remembered of one peer's folders.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Remembered {
    /// The folder that it ran with last.
    pub directory: DirectoryId,
    /// The most records that it said to hold.
    pub records: u64,
    /// Those that it ran with before, the oldest first.
    former: Vec<DirectoryId>,
}

impl Remembered {
    fn of(mark: &Mark) -> Remembered {
        Remembered { directory: mark.directory, records: mark.records, former: Vec::new() }
    }

    /// Takes in what the peer says itself.
    fn hear(&mut self, mark: &Mark) {
        if mark.directory == self.directory {
            self.records = self.records.max(mark.records);
        } else if !self.former.contains(&mark.directory) {
            let surplus = (self.former.len() + 1).saturating_sub(FORMER_MAX);
            self.former.drain(..surplus);
            self.former.push(self.directory);
            (self.directory, self.records) = (mark.directory, mark.records);
        }
    }

    /// What to tell it of the folder that it runs with.
    fn tell(&self, directory: &DirectoryId) -> Heard {
        if *directory == self.directory {
            Heard::Records(self.records)
        } else if self.former.contains(directory) {
            Heard::Replaced
        } else {
            Heard::Nothing
        }
    }
}

/// What a peer last reported to this process.
#[derive(Clone, Copy, Debug)]
struct Report {
    directory: DirectoryId,
    /// Whether it has a ring record, in a directory that is not known to be stale.
    can_vote: bool,
}

/// What is remembered of the peers' folders.
#[derive(Debug, Default)]
pub(crate) struct Directories {
    peers: BTreeMap<NodeId, Remembered>,
    /// As it is on disk.
    saved: BTreeMap<NodeId, Remembered>,
    /// As it is being written.
    saving: Option<BTreeMap<NodeId, Remembered>>,
    reports: BTreeMap<NodeId, Report>,
}

impl Directories {
    /// As it was saved.
    pub fn restored(saved: Vec<(NodeId, Remembered)>) -> Directories {
        let peers: BTreeMap<_, _> = saved.into_iter().collect();
        Directories { saved: peers.clone(), peers, ..Directories::default() }
    }

    /// A peer says how far its folder is; it is told what is remembered of that folder from before.
    pub fn hear(&mut self, node: NodeId, mark: &Mark) -> Heard {
        self.reports.insert(node, Report { directory: mark.directory, can_vote: mark.trust != Trust::Old });
        match self.peers.get_mut(&node) {
            Some(known) => {
                let told = known.tell(&mark.directory);
                known.hear(mark);
                told
            }
            None => {
                self.peers.insert(node, Remembered::of(mark));
                Heard::Nothing
            }
        }
    }

    /// The same for a peer without a ring record. Its directory has acknowledged nothing, so it does not supersede the remembered
    /// one yet: it may belong to a second process with the member's key.
    pub fn hear_without_record(&mut self, node: NodeId, mark: &Mark) -> Heard {
        self.reports.insert(node, Report { directory: mark.directory, can_vote: false });
        self.peers.get(&node).map_or(Heard::Nothing, |known| known.tell(&mark.directory))
    }

    /// The directory that a peer ran with last.
    fn last_directory(&self, node: &NodeId) -> Option<DirectoryId> {
        let reported = self.reports.get(node).map(|report| report.directory);
        reported.or_else(|| self.peers.get(node).map(|known| known.directory))
    }

    /// Whether a peer runs with this directory and can vote with it.
    pub fn runs_with(&self, member: &Member) -> Franchise {
        if self.last_directory(&member.node).is_some_and(|directory| directory != member.directory) {
            Franchise::Lost
        } else if self.reports.get(&member.node).is_some_and(|report| report.can_vote) {
            Franchise::Has
        } else {
            Franchise::Unheard
        }
    }

    /// Forgets all but these.
    pub fn retain(&mut self, keep: impl Fn(&NodeId) -> bool) {
        self.peers.retain(|node, _| keep(node));
        self.reports.retain(|node, _| keep(node));
    }

    /// Whether something is to be saved.
    pub fn changed(&self) -> bool {
        self.saving.is_none() && self.peers != self.saved
    }

    /// All of it, on its way to the disk.
    pub fn begin_save(&mut self) -> Vec<(NodeId, Remembered)> {
        self.saving = Some(self.peers.clone());
        self.peers.iter().map(|(node, known)| (*node, known.clone())).collect()
    }

    /// What was on its way is durable.
    pub fn saved(&mut self) {
        if let Some(saving) = self.saving.take() {
            self.saved = saving;
        }
    }

    /// Whether a member ran with this folder last.
    pub fn is_present(&self, member: &Member) -> bool {
        self.last_directory(&member.node) == Some(member.directory)
    }

    /// What this node will remember of a peer's folder after a crash.
    pub fn durable(&self, node: &NodeId) -> Option<&Remembered> {
        self.saved.get(node)
    }
}

/// What another member said of this node's folder.
#[derive(Clone, Copy, Debug)]
struct Said {
    heard: Option<Heard>,
    trust: Trust,
    /// Whether it has confirmed to this process that the directory is current.
    has_confirmed: bool,
}

/// Another member.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Other {
    /// Which.
    pub node: NodeId,
    /// Whether it is believed to be dead.
    pub is_dead: bool,
}

/// This node's own folder.
#[derive(Debug)]
pub(crate) struct OwnDirectory {
    directory: DirectoryId,
    shards: usize,
    /// By shard, how many records its log holds durably; none where it can't be read back.
    records: BTreeMap<u32, Option<u64>>,
    /// By shard, how many copies are being refilled.
    joining: BTreeMap<u32, usize>,
    said: BTreeMap<NodeId, Said>,
    trust: Trust,
    /// Whether a report of a newer directory is about another process with this node's key: all members had confirmed this
    /// directory, or the reporting member had. It is then never quarantined.
    was_sound: bool,
    /// Until when answers are waited for, once they were asked for.
    until: Option<Tick>,
    /// Whether something is known that was not judged.
    undecided: bool,
    told: Option<DirectoryTrust>,
}

impl OwnDirectory {
    /// A folder of so many shards of which nothing is known yet.
    pub fn new(directory: DirectoryId, shards: u32) -> OwnDirectory {
        OwnDirectory {
            directory,
            shards: usize::try_from(shards).unwrap_or(usize::MAX),
            records: BTreeMap::new(),
            joining: BTreeMap::new(),
            said: BTreeMap::new(),
            trust: Trust::Asking,
            was_sound: false,
            until: None,
            undecided: true,
            told: None,
        }
    }

    /// How far it is.
    pub fn mark(&self) -> Mark {
        let trust = match self.trust {
            Trust::Sound if self.is_whole() => Trust::Sound,
            Trust::Sound => Trust::Unsure,
            Trust::Asking | Trust::Unsure | Trust::Old => self.trust,
        };
        Mark { directory: self.directory, records: self.count(), trust }
    }

    /// Whether no copy in it is being refilled.
    pub fn is_whole(&self) -> bool {
        self.joining.len() >= self.shards && self.joining.values().all(|joining| *joining == 0)
    }

    /// Whether it was judged, and is no old copy of itself.
    pub fn is_trusted(&self) -> bool {
        matches!(self.trust, Trust::Unsure | Trust::Sound)
    }

    fn count(&self) -> u64 {
        self.records.values().flatten().fold(0, |all, records| all.saturating_add(*records))
    }

    /// A shard's log holds so many records; none if it can't be read back.
    pub fn grow(&mut self, shard: u32, records: Option<u64>) {
        let known = self.records.entry(shard).or_insert(records);
        *known = records.max(*known);
    }

    /// So many copies of a shard are being refilled.
    pub fn rebuilds(&mut self, shard: u32, joining: usize) {
        self.joining.insert(shard, joining);
    }

    /// From now on the others are asked.
    pub fn ask(&mut self, now: Tick) {
        self.until.get_or_insert(now.plus_ms(ASK_MS));
    }

    /// Another member says how far it trusts its own folder, and, if it was asked, what it remembers of this one.
    pub fn hear(&mut self, node: NodeId, trust: Trust, heard: Option<Heard>) {
        let is_further = heard.is_some_and(|heard| self.is_further(heard));
        let confirms = heard.is_some() && !is_further && self.is_read_back() && self.trust != Trust::Old;
        let said = self.said.entry(node).or_insert(Said { heard: None, trust, has_confirmed: false });
        self.was_sound |= is_further && said.has_confirmed;
        said.has_confirmed |= confirms;
        let is_first = said.heard.is_none() && heard.is_some();
        said.trust = trust;
        said.heard = heard.or(said.heard);
        let matters = match self.trust {
            Trust::Asking | Trust::Old => true,
            Trust::Unsure => is_first,
            Trust::Sound => false,
        };
        self.undecided |= matters || is_further;
    }

    /// Whether it has to be judged.
    pub fn is_undecided(&self) -> bool {
        self.undecided || self.trust == Trust::Asking
    }

    /// Whether answers are waited for.
    pub fn is_asking(&self) -> bool {
        self.trust == Trust::Asking && self.until.is_some()
    }

    /// Until when.
    pub fn until(&self) -> Option<Tick> {
        self.until.filter(|_| self.trust == Trust::Asking && self.is_read_back())
    }

    /// Whether a member did not say yet what it remembers.
    pub fn is_unheard(&self, node: &NodeId) -> bool {
        self.said.get(node).is_none_or(|said| said.heard.is_none())
    }

    fn is_further(&self, heard: Heard) -> bool {
        match heard {
            Heard::Nothing => false,
            // Where a log can't be read back, there is nothing to compare with.
            Heard::Records(records) => {
                self.is_read_back() && self.records.values().all(Option::is_some) && records > self.count()
            }
            Heard::Replaced => true,
        }
    }

    fn is_read_back(&self) -> bool {
        self.records.len() >= self.shards
    }

    /// Judges by what is known now, `others` being the other members; none if there is no ring that this folder is part of.
    /// The verdict, if it is another than the last.
    pub fn judge(&mut self, now: Tick, others: Option<&[Other]>) -> Option<DirectoryTrust> {
        self.undecided = false;
        let verdict = self.verdict(now, others)?;
        self.trust = match verdict {
            DirectoryTrust::Sound if self.have_all_answered(others) => Trust::Sound,
            DirectoryTrust::Sound => self.trust.max(Trust::Unsure),
            DirectoryTrust::Old { .. } | DirectoryTrust::Removed => Trust::Old,
        };
        self.was_sound |= self.trust == Trust::Sound && others.is_some();
        (self.told.replace(verdict) != Some(verdict)).then_some(verdict)
    }

    fn verdict(&self, now: Tick, others: Option<&[Other]>) -> Option<DirectoryTrust> {
        // A folder that was in no ring has promised nothing.
        let Some(others) = others else { return Some(DirectoryTrust::Sound) };
        let heard = |other: &Other| self.said.get(&other.node).and_then(|said| said.heard);
        let is_old =
            self.trust == Trust::Old || others.iter().filter_map(heard).any(|heard| self.is_further(heard));
        if is_old {
            return Some(DirectoryTrust::Old {
                replaceable: !self.was_sound && is_replaceable(&self.said, others),
            });
        }
        if matches!(self.trust, Trust::Sound | Trust::Unsure) {
            return Some(DirectoryTrust::Sound);
        }
        // Whom those who answered believe dead is not waited for.
        let answered = others.is_empty() || others.iter().any(|other| heard(other).is_some());
        let all_heard = answered && others.iter().all(|other| other.is_dead || heard(other).is_some());
        let waited = self.until.is_some_and(|until| until <= now);
        (self.is_read_back() && (all_heard || waited)).then_some(DirectoryTrust::Sound)
    }

    /// Whether every other member has said what it remembers.
    fn have_all_answered(&self, others: Option<&[Other]>) -> bool {
        let answered = |other: &Other| self.said.get(&other.node).is_some_and(|said| said.heard.is_some());
        others.is_none_or(|others| others.iter().all(answered))
    }
}

/// Every other member is sound. One that is away, asks, is refilled, or is old too may hold what no other does, or need what this
/// folder holds: if several were put back from backups of different moments, an operator has to choose. (Half of the others is not
/// enough: of three old folders, put back one after the other, each would be set aside while the others are refilled.)
fn is_replaceable(said: &BTreeMap<NodeId, Said>, others: &[Other]) -> bool {
    let is_sound = |other: &Other| said.get(&other.node).is_some_and(|said| said.trust == Trust::Sound);
    others.iter().all(|other| !other.is_dead && is_sound(other))
}

#[cfg(test)]
mod tests;
