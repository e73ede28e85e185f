//! Estimates the rate and the remaining time of a shard's rebuild.
//!
//! Keys are spread evenly, so the estimate counts partitions. Deliberately absent: bytes, since a lost
//! replica does not know how many it had.

use std::time::Instant;

/// The start of a rebuild.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RebuildProgress {
    started: Instant,
    /// The number of partitions that were left at that time.
    partitions: usize,
}

/// The pace of a rebuild since its start.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Estimate {
    pub(crate) partitions_per_hour: u64,
    pub(crate) seconds_left: u64,
}

impl RebuildProgress {
    /// The progress once the partitions to rebuild have changed from `was` to `left`. A further loss starts
    /// the estimate again.
    pub(crate) fn update(before: Option<Self>, was: usize, left: usize, now: Instant) -> Option<Self> {
        if left == 0 {
            return None;
        }
        if left <= was && before.is_some() {
            return before;
        }
        Some(RebuildProgress { started: now, partitions: left })
    }

    /// `None` until a partition has been rebuilt.
    pub(crate) fn estimate(&self, left: usize, now: Instant) -> Option<Estimate> {
        let done = self.partitions.checked_sub(left).filter(|done| *done > 0)?;
        let seconds_each = now.duration_since(self.started).as_secs_f64() / done as f64;
        Some(Estimate {
            partitions_per_hour: (3600.0 / seconds_each).round() as u64,
            seconds_left: (seconds_each * left as f64).ceil() as u64,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    #[test]
    fn estimate_follows_the_pace_since_the_last_loss() {
        let start = Instant::now();
        let mut progress = None;
        let mut was = 0;
        for (seconds, left, expected) in [
            (0, 100, None),
            (60, 100, None),
            (120, 80, Some((600, 480))),
            (180, 130, None),
            (240, 70, Some((3600, 70))),
            (300, 0, None),
            (9000, 10, None),
            (9030, 5, Some((600, 30))),
        ] {
            let now = start + Duration::from_secs(seconds);
            progress = RebuildProgress::update(progress, was, left, now);
            was = left;
            let expected = expected
                .map(|(partitions_per_hour, seconds_left)| Estimate { partitions_per_hour, seconds_left });
            assert_eq!(
                progress.and_then(|progress| progress.estimate(left, now)),
                expected,
                "at {seconds} s"
            );
        }
    }
}
