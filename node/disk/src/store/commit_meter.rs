//! The metrics of group commits. They are registered once, since each lookup allocates.

use metrics::{Counter, Histogram, counter, histogram};

#[derive(Debug)]
pub(crate) struct CommitMeter {
    pub records: Histogram,
    pub seconds: Histogram,
    pub user_bytes: Counter,
    pub log_bytes: Counter,
}

impl CommitMeter {
    pub fn register() -> CommitMeter {
        CommitMeter {
            records: histogram!("anser_commit_batch"),
            seconds: histogram!("anser_commit_seconds"),
            user_bytes: counter!("anser_user_bytes_total"),
            log_bytes: counter!("anser_log_bytes_total"),
        }
    }
}
