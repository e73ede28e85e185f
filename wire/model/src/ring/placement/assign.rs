//! Assigns the replicas of one data centre to its members according to their quotas, with few moves.
//!
//! Here a *set* is the part of one partition's replica set that lies in the data centre.
//!
//! 1. Start from the previous sets, without the replicas that are no longer allowed.
//! 2. Give each vacancy to the eligible member that is furthest below its quota.
//! 3. Move replicas from members above their quota to members below it: directly, then through chains of
//!    reassignments, and finally through swaps that move an additional replica.
//! 4. If a member remains below its quota, compute the quotas again and repeat steps 2 and 3. Quotas are
//!    rounded in favour of the members that hold replicas, so the result of a pass can change them. Without
//!    this step, the next ring change would move those replicas, even if it had nothing to do with them.
//!
//! The search is bounded. After [`TRIES_MAX`] it gives up some balance, but never the distinctness of
//! replicas.

use super::quota::{QuotaCandidate, quotas, zone_limit};
use super::seed;
use crate::id::mix64;
use crate::name::{DcName, ZoneName};
use crate::ring::roster::RosterEntry;
use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::vec::Vec;

/// Maximum number of sets examined per replication setting and data centre: once for chains, once for swaps.
const TRIES_MAX: u32 = 4_000_000;
/// Maximum number of passes over steps 2 and 3. [`TRIES_MAX`] applies to all passes together.
const PASSES_MAX: usize = 4;

/// The search for a chain counts moves from this offset, so that a step can undo a move, and up to
/// `MOVES_MAX`.
const MOVES_BEFORE: u8 = 1;
const MOVES_MAX: u8 = 3;

/// A member of the data centre. Working sets refer to it by its index in the data centre's node list.
#[derive(Clone, Copy, Debug, Default)]
struct Node {
    /// The index in the placement's member list.
    member: u16,
    weight: u16,
    zone: usize,
    seed: u64,
    quota: u32,
    count: u32,
}

/// The members and replication constraints of one data centre.
pub(super) struct DcConstraints {
    partitions: u16,
    replicas: u32,
    zone_limit: u32,
    zone_sizes: Vec<u32>,
    nodes: Vec<Node>,
}

/// One data centre's part of every replica set.
pub(super) struct Block {
    /// The number of replicas per set.
    pub width: u16,
    /// Each partition's replicas, as indices into the placement's member list.
    pub sets: Vec<Vec<u16>>,
}

impl DcConstraints {
    /// Describes `dc`, with `replicas` capped at its number of members. `None` if it gets no replicas.
    pub fn of(dc: &DcName, serving: &[&RosterEntry], replicas: u8, partitions: u16) -> Option<DcConstraints> {
        let here = || (0_u16..).zip(serving).filter(|(_, entry)| entry.dc == *dc);
        let mut zones: Vec<&ZoneName> = here().map(|(_, entry)| &entry.zone).collect();
        zones.sort_unstable();
        zones.dedup();
        let node = |(member, entry): (u16, &&RosterEntry)| Node {
            member,
            weight: entry.weight.get(),
            zone: zones.binary_search(&&entry.zone).unwrap_or(0),
            seed: seed(&entry.member),
            quota: 0,
            count: 0,
        };
        let nodes: Vec<Node> = here().map(node).collect();
        let mut zone_sizes = alloc::vec![0; zones.len()];
        for node in &nodes {
            if let Some(size) = zone_sizes.get_mut(node.zone) {
                *size += 1;
            }
        }
        let replicas = u32::from(replicas).min(u32::try_from(nodes.len()).unwrap_or(u32::MAX));
        let zone_limit = zone_limit(replicas, &zone_sizes);
        (replicas > 0).then_some(DcConstraints { partitions, replicas, zone_limit, zone_sizes, nodes })
    }
}

