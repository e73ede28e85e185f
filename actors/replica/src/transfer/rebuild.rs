//! Refilling copies that hold not all that was promised of them: from other replicas, page by page, each page merged like
//! what a coordinator sends, and durable before the next one is asked for.
//!
//! Keeps: a partition answers again only when enough of the others were read whole (see [`sources`]). A restart
//! begins its partitions anew: what was merged stays. One page is out for a partition ([`work`]), few partitions are worked on at
//! once; one that can't go on gives its place to another. Deliberately absent: sending, and merging.

mod sources;
mod work;

use crate::shard::assignment::Holdings;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use anser_model::level::Site;
use anser_model::{GcGeneration, NodeId, PartitionId, RingVersion};
use anser_proto::replicate::{PageEntry, PagePlace};
use anser_proto::{Body, Tick};
use sources::is_alone;
use work::{Choice, Work, doubled};

/// Most partitions of a shard that are refilled at once.
const ACTIVE_MAX: usize = 4;
/// How long it may take until a page is durable here.
const MERGE_MS: u64 = 3000;
/// Between two looks at who is waited for.
const LOOK_GAP_MS: u64 = 1000;
/// A group of partitions that was lost before is left alone for so long, doubled with each loss up to the longest: where
/// the disk is bad, all of it would be fetched and lost again without end.
const LOST_AGAIN_MS: u64 = 100;
const LOST_AGAIN_MS_MAX: u64 = 20_000;

/// A partition that is to be refilled.
#[derive(Clone, Copy, Debug)]
struct Waiting {
    since: Tick,
    /// Not before.
    from: Tick,
    /// The epoch of its rows.
    epoch: RingVersion,
}

/// An operation of this copy's own, and when it has taken too long.
#[derive(Clone, Copy, Debug)]
pub(crate) struct OwnOp {
    pub seq: u64,
    /// The round that it began in: what comes by it was not read before.
    pub gc_generation: GcGeneration,
    pub until: Tick,
}

/// What is to be done for a partition.
#[derive(Debug)]
pub(crate) enum Next {
    /// Ask a source for the page after this place.
    Ask { source: NodeId, after: Option<PagePlace>, op: OwnOp },
    /// Nothing more: enough was read.
    Finish,
    /// Nothing now: it has given up its place.
    Nothing,
}

/// What an answer comes to.
#[derive(Debug)]
pub(crate) enum Heard {
    /// A page, to be merged.
    Page { entries: Vec<PageEntry>, more: bool, gc_generation: GcGeneration },
    /// The partition goes on at once.
    GoOn,
    /// Nothing to be done now.
    Nothing,
}

/// All that are being refilled.
#[derive(Debug, Default)]
pub(crate) struct Rebuild {
    works: BTreeMap<PartitionId, Work>,
    /// Those that wait for it, and those of them that are worked on.
    waiting: BTreeMap<PartitionId, Waiting>,
    /// Those that no source gives a page to just now: they keep what they know, and wait for a place again.
    parked: BTreeMap<PartitionId, Work>,
    last_op: u64,
    /// Where an operator goes on without what was lost: by partition, who is read alone.
    accepted: BTreeMap<PartitionId, BTreeSet<NodeId>>,
    /// When it was last looked at who is waited for.
    looked_at: Tick,
    /// Nodes that hold no copies of their own, and did not show what they have for others: they are left out until all is refilled.
    left_out: BTreeSet<NodeId>,
}

impl Rebuild {
    /// An operator goes on without what was lost of these partitions: those that are refilled now are read from these nodes alone.
    pub fn accept(&mut self, now: Tick, whole: &BTreeMap<PartitionId, BTreeSet<NodeId>>) {
        for (partition, nodes) in whole {
            if let Some(waiting) = self.waiting.get_mut(partition) {
                waiting.from = now;
                self.parked.remove(partition);
                self.accepted.insert(*partition, nodes.clone());
            }
        }
    }

    /// Another record is in force: where a partition's replicas are others now, what was read of them counts no more.
    pub fn follow(&mut self, now: Tick, epoch: impl Fn(PartitionId) -> RingVersion) {
        for (partition, waiting) in &mut self.waiting {
            let epoch = epoch(*partition);
            if waiting.epoch != epoch {
                self.works.remove(partition);
                self.parked.remove(partition);
                (waiting.from, waiting.epoch) = (now, epoch);
            }
        }
    }

    /// The replicas that a partition is read from.
    fn sources(&self, partition: PartitionId, me: &NodeId, holdings: &Holdings) -> Vec<Vec<Site>> {
        let mut profiles = holdings.sites(partition);
        // What nobody else has can't be had of anybody: see [`crate::shard::status::sole_replicas`].
        profiles.retain(|sites| !is_alone(sites));
        if let Some(whole) = self.accepted.get(&partition) {
            for sites in &mut profiles {
                sites.retain(|site| site.node == *me || whole.contains(&site.node));
            }
            profiles.retain(|sites| !is_alone(sites));
        }
        profiles
    }

    /// These partitions hold not what they did: whatever was read for them is void.
    pub fn forget(&mut self, partitions: impl Iterator<Item = PartitionId>) {
        for partition in partitions {
            self.works.remove(&partition);
            self.parked.remove(&partition);
            self.waiting.remove(&partition);
            self.accepted.remove(&partition);
        }
    }

