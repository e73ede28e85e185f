//! One partition that is being refilled: whom to read next, what is waited for, who did not give its page.

use super::sources::{Standing, standing};
use super::{Heard, OwnOp};
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use anser_model::level::Site;
use anser_model::{NodeId, PartitionId};
use anser_proto::replicate::{PagePlace, ReplicaReply};
use anser_proto::{Body, Tick};

/// How long a page may take at first, and at most after others were late. Progress notices extend the wait.
const PAGE_MS: u64 = 3_000;
const PAGE_MS_MAX: u64 = 48_000;
/// Between two pages of a partition: other work goes on beside it.
const PACE_MS: u64 = 4;
/// After a source that did not give its page, it is left alone for so long, doubled each time up to the longest.
const PAUSE_MS: u64 = 50;
const PAUSE_MS_MAX: u64 = 2000;
/// A source that has not given its page for so long is told of: a restart does not take as long.
const AWAITED_MS: u64 = 10_000;
/// Other replicas that can't be read are left out, if enough were, after so long: longer than any operation lasts, so that
/// none is under way any more that counted on what is lost.
const LEAVE_OUT_MS: u64 = 90_000;

/// What a partition waits for.
#[derive(Debug)]
enum Wait {
    /// The next page is asked for at this time.
    Pause(Tick),
    /// A page.
    Page { source: NodeId, op: OwnOp },
    /// So many of its keys that are not durable yet.
    Merge { source: NodeId, op: OwnOp, left: usize, more: bool, last: Option<PagePlace> },
}

/// A source that did not give its page.
#[derive(Clone, Copy, Debug)]
struct Trouble {
    times: u32,
    until: Tick,
    /// Since when it gives none, if that is its own doing.
    owes_since: Option<Tick>,
}

/// Whose fault it is that a page did not become durable here.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    /// It did not come.
    Source,
    /// It could not be merged.
    Own,
}

/// What comes next.
pub(super) enum Choice {
    /// The page of a source that is after this place.
    Read { source: NodeId, after: Option<PagePlace> },
    /// Enough was read.
    Complete,
    /// No source is to be asked now.
    Nothing,
}

/// See the module.
#[derive(Debug)]
pub(super) struct Work {
    read: BTreeSet<NodeId>,
    trouble: BTreeMap<NodeId, Trouble>,
    /// Who may hold something for this copy without being a replica, and was not read yet: they come first. None before the beginning.
    aside: Option<BTreeSet<NodeId>>,
    /// One of them that did not give its page.
    silent: Option<NodeId>,
    /// The source that is being read.
    present: Option<NodeId>,
    /// How many of each one's pages came too late: a large value on a slow link needs longer.
    late: BTreeMap<NodeId, u32>,
    /// Where the last page of each ended.
    ended: BTreeMap<NodeId, PagePlace>,
    wait: Wait,
}

impl Work {
    /// Nothing was read yet.
    pub fn new(now: Tick) -> Work {
        Work {
            read: BTreeSet::new(),
            trouble: BTreeMap::new(),
            aside: None,
            silent: None,
            present: None,
            late: BTreeMap::new(),
            ended: BTreeMap::new(),
            wait: Wait::Pause(now),
        }
    }

    /// When something is to be done.
    pub fn due(&self) -> Tick {
        match self.wait {
            Wait::Pause(at) => at,
            Wait::Page { op, .. } | Wait::Merge { op, .. } => op.until,
        }
    }

    /// Nodes are asked first that hold no copies of their own: `all` of them but those that are left out. One more that is to be.
    pub fn ask_aside(
        &mut self,
        left_out: &BTreeSet<NodeId>,
        all: impl FnOnce() -> BTreeSet<NodeId>,
    ) -> Option<NodeId> {
        let silent = self.silent.take();
        let aside = self.aside.get_or_insert_with(all);
        aside.retain(|node| !left_out.contains(node) && Some(*node) != silent);
        silent
    }

