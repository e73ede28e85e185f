//! The restart policy's decisions: the backoff after a panic, and whether the actor counts as down.

use crate::config::RestartPolicy;
use anser_model::backoff;
use anser_proto::Tick;
use std::collections::VecDeque;

/// Most panics that are remembered, which also caps a policy's `restarts_max`.
const RECENT_MAX: usize = 64;

/// The phase in which an actor panicked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PanicPhase {
    /// A step panicked.
    Panic,
    /// The factory panicked.
    Build,
    /// Carrying out the effects panicked.
    Effects,
}

impl PanicPhase {
    pub(crate) const ALL: [PanicPhase; 3] = [PanicPhase::Panic, PanicPhase::Build, PanicPhase::Effects];

    /// The name in metrics and logs.
    pub(crate) fn name(self) -> &'static str {
        match self {
            PanicPhase::Panic => "panic",
            PanicPhase::Build => "build",
            PanicPhase::Effects => "effects",
        }
    }
}

/// The response to a panic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct RestartPlan {
    /// Delay before the restart.
    pub(crate) pause_ms: u64,
    /// Set if the actor exceeded its restart limit: it counts as down until then.
    pub(crate) down_until: Option<Tick>,
}

/// The times of recent panics.
#[derive(Debug, Default)]
pub(crate) struct RecentPanics {
    recent: VecDeque<Tick>,
}

impl RecentPanics {
    /// Records a panic, and decides the response.
    pub(crate) fn crashed(&mut self, policy: &RestartPolicy, now: Tick) -> RestartPlan {
        let window_us = policy.window_ms.saturating_mul(1000);
        self.recent.push_back(now);
        while self.recent.len() > RECENT_MAX
            || self.recent.front().is_some_and(|first| now.since_us(*first) > window_us)
        {
            self.recent.pop_front();
        }
        let crashes = u32::try_from(self.recent.len()).unwrap_or(u32::MAX);
        let limit = policy.restarts_max.min(RECENT_MAX as u32 - 1);
        RestartPlan {
            pause_ms: backoff(policy.backoff_min_ms, policy.backoff_max_ms, crashes.saturating_sub(1)),
            down_until: (crashes > limit).then(|| now.plus_us(window_us)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const POLICY: RestartPolicy =
        RestartPolicy { backoff_min_ms: 50, backoff_max_ms: 1000, restarts_max: 3, window_ms: 10_000 };

    #[test]
    fn backoff_doubles_and_too_many_panics_count_as_down() {
        let mut panics = RecentPanics::default();
        let plans: Vec<(u64, bool)> = (0..7)
            .map(|nth| {
                let plan = panics.crashed(&POLICY, Tick::default().plus_ms(nth));
                (plan.pause_ms, plan.down_until.is_some())
            })
            .collect();
        let expected =
            [(50, false), (100, false), (200, false), (400, true), (800, true), (1000, true), (1000, true)];
        assert_eq!(plans, expected);
    }

    #[test]
    fn panics_older_than_the_window_are_forgotten() {
        let mut panics = RecentPanics::default();
        for nth in 0..100 {
            let plan = panics.crashed(&POLICY, Tick::default().plus_ms(nth * 10_001));
            assert_eq!(plan, RestartPlan { pause_ms: 50, down_until: None });
        }
    }

    #[test]
    fn memory_of_panics_is_bounded() {
        let mut panics = RecentPanics::default();
        for _ in 0..1000 {
            let plan = panics.crashed(&POLICY, Tick(5));
            assert!(plan.pause_ms <= POLICY.backoff_max_ms);
        }
        assert_eq!(panics.recent.len(), RECENT_MAX);
    }
}
