//! The wake-up times of all operations, ordered so that the next one is found without a scan.
//!
//! An entry may be earlier than necessary. Its operation then wakes spuriously, and registers its next time.

use alloc::collections::BTreeMap;
use alloc::collections::btree_map::Entry;
use alloc::vec::Vec;
use anser_proto::Tick;
use foldhash::fast::FixedState;
use hashbrown::HashMap;
use smallvec::SmallVec;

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

/// One entry per operation. The operations of a batch mostly have the same time, and then share a timer. Its
/// operations are sorted, and it has at least one.
#[derive(Debug, Default)]
pub(crate) struct OpTimers(BTreeMap<Tick, SmallVec<[OpNumber; 2]>>);

impl OpTimers {
    pub fn add(&mut self, at: Tick, op: OpNumber) {
        let operations = self.0.entry(at).or_default();
        if operations.last() < Some(&op) {
            operations.push(op);
        } else if let Err(position) = operations.binary_search(&op) {
            operations.insert(position, op);
        }
    }

    pub fn remove(&mut self, at: Tick, op: OpNumber) {
        let Entry::Occupied(mut timer) = self.0.entry(at) else { return };
        let Ok(position) = timer.get().binary_search(&op) else { return };
        timer.get_mut().remove(position);
        if timer.get().is_empty() {
            timer.remove();
        }
    }

    /// The earliest wake-up.
    pub fn next(&self) -> Option<Tick> {
        self.0.keys().next().copied()
    }

    /// Removes and returns the earliest operation that is due.
    pub fn pop_due(&mut self, now: Tick) -> Option<OpNumber> {
        let (&at, operations) = self.0.first_key_value().filter(|(at, _)| **at <= now)?;
        let op = *operations.first()?;
        self.remove(at, op);
        Some(op)
    }

    #[cfg(test)]
    pub fn len(&self) -> usize {
        self.0.values().map(SmallVec::len).sum()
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
    fn operations_with_the_same_time_fire_oldest_first() {
        let mut timers = OpTimers::default();
        [3, 5, 1, 4, 3, 2].into_iter().for_each(|op| timers.add(Tick(10), op));
        timers.remove(Tick(10), 4);
        timers.remove(Tick(10), 9);
        assert!(core::iter::from_fn(|| timers.pop_due(Tick(10))).eq([1, 2, 3, 5]));
        assert_eq!(timers.next(), None);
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