/// Assigns a data centre's replicas. `held` has the previous sets, as indices into the placement's member
/// list.
pub(super) fn assign(dc: DcConstraints, held: &[Vec<u16>]) -> Block {
    let width = u16::try_from(dc.replicas).unwrap_or(u16::MAX);
    let mut state = Assignment::new(dc, held);
    for _ in 0..PASSES_MAX {
        state.set_quotas();
        let was = state.sets.clone();
        state.fill();
        state.relieve();
        state.relieve_by_chains(&was);
        state.relieve_by_swaps();
        if state.underloaded.is_empty() || state.sets == was {
            break;
        }
    }
    let members: Vec<u16> = state.dc.nodes.iter().map(|node| node.member).collect();
    let outside = |set: Vec<u16>| -> Vec<u16> {
        set.iter().filter_map(|at| members.get(usize::from(*at)).copied()).collect()
    };
    Block { width, sets: state.sets.into_iter().map(outside).collect() }
}

/// The replacement of one member by another in a set.
#[derive(Clone, Copy, Debug)]
struct Replacement {
    partition: usize,
    leaves: u16,
    joins: u16,
}

/// The working state of an assignment.
struct Assignment {
    dc: DcConstraints,
    sets: Vec<Vec<u16>>,
    /// The members below their quota, least loaded first, as (load, tie-breaker, member).
    underloaded: BTreeSet<(u64, u64, u16)>,
    swap_tries_left: u32,
    chain_tries_left: u32,
}

impl Assignment {
    /// Starts from the previous sets, without the replicas that are no longer allowed.
    fn new(dc: DcConstraints, held: &[Vec<u16>]) -> Assignment {
        let sets = Vec::with_capacity(held.len());
        let mut state = Assignment {
            dc,
            sets,
            underloaded: BTreeSet::new(),
            swap_tries_left: TRIES_MAX,
            chain_tries_left: TRIES_MAX,
        };
        for was in held {
            let mut set: Vec<u16> = Vec::with_capacity(usize::try_from(state.dc.replicas).unwrap_or(0));
            for member in was {
                let at = state.dc.nodes.binary_search_by_key(member, |node| node.member);
                let Some(at) = at.ok().and_then(|at| u16::try_from(at).ok()) else { continue };
                if !state.is_full(&set) && state.fits(at, &set, None) {
                    set.push(at);
                    state.count(at, 1);
                }
            }
            state.sets.push(set);
        }
        state
    }

    fn set_quotas(&mut self) {
        let candidate =
            |node: &Node| QuotaCandidate { weight: node.weight, zone: node.zone, held: node.count };
        let candidates: Vec<QuotaCandidate> = self.dc.nodes.iter().map(candidate).collect();
        let partitions = u32::from(self.dc.partitions);
        let quotas = quotas(partitions, self.dc.replicas, &candidates, &self.dc.zone_sizes);
        for (node, quota) in self.dc.nodes.iter_mut().zip(quotas) {
            node.quota = quota;
        }
        self.underloaded = self.all().filter_map(|at| self.underloaded_entry(at)).collect();
    }

    /// Fills the vacancies in all sets.
    fn fill(&mut self) {
        for partition in 0..self.sets.len() {
            while !self.is_full(self.set_of(partition)) {
                let least_loaded = self.least_loaded(|at| self.fits(at, self.set_of(partition), None));
                if let Some(at) = least_loaded {
                    self.add(partition, at);
                } else if !self.fill_by_swap(partition) && !self.fill_beyond_quota(partition) {
                    break;
                }
            }
        }
    }

    /// Fills a vacancy for which no underloaded member is eligible: moves a member from another set into it,
    /// and gives that member's former replica to an underloaded one.
    fn fill_by_swap(&mut self, partition: usize) -> bool {
        let underloaded: Vec<u16> = self.underloaded.iter().map(|(_, _, at)| *at).collect();
        for at in underloaded {
            let found = self.find_swap(partition, at, None);
            if let Some((other, moving)) = found {
                self.replace(other, moving, at);
                self.add(partition, moving);
                return true;
            }
        }
        false
    }

    /// Gives a vacancy to the least loaded member, respecting the zone limit if possible.
    fn fill_beyond_quota(&mut self, partition: usize) -> bool {
        let set = self.set_of(partition);
        let open = |at: &u16| !set.contains(at);
        let load = |at: &u16| (!self.fits(*at, set, None), self.load(*at));
        let Some(at) = self.all().filter(open).min_by_key(load) else { return false };
        self.add(partition, at);
        true
    }

