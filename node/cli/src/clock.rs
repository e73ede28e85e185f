//! The wall clock of this machine, and its difference from the nodes'.

use anser_client::Client;
use indicatif::HumanDuration;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// Clocks that differ by more are wrong.
pub const CLOCK_ERROR_MS_MAX: u64 = 60_000;

/// The nodes' time, by which keys expire. The default assumes that this machine's clock is right.
#[derive(Clone, Copy, Debug, Default)]
pub struct NodesClock {
    /// How far the nodes are ahead of this machine.
    offset_ms: i64,
}

impl NodesClock {
    /// The client's present estimate.
    pub fn of(client: &Client) -> NodesClock {
        NodesClock {
            offset_ms: client.cluster_time_ms().cast_signed().saturating_sub(now_ms().cast_signed()),
        }
    }

    /// Asks the nodes. If none answers, the client's estimate stays.
    pub async fn sample(client: &Client) -> NodesClock {
        client.sample_cluster_time_ms().await;
        NodesClock::of(client)
    }

    #[cfg(test)]
    pub fn with_offset(offset_ms: i64) -> NodesClock {
        NodesClock { offset_ms }
    }

    pub fn now_ms(self) -> u64 {
        self.convert_ms(now_ms())
    }

    /// The nodes' time at a time of this machine.
    pub fn convert_ms(self, local_ms: u64) -> u64 {
        local_ms.saturating_add_signed(self.offset_ms)
    }
}

/// Describes the difference between the two clocks, if one of them is wrong.
pub fn disagreement(local_ms: u64, nodes_ms: u64) -> Option<String> {
    let error_ms = Some(local_ms.abs_diff(nodes_ms)).filter(|error_ms| *error_ms > CLOCK_ERROR_MS_MAX)?;
    let error = HumanDuration(Duration::from_millis(error_ms));
    let relation = if local_ms < nodes_ms { "behind" } else { "ahead of" };
    Some(format!("this machine's clock is {error} {relation} the nodes'"))
}

/// The local time, as Unix time in milliseconds.
pub fn now_ms() -> u64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since.as_millis()).unwrap_or(u64::MAX)
}
