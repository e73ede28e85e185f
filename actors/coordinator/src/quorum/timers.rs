//! The wake-up times of all operations, ordered so that the next one is found without a scan.
//!
//! An entry may be earlier than necessary. Its operation then wakes spuriously, and registers its next time.

use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use anser_proto::Tick;
use foldhash::fast::FixedState;
use hashbrown::HashMap;

/// Identifies an operation within this coordinator.
pub(crate) type OpNumber = u64;

/// Operations by number. The numbers are this coordinator's own, so a fixed seed is safe.
pub(crate) type OpMap<T> = HashMap<OpNumber, T, FixedState>;

/// The numbers in a map, oldest first. The map's own order differs between platforms.
pub(crate) fn numbers_of<T>(operations: &OpMap<T>) -> Vec<OpNumber> {
    let mut numbers: Vec<OpNumber> = operations.keys().copied().collect();
    numbers.sort_unstable();
    numbers
}

/// One entry per operation.
#[derive(Debug, Default)]
pub(crate) struct OpTimers(BTreeSet<(Tick, OpNumber)>);

impl OpTimers {
    pub fn add(&mut self, at: Tick, op: OpNumber) {
        self.0.insert((at, op));
    }

    pub fn remove(&mut self, at: Tick, op: OpNumber) {
        self.0.remove(&(at, op));
    }

    /// The earliest wake-up.
    pub fn next(&self) -> Option<Tick> {
        self.0.first().map(|(at, _)| *at)
    }

    /// Removes and returns the earliest operation that is due.
    pub fn pop_due(&mut self, now: Tick) -> Option<OpNumber> {
        let (at, _) = self.0.first()?;
        if *at > now {
            return None;
        }
        self.0.pop_first().map(|(_, op)| op)
    }

    #[cfg(test)]
    pub fn len(&self) -> usize {
        self.0.len()
    }
}

/// The earlier of two optional times.
pub(crate) fn earlier(a: Option<Tick>, b: Option<Tick>) -> Option<Tick> {
    match (a, b) {
        (Some(a), Some(b)) => Some(a.min(b)),
        (at, None) | (None, at) => at,
    }
}

/// Clears `at` and returns true if it is due.
pub(crate) fn take_due(at: &mut Option<Tick>, now: Tick) -> bool {
    at.take_if(|at| *at <= now).is_some()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn due_timers_fire_in_order_and_once() {
        let mut timers = OpTimers::default();
        timers.add(Tick(20), 1);
        timers.add(Tick(10), 2);
        timers.add(Tick(30), 3);
        timers.remove(Tick(20), 1);
        assert_eq!(timers.next(), Some(Tick(10)));
        assert_eq!(timers.pop_due(Tick(9)), None);
        assert_eq!(timers.pop_due(Tick(30)), Some(2));
        assert_eq!(timers.pop_due(Tick(30)), Some(3));
        assert_eq!((timers.pop_due(Tick(99)), timers.len()), (None, 0));
    }

    #[test]
    fn a_time_is_due_once() {
        let mut at = Some(Tick(5));
        assert!(!take_due(&mut at, Tick(4)));
        assert!(take_due(&mut at, Tick(5)));
        assert!(!take_due(&mut at, Tick(6)));
        assert_eq!(earlier(Some(Tick(2)), Some(Tick(1))), Some(Tick(1)));
        assert_eq!(earlier(None, Some(Tick(1))), Some(Tick(1)));
    }
}