    /// Gives free places to some of these partitions, told with how often they were lost, and the epoch of their rows. Those come first that wait longest: who was
    /// never asked about comes before who could not be read.
    pub fn begin(&mut self, now: Tick, wanted: &[(PartitionId, u32, RingVersion)]) {
        if self.waiting.is_empty() {
            self.left_out.clear();
        }
        let mut due = Vec::new();
        for (partition, losses, epoch) in wanted {
            let from = now.plus_ms(pause_after(*losses));
            let waiting =
                self.waiting.entry(*partition).or_insert(Waiting { since: now, from, epoch: *epoch });
            if waiting.from <= now && !self.works.contains_key(partition) {
                due.push((waiting.from, *partition));
            }
        }
        due.sort_unstable();
        due.truncate(ACTIVE_MAX.saturating_sub(self.works.len()));
        for (_, partition) in due {
            let work = self.parked.remove(&partition).unwrap_or_else(|| Work::new(now));
            self.works.insert(partition, work);
        }
    }

    /// How many partitions are to be refilled, or are being so.
    pub fn len(&self) -> usize {
        self.waiting.len()
    }

    /// The partitions for which something is to be done now.
    pub fn due(&self, now: Tick) -> Vec<PartitionId> {
        let due = self.works.iter().filter(|(_, work)| work.due() <= now);
        due.map(|(partition, _)| *partition).collect()
    }

    /// Goes on with a partition of `me`: a page that is still out is given up. None if the partition is not worked on.
    pub fn next(
        &mut self,
        now: Tick,
        partition: PartitionId,
        (me, gc_generation): (&NodeId, GcGeneration),
        holdings: &Holdings,
    ) -> Option<Next> {
        let since = self.waiting.get(&partition).map_or(now, |waiting| waiting.since);
        let sources = self.sources(partition, me, holdings);
        let work = self.works.get_mut(&partition)?;
        work.give_up(now);
        self.left_out.extend(work.ask_aside(&self.left_out, || holdings.fallbacks(partition)));
        Some(match work.choose(now, since, partition, me, &sources) {
            Choice::Read { source, after } => {
                self.last_op += 1;
                let op =
                    OwnOp { seq: self.last_op, gc_generation, until: now.plus_ms(work.page_ms(&source)) };
                work.ask(source, op);
                Next::Ask { source, after, op }
            }
            Choice::Complete => {
                self.forget(core::iter::once(partition));
                Next::Finish
            }
            Choice::Nothing => {
                self.park(partition);
                Next::Nothing
            }
        })
    }

    /// No source gives this partition a page just now: others get its place until one is to be asked again.
    fn park(&mut self, partition: PartitionId) {
        let Some(work) = self.works.remove(&partition) else { return };
        if let Some(waiting) = self.waiting.get_mut(&partition) {
            waiting.from = work.due();
        }
        self.parked.insert(partition, work);
    }

    /// A node answers an operation of this copy's own: a source, or this node itself where a page is merged.
    pub fn hear(&mut self, now: Tick, partition: PartitionId, from: NodeId, seq: u64, body: Body) -> Heard {
        self.works.get_mut(&partition).map_or(Heard::Nothing, |work| work.hear(now, from, seq, body))
    }

    /// If this page is awaited: the GC generation of its request, and its timeout.
    pub fn awaited_page(&mut self, source: NodeId, seq: u64) -> Option<(GcGeneration, &mut Tick)> {
        let mut requests = self.works.values_mut().filter_map(|work| work.request_to(source));
        requests.find(|op| op.seq == seq).map(|op| (op.gc_generation, &mut op.until))
    }

    /// So many entries of a page are merged now, each by this operation. None if the source does not go on with it.
    pub fn merge(
        &mut self,
        now: Tick,
        partition: PartitionId,
        entries: usize,
        more: bool,
        last: Option<PagePlace>,
    ) -> Option<OwnOp> {
        self.last_op += 1;
        let op = OwnOp { seq: self.last_op, gc_generation: GcGeneration(0), until: now.plus_ms(MERGE_MS) };
        self.works.get_mut(&partition)?.merge(now, op, entries, more, last).then_some(op)
    }

    /// All of a page is durable here. Whether the partition goes on at once.
    pub fn merged(&mut self, now: Tick, partition: PartitionId) -> bool {
        self.works.get_mut(&partition).is_some_and(|work| work.merged(now))
    }

    /// How many partitions wait for a source that has not given its page for long, and by source how many.
    pub fn awaited(&self) -> (u32, BTreeMap<NodeId, u32>) {
        let (mut partitions, mut by_node) = (0, BTreeMap::new());
        for work in self.works.values().chain(self.parked.values()) {
            let mut is_waiting = false;
            for node in work.owing(self.looked_at) {
                is_waiting = true;
                *by_node.entry(*node).or_default() += 1;
            }
            partitions += u32::from(is_waiting);
        }
        (partitions, by_node)
    }

    /// When to look again at who is waited for.
    fn looks_at(&self) -> Option<Tick> {
        let is_idle = self.works.is_empty() && self.parked.is_empty();
        (!is_idle).then(|| self.looked_at.plus_ms(LOOK_GAP_MS))
    }

    /// Whether it is time to look again at who is waited for.
    pub fn looks(&mut self, now: Tick) -> bool {
        let looks = self.looks_at().is_some_and(|at| at <= now);
        if looks {
            self.looked_at = now;
        }
        looks
    }

    /// When something is due.
    pub fn wakes_at(&self) -> Option<Tick> {
        let idle = self.waiting.iter().filter(|(partition, _)| !self.works.contains_key(partition));
        // When all places are taken, the others wait for one of them.
        let begins = idle.map(|(_, waiting)| waiting.from).filter(|_| self.works.len() < ACTIVE_MAX);
        self.works.values().map(Work::due).chain(begins).chain(self.looks_at()).min()
    }
}

/// How long a group's partitions wait that was lost so many times. The first time is anybody's bad luck.
fn pause_after(losses: u32) -> u64 {
    losses.checked_sub(2).map_or(0, |more| doubled(LOST_AGAIN_MS, more, LOST_AGAIN_MS_MAX))
}
