//! A set of state machines by operation number, each with one timer.

use crate::quorum::timers::{OpMap, OpNumber, OpTimers, numbers_of};
use alloc::boxed::Box;
use alloc::vec::Vec;
use anser_proto::Tick;

/// The wake-up time of an entry without a timer.
pub(crate) const NEVER: Tick = Tick(u64::MAX);

#[derive(Debug)]
pub(crate) struct OpTable<T> {
    /// Each entry with the time under which it is registered in `timers`.
    entries: OpMap<(Tick, Box<T>)>,
    timers: OpTimers,
}

/// The timer of one entry.
pub(crate) struct EntryTimer<'a> {
    op: OpNumber,
    wakes_at: &'a mut Tick,
    timers: &'a mut OpTimers,
}

impl EntryTimer<'_> {
    /// Wakes the entry at `at` or earlier, but after `now`, so that a loop over due timers terminates.
    #[inline]
    pub fn wake_by(self, at: Tick, now: Tick) {
        let at = at.max(now.plus_us(1));
        if at < *self.wakes_at {
            self.timers.remove(*self.wakes_at, self.op);
            self.timers.add(at, self.op);
            *self.wakes_at = at;
        }
    }
}

impl<T> Default for OpTable<T> {
    fn default() -> OpTable<T> {
        OpTable { entries: OpMap::default(), timers: OpTimers::default() }
    }
}

impl<T> OpTable<T> {
    /// Adds an entry. As with [`EntryTimer::wake_by`], it wakes only after `now`.
    pub fn insert(&mut self, op: OpNumber, wakes_at: Tick, now: Tick, entry: Box<T>) {
        let wakes_at = wakes_at.max(now.plus_us(1));
        if wakes_at != NEVER {
            self.timers.add(wakes_at, op);
        }
        self.entries.insert(op, (wakes_at, entry));
    }

    pub fn get(&self, op: OpNumber) -> Option<&T> {
        self.entries.get(&op).map(|(_, entry)| &**entry)
    }

    pub fn get_mut(&mut self, op: OpNumber) -> Option<&mut T> {
        self.entries.get_mut(&op).map(|(_, entry)| &mut **entry)
    }

    pub fn remove(&mut self, op: OpNumber) -> Option<Box<T>> {
        let (wakes_at, entry) = self.entries.remove(&op)?;
        self.timers.remove(wakes_at, op);
        Some(entry)
    }

    pub fn numbers(&self) -> Vec<OpNumber> {
        numbers_of(&self.entries)
    }

    /// An entry, with the means to wake it earlier.
    pub fn get_with_timer(&mut self, op: OpNumber) -> Option<(&mut T, EntryTimer<'_>)> {
        let (wakes_at, entry) = self.entries.get_mut(&op)?;
        Some((entry, EntryTimer { op, wakes_at, timers: &mut self.timers }))
    }

    pub fn next_timeout(&self) -> Option<Tick> {
        self.timers.next()
    }

    /// The earliest entry that is due. It has no timer until [`EntryTimer::wake_by`] is called.
    pub fn pop_due(&mut self, now: Tick) -> Option<OpNumber> {
        let op = self.timers.pop_due(now)?;
        if let Some((wakes_at, _)) = self.entries.get_mut(&op) {
            *wakes_at = NEVER;
        }
        Some(op)
    }
}
