//! Shows the completed share of a pass: on its progress bar, or without a terminal in occasional lines.

use crate::output;
use indicatif::ProgressBar;
use std::time::{Duration, Instant};

/// The shortest time between two lines.
const LINE_INTERVAL: Duration = Duration::from_secs(10);

pub(super) struct ShareMeter {
    pub bar: ProgressBar,
    label: &'static str,
    total: u64,
    done: u64,
    percent: u64,
    printed_at: Instant,
}

impl ShareMeter {
    pub fn new(label: &'static str, total: u64, bar: ProgressBar) -> ShareMeter {
        ShareMeter { bar, label, total: total.max(1), done: 0, percent: 0, printed_at: Instant::now() }
    }

    pub fn add(&mut self, amount: u64) {
        self.done += amount;
        let percent = self.done.saturating_mul(100) / self.total;
        if std::mem::replace(&mut self.percent, percent) == percent {
            return;
        }
        self.bar.set_message(format!("{percent}%"));
        if self.bar.is_hidden() && self.printed_at.elapsed() >= LINE_INTERVAL {
            output::note(&format!("{}: {percent}%", self.label));
            self.printed_at = Instant::now();
        }
    }
}