    /// The source did not give its page, or not all of it became durable: it is asked for that page again, after a while.
    fn failed(&mut self, source: NodeId, now: Tick, fault: Fault) {
        if fault == Fault::Source && self.aside.as_ref().is_some_and(|aside| aside.contains(&source)) {
            (self.silent, self.wait) = (Some(source), Wait::Pause(now));
            return;
        }
        let trouble =
            self.trouble.entry(source).or_insert(Trouble { times: 0, until: now, owes_since: None });
        trouble.owes_since = match fault {
            Fault::Source => trouble.owes_since.or(Some(now)),
            Fault::Own => None,
        };
        let pause_ms = doubled(PAUSE_MS, trouble.times, PAUSE_MS_MAX);
        trouble.times = trouble.times.saturating_add(1);
        trouble.until = now.plus_ms(pause_ms);
        self.wait = Wait::Pause(now);
    }

    /// A page that is still out has taken too long.
    pub fn give_up(&mut self, now: Tick) {
        match self.wait {
            Wait::Page { source, .. } => {
                let late = self.late.entry(source).or_default();
                *late = late.saturating_add(1);
                self.failed(source, now, Fault::Source);
            }
            Wait::Merge { source, .. } => self.failed(source, now, Fault::Own),
            Wait::Pause(_) => {}
        }
    }

    /// Decides what comes next, and until when there is nothing to do. The copy is that of `me`, to be refilled since then; the
    /// replicas are told for each way in which keyspaces are replicated.
    pub fn choose(
        &mut self,
        now: Tick,
        since: Tick,
        partition: PartitionId,
        me: &NodeId,
        profiles: &[Vec<Site>],
    ) -> Choice {
        let may_leave_out = now.since_us(since) >= LEAVE_OUT_MS * 1000;
        if let Some(source) = self.aside.iter().flatten().next().copied() {
            let pause = self.trouble.get(&source).map(|trouble| trouble.until).filter(|until| *until > now);
            if let Some(until) = pause {
                self.wait = Wait::Pause(until);
                return Choice::Nothing;
            }
            return Choice::Read { source, after: self.ended.get(&source).cloned() };
        }
        let is_complete = profiles.iter().all(|sites| match standing(sites, me, &self.read) {
            Standing::Short => false,
            Standing::Enough => may_leave_out,
            Standing::All => true,
        });
        if is_complete {
            return Choice::Complete;
        }
        let mut others: Vec<NodeId> =
            profiles.iter().flatten().map(|site| site.node).filter(|node| node != me).collect();
        others.retain(|node| !self.read.contains(node));
        // Where one source was left, it goes on; else the partitions begin with different ones.
        let turn = usize::from(partition.0).checked_rem(others.len()).unwrap_or(0);
        others.rotate_left(turn);
        others.sort_by_key(|node| Some(*node) != self.present);
        let troubled = |node: &NodeId| self.trouble.get(node).is_some_and(|trouble| trouble.until > now);
        match others.iter().copied().find(|node| !troubled(node)) {
            Some(source) => Choice::Read { source, after: self.ended.get(&source).cloned() },
            None => {
                let first =
                    others.iter().filter_map(|node| self.trouble.get(node)).map(|trouble| trouble.until);
                self.wait = Wait::Pause(first.min().unwrap_or(now.plus_ms(PAUSE_MS_MAX)));
                Choice::Nothing
            }
        }
    }

    /// How long a source's next page may take.
    pub fn page_ms(&self, source: &NodeId) -> u64 {
        doubled(PAGE_MS, self.late.get(source).copied().unwrap_or(0), PAGE_MS_MAX)
    }

    /// A source is asked for its next page.
    pub fn ask(&mut self, source: NodeId, op: OwnOp) {
        self.present = Some(source);
        self.wait = Wait::Page { source, op };
    }

    /// The page request that this node has not answered yet, if any.
    pub fn request_to(&mut self, node: NodeId) -> Option<&mut OwnOp> {
        match &mut self.wait {
            Wait::Page { source, op } if *source == node => Some(op),
            Wait::Page { .. } | Wait::Pause(_) | Wait::Merge { .. } => None,
        }
    }

