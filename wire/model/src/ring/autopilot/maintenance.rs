//! Starts, counts down and ends the maintenance window.
//!
//! Invariant (I-231): the successor of a record with a window replaces no member, and removes none for being
//! dead unless an operator asks. Deliberately absent: clocks, which the proposer supplies.

use crate::ring::change::ChangeError;
use crate::ring::maintenance::{MAINTENANCE_MS_MAX, MaintenanceWindow};
use crate::ring::record::Record;

impl Record {
    /// Whether automatic replacement and removal are paused.
    pub fn is_in_maintenance(&self) -> bool {
        self.maintenance.is_some()
    }

    /// The next record, whose window is shorter by `elapsed_ms`, or has ended. `None` without a window.
    pub fn with_maintenance_elapsed(&self, elapsed_ms: u64) -> Option<Record> {
        let window = self.maintenance?;
        let left_ms = window.left_ms.saturating_sub(elapsed_ms);
        let maintenance = (left_ms > 0).then_some(MaintenanceWindow { left_ms, ..window });
        Some(Record {
            ring_version: self.ring_version.next(),
            prev: self.hash(),
            maintenance,
            ..self.clone()
        })
    }

    /// Sets the expected end of a window that has started or been counted down since `before`.
    pub fn set_maintenance_end(&mut self, before: &Record, wall_ms: u64) {
        if self.maintenance != before.maintenance
            && let Some(window) = &mut self.maintenance
        {
            window.ends_at_ms = wall_ms.saturating_add(window.left_ms);
        }
    }

    pub(in crate::ring) fn change_maintenance(&mut self, duration_ms: u64) -> Result<(), ChangeError> {
        if duration_ms > MAINTENANCE_MS_MAX {
            let rule = "maintenance lasts at most 7d; repeat the command later to extend it";
            return Err(ChangeError::Other(rule.into()));
        }
        let window = MaintenanceWindow { since: self.ring_version, left_ms: duration_ms, ends_at_ms: 0 };
        self.maintenance = (duration_ms > 0).then_some(window);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::id::NodeId;
    use crate::ring::samples::{changed, entry, genesis, node, settled};
    use crate::ring::{Change, ChangeId, Liveness, MemberChange, MemberState, RosterEntry};

    fn five() -> Record {
        genesis((1..=5).map(|id| entry(id, "dc1")).collect(), 8)
    }

    fn request(record: &Record, duration_ms: u64) -> Result<Option<Record>, ChangeError> {
        record.next(ChangeId(record.ring_version.0), &Change::Maintenance { duration_ms })
    }

    fn paused(record: &Record) -> Record {
        request(record, 1000).unwrap().unwrap()
    }

    fn fifth_is_dead(other: &NodeId) -> Liveness {
        if *other == node(5) { Liveness::LongDead } else { Liveness::Alive }
    }

    #[test]
    fn maintenance_is_bounded_and_outdates_no_plan() {
        assert!(matches!(request(&five(), MAINTENANCE_MS_MAX + 1), Err(ChangeError::Other(_))));
        assert_eq!(request(&five(), 0), Ok(None));
        let record = paused(&five());
        assert_eq!(record.since, five().since);
        assert!(!request(&record, 0).unwrap().unwrap().is_in_maintenance());
        assert!(record.with_maintenance_elapsed(999).unwrap().is_in_maintenance());
        assert!(!record.with_maintenance_elapsed(1000).unwrap().is_in_maintenance());
    }

    #[test]
    fn maintenance_pauses_replacement_also_by_a_joining_node() {
        for (record, replaces) in [(five(), true), (paused(&five()), false)] {
            let plan = record.plan_healing(fifth_is_dead, |_| None, |_| false);
            assert_eq!(plan.transitions.len(), usize::from(replaces));
            let RosterEntry { member, dc, zone, weight, .. } = entry(6, "dc1");
            let joined = changed(&record, 6, MemberChange::Join { member, dc, zone, weight });
            assert_eq!(joined.with_successors(&record, fifth_is_dead, |_| None).is_some(), replaces);
        }
    }

    #[test]
    fn maintenance_pauses_removal_but_not_a_return() {
        let healed = settled(five().with_transitions(&[(node(5), MemberState::Replaced)]).unwrap(), &[5]);
        let is_fifth = |other: &NodeId| *other == node(5);
        assert!(healed.without_replaced(is_fifth, is_fifth).is_some());
        assert!(paused(&healed).without_replaced(is_fifth, is_fifth).is_none());
        let plan = paused(&healed).plan_healing(|_| Liveness::Alive, |_| None, |_| false);
        assert_eq!(plan.transitions, [(node(5), MemberState::Serving)]);
    }
}