    /// Moves replicas directly from overloaded to underloaded members.
    fn relieve(&mut self) {
        for (at, partitions) in self.sets_of_overloaded() {
            for partition in partitions {
                if self.underloaded.is_empty() || self.excess(at) == 0 {
                    break;
                }
                let taker = self.least_loaded(|taker| self.fits(taker, self.set_of(partition), Some(at)));
                if let Some(taker) = taker {
                    self.replace(partition, at, taker);
                }
            }
        }
    }

    /// Relieves members whose sets admit no underloaded member, at no extra moves. In a chain of
    /// reassignments, a member that gave up a replica keeps it and gives up another, or a member that gained
    /// one passes it on. The shortest chain is used.
    fn relieve_by_chains(&mut self, was: &[Vec<u16>]) {
        for at in self.all() {
            while self.excess(at) > 0
                && !self.underloaded.is_empty()
                && let Some(chain) = self.find_chain(at, was)
            {
                for Replacement { partition, leaves, joins } in chain {
                    self.replace(partition, leaves, joins);
                }
            }
        }
    }

    /// Searches breadth-first for a chain from `giver` to an underloaded member that costs one move in total.
    fn find_chain(&mut self, giver: u16, was: &[Vec<u16>]) -> Option<Vec<Replacement>> {
        // The last step to each (member, move count). A step that undoes a move lowers the count.
        let mut reached: BTreeMap<(u16, u8), (Replacement, u8)> = BTreeMap::new();
        let mut next = VecDeque::from([(giver, MOVES_BEFORE)]);
        while let Some((leaves, moves)) = next.pop_front() {
            let mut chain: Vec<Replacement> = Vec::new();
            let mut last = (leaves, moves);
            while let Some((link, before)) = reached.get(&last) {
                chain.push(*link);
                last = (link.leaves, *before);
            }
            if moves == MOVES_BEFORE + 1 && self.deficit(leaves) > 0 {
                return Some(chain);
            }
            let looks = u32::try_from(self.sets.len()).unwrap_or(u32::MAX);
            self.chain_tries_left = self.chain_tries_left.checked_sub(looks)?;
            for (partition, (set, was)) in self.sets.iter().zip(was).enumerate() {
                if !set.contains(&leaves) || chain.iter().any(|link| link.partition == partition) {
                    continue;
                }
                let undone = u8::from(!was.contains(&leaves));
                for joins in self.all().filter(|joins| *joins != giver) {
                    let done = moves + u8::from(!was.contains(&joins));
                    let Some(then) = done.checked_sub(undone).filter(|then| *then <= MOVES_MAX) else {
                        continue;
                    };
                    if !reached.contains_key(&(joins, then)) && self.fits(joins, set, Some(leaves)) {
                        reached.insert((joins, then), (Replacement { partition, leaves, joins }, moves));
                        next.push_back((joins, then));
                    }
                }
            }
        }
        None
    }

    /// Relieves members through a third member, which costs an extra move. Used only if the imbalance exceeds
    /// one.
    fn relieve_by_swaps(&mut self) {
        for (at, partitions) in self.sets_of_overloaded() {
            for partition in partitions {
                if self.swap_tries_left == 0 {
                    return;
                }
                let Some(taker) = self.least_loaded(|_| true) else { return };
                if self.excess(at) == 0 || (self.excess(at) == 1 && self.deficit(taker) == 1) {
                    break;
                }
                if let Some((other, moving)) = self.find_swap(partition, taker, Some(at)) {
                    self.replace(other, moving, taker);
                    self.replace(partition, at, moving);
                }
            }
        }
    }

    /// Finds a set in which `taker` can replace a member that can then replace `leaving` in `partition`.
    fn find_swap(&mut self, partition: usize, taker: u16, leaving: Option<u16>) -> Option<(usize, u16)> {
        for step in 1..self.sets.len() {
            let other = (partition + step) % self.sets.len();
            let set = self.sets.get(other)?;
            self.swap_tries_left = self.swap_tries_left.checked_sub(1)?;
            for moving in set {
                let goes = Some(*moving) != leaving && self.fits(taker, set, Some(*moving));
                if goes && self.fits(*moving, self.set_of(partition), leaving) {
                    return Some((other, *moving));
                }
            }
        }
        None
    }

