//! Capped exponential backoff, shared by every retry loop.
//!
//! Callers keep their own retry count and add jitter where they need it.

/// The delay after `retries` earlier delays: `first`, doubled for each of them, and at most `max`.
///
/// The result has the unit of `first` and `max`.
pub fn backoff(first: u64, max: u64, retries: u32) -> u64 {
    first.saturating_mul(2u64.saturating_pow(retries)).min(max)
}

#[cfg(test)]
mod tests {
    use super::backoff;

    #[test]
    fn delay_doubles_up_to_the_cap_and_never_overflows() {
        let delays = [0, 1, 2, 3, 64, u32::MAX].map(|retries| backoff(100, 500, retries));
        assert_eq!(delays, [100, 200, 400, 500, 500, 500]);
    }
}
