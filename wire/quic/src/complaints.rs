//! What is wrong with somebody who tries again and again: said at once, and then ever more seldom.
//!
//! Keeps: a log shows it and does not fill with it, whoever tries, and however often.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;
use tokio::time::Instant;

/// Between two words on it, doubled each time up to the longest.
const PAUSE: Duration = Duration::from_secs(60);
const PAUSE_MAX: Duration = Duration::from_secs(3600);
/// Remembered at most. With more of them, all are begun anew.
const KEPT_MAX: usize = 1024;

/// A log rate limiter, per offender `K` and reason.
pub(crate) struct Complaints<K = IpAddr>(Mutex<BTreeMap<(K, &'static str), Told>>);

impl<K> Default for Complaints<K> {
    fn default() -> Complaints<K> {
        Complaints(Mutex::default())
    }
}

struct Told {
    next: Instant,
    pause: Duration,
    /// How often it was not said since.
    unsaid: u64,
}

impl<K: Copy + Ord> Complaints<K> {
    /// Whether to say it now; then how often it was not said since the last time.
    pub fn due(&self, of: K, why: &'static str) -> Option<u64> {
        let now = Instant::now();
        let mut known = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if known.len() >= KEPT_MAX && !known.contains_key(&(of, why)) {
            known.clear();
        }
        let told = known.entry((of, why)).or_insert(Told { next: now, pause: PAUSE, unsaid: 0 });
        if now < told.next {
            told.unsaid += 1;
            return None;
        }
        told.next = now + told.pause;
        told.pause = (told.pause * 2).min(PAUSE_MAX);
        Some(std::mem::take(&mut told.unsaid))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn who_tries_for_ever_is_complained_of_ever_more_seldom() {
        let complaints: Complaints = Complaints::default();
        let mut said = Vec::new();
        for second in 0..1000 {
            said.extend(complaints.due([127, 0, 0, 1].into(), "bad hello").map(|unsaid| (second, unsaid)));
            tokio::time::advance(Duration::from_secs(1)).await;
        }
        assert_eq!(said, [(0, 0), (60, 59), (180, 119), (420, 239), (900, 479)]);
        assert_eq!(complaints.due([127, 0, 0, 1].into(), "oneself"), Some(0), "something else");
        for host in 0..10 * KEPT_MAX {
            let host = u32::try_from(host).unwrap().to_be_bytes();
            assert_eq!(complaints.due(host.into(), "bad hello"), Some(0));
        }
        assert!(complaints.0.lock().unwrap().len() <= KEPT_MAX);
    }
}