    /// The overloaded members, each with its partitions in a member-specific pseudo-random order.
    fn sets_of_overloaded(&self) -> Vec<(u16, Vec<usize>)> {
        let mut all: Vec<(u16, Vec<usize>)> = self.all().map(|at| (at, Vec::new())).collect();
        for (partition, set) in self.sets.iter().enumerate() {
            for at in set.iter().filter(|at| self.excess(**at) > 0) {
                if let Some((_, partitions)) = all.get_mut(usize::from(*at)) {
                    partitions.push(partition);
                }
            }
        }
        all.retain(|(_, partitions)| !partitions.is_empty());
        for (at, partitions) in &mut all {
            let seed = self.node(*at).seed;
            partitions.sort_by_key(|partition| mix64(seed ^ number(*partition)));
        }
        all
    }

    /// The least loaded member that is below its quota and satisfies `holds`.
    fn least_loaded(&self, holds: impl Fn(u16) -> bool) -> Option<u16> {
        self.underloaded.iter().map(|(_, _, at)| *at).find(|at| holds(*at))
    }

    /// Whether a member can join a set, replacing `leaving`, without a duplicate or a breach of the zone
    /// limit.
    fn fits(&self, at: u16, set: &[u16], leaving: Option<u16>) -> bool {
        let zone = self.node(at).zone;
        let mut in_zone = 0;
        for other in set.iter().filter(|other| Some(**other) != leaving) {
            if *other == at {
                return false;
            }
            in_zone += u32::from(self.node(*other).zone == zone);
        }
        in_zone < self.dc.zone_limit
    }

    fn add(&mut self, partition: usize, at: u16) {
        if let Some(set) = self.sets.get_mut(partition) {
            set.push(at);
        }
        self.count(at, 1);
    }

    fn replace(&mut self, partition: usize, leaving: u16, taker: u16) {
        let set = self.sets.get_mut(partition);
        if let Some(at) = set.and_then(|set| set.iter_mut().find(|at| **at == leaving)) {
            *at = taker;
        }
        self.count(leaving, -1);
        self.count(taker, 1);
    }

    /// Adjusts a member's replica count and its entry in `underloaded`.
    fn count(&mut self, at: u16, change: i32) {
        if let Some(entry) = self.underloaded_entry(at) {
            self.underloaded.remove(&entry);
        }
        if let Some(node) = self.dc.nodes.get_mut(usize::from(at)) {
            node.count = node.count.saturating_add_signed(change);
        }
        self.underloaded.extend(self.underloaded_entry(at));
    }

    /// A member's entry in `underloaded`, if it is below its quota.
    fn underloaded_entry(&self, at: u16) -> Option<(u64, u64, u16)> {
        let node = self.node(at);
        let tie = mix64(node.seed ^ u64::from(node.count));
        (node.count < node.quota).then(|| (self.load(at), tie, at))
    }

    /// A member's replica count divided by its quota, with 32 fractional bits.
    fn load(&self, at: u16) -> u64 {
        let node = self.node(at);
        (u64::from(node.count) << 32) / u64::from(node.quota.max(1))
    }

    fn excess(&self, at: u16) -> u32 {
        let node = self.node(at);
        node.count.saturating_sub(node.quota)
    }

    fn deficit(&self, at: u16) -> u32 {
        let node = self.node(at);
        node.quota.saturating_sub(node.count)
    }

    fn is_full(&self, set: &[u16]) -> bool {
        number(set.len()) >= u64::from(self.dc.replicas)
    }

    fn set_of(&self, partition: usize) -> &[u16] {
        self.sets.get(partition).map_or(&[], Vec::as_slice)
    }

    fn node(&self, at: u16) -> Node {
        self.dc.nodes.get(usize::from(at)).copied().unwrap_or_default()
    }

    fn all(&self) -> impl Iterator<Item = u16> + use<> {
        0..u16::try_from(self.dc.nodes.len()).unwrap_or(u16::MAX)
    }
}

fn number(count: usize) -> u64 {
    u64::try_from(count).unwrap_or(u64::MAX)
}