    /// See [`super::Rebuild::hear`].
    pub fn hear(&mut self, now: Tick, from: NodeId, seq: u64, body: Body) -> Heard {
        match (&mut self.wait, body) {
            (Wait::Page { source, op }, Body::Replicated(ReplicaReply::Page { entries, more }))
                if op.seq == seq && *source == from =>
            {
                Heard::Page { entries, more, gc_generation: op.gc_generation }
            }
            (Wait::Merge { op, left, .. }, Body::Replicated(ReplicaReply::Durable)) if op.seq == seq => {
                *left = left.saturating_sub(1);
                if *left == 0 && self.merged(now) { Heard::GoOn } else { Heard::Nothing }
            }
            (Wait::Page { source, op }, Body::Refused(_)) if op.seq == seq => {
                let source = *source;
                self.failed(source, now, Fault::Source);
                Heard::GoOn
            }
            // There is no room here just now. What was merged of the page stays.
            (Wait::Merge { source, op, .. }, Body::Refused(_)) if op.seq == seq => {
                let source = *source;
                self.failed(source, now, Fault::Own);
                Heard::Nothing
            }
            // Late, or of an earlier attempt.
            (Wait::Pause(_) | Wait::Page { .. } | Wait::Merge { .. }, _) => Heard::Nothing,
        }
    }

    /// So many entries of the page that came are merged. Not if it has no end to go on from.
    pub fn merge(&mut self, now: Tick, op: OwnOp, left: usize, more: bool, last: Option<PagePlace>) -> bool {
        let Wait::Page { source, .. } = self.wait else { return false };
        let goes_on = !more || last.is_some();
        if goes_on {
            self.wait = Wait::Merge { source, op, left, more, last };
        } else {
            self.failed(source, now, Fault::Source);
        }
        goes_on
    }

    /// A page is durable here: the next one comes after a while, or the next source at once.
    pub fn merged(&mut self, now: Tick) -> bool {
        let Wait::Merge { source, more, last, .. } = &mut self.wait else { return false };
        let (source, more, last) = (*source, *more, last.take());
        self.trouble.remove(&source);
        if more {
            self.ended.extend(last.map(|place| (source, place)));
            self.wait = Wait::Pause(now.plus_ms(PACE_MS));
        } else {
            if !self.aside.as_mut().is_some_and(|aside| aside.remove(&source)) {
                self.read.insert(source);
            }
            self.present = None;
            self.wait = Wait::Pause(now);
        }
        !more
    }

    /// The sources that have not given their pages for long.
    pub fn owing(&self, now: Tick) -> impl Iterator<Item = &NodeId> {
        let owes_long = move |trouble: &Trouble| {
            trouble.owes_since.is_some_and(|since| now.since_us(since) >= AWAITED_MS * 1000)
        };
        self.trouble.iter().filter(move |(_, trouble)| owes_long(trouble)).map(|(node, _)| node)
    }
}

/// A pause, doubled so many times, up to the longest.
pub(super) fn doubled(pause_ms: u64, times: u32, longest_ms: u64) -> u64 {
    2u64.checked_pow(times).map_or(longest_ms, |factor| pause_ms.saturating_mul(factor).min(longest_ms))
}

#[cfg(test)]
mod tests {
    use super::*;
    use anser_model::GcGeneration;

    #[test]
    fn a_source_whose_pages_come_late_gets_longer() {
        let (mut work, source) = (Work::new(Tick(0)), NodeId([1; 16]));
        for page_ms in [3_000, 6_000, 12_000, 24_000, 48_000, 48_000] {
            assert_eq!(work.page_ms(&source), page_ms);
            work.ask(source, OwnOp { seq: 1, gc_generation: GcGeneration(0), until: Tick(0) });
            work.give_up(Tick(0));
        }
    }
}
