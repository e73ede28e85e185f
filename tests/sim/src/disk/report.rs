//! What a disk has observed of the damage that its redundancy must absorb.

use crate::recorder::Situation;
use std::cell::RefCell;
use std::rc::Rc;

/// The observations since the last report.
#[derive(Debug, Default)]
pub(crate) struct DamageReport {
    /// Whether data was read that had to survive some damage or a crash.
    pub has_checks: bool,
    /// The first such item that was unreadable or wrong.
    pub casualty: Option<String>,
    /// The verdict on each recovery of a protected log.
    pub log_recoveries: Vec<Result<(), String>>,
    pub situations: Vec<Situation>,
}

/// Collects the report. The parts of a disk share it.
#[derive(Clone, Debug, Default)]
pub(super) struct Reporter(Rc<RefCell<DamageReport>>);

impl Reporter {
    /// Records the read of an item that must have survived.
    pub fn check(&self, has_survived: bool, item: impl FnOnce() -> String) {
        let mut report = self.0.borrow_mut();
        report.has_checks = true;
        if !has_survived {
            report.casualty.get_or_insert_with(item);
        }
    }

    pub fn note_log_recovery(&self, verdict: Result<(), String>) {
        self.0.borrow_mut().log_recoveries.push(verdict);
    }

    pub fn has_casualty(&self) -> bool {
        self.0.borrow().casualty.is_some()
    }

    /// Records a situation if it occurs.
    pub fn sometimes_if(&self, situation: Situation, occurs: bool) {
        if occurs {
            self.0.borrow_mut().situations.push(situation);
        }
    }

    pub fn take(&self) -> DamageReport {
        self.0.take()
    }
}
