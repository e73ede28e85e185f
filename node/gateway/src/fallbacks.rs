//! Counts and logs the `MULTI` blocks that `[redis] multi = "auto"` runs per key, since their clients cannot
//! tell.

use anser_quic::LogLimiter;
use metrics::counter;
use std::net::SocketAddr;

const FALLBACKS: &str = "anser_redis_multi_fallbacks_total";

/// Why a block on several keys of a linearizable keyspace cannot be a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fallback {
    /// Its client may not write, and so may not lock.
    ReadGrant,
    /// It has a command on the whole keyspace.
    Commands,
    /// Its keys or writes exceed a limit of transactions.
    Size,
    /// The values of its keys exceed the read limit of transactions.
    ReadLimit,
}

impl Fallback {
    const ALL: [Fallback; 4] = [Fallback::ReadGrant, Fallback::Commands, Fallback::Size, Fallback::ReadLimit];

    /// The value of the metric's label.
    fn name(self) -> &'static str {
        match self {
            Fallback::ReadGrant => "read_grant",
            Fallback::Commands => "commands",
            Fallback::Size => "size",
            Fallback::ReadLimit => "read_limit",
        }
    }

    fn remedy(self) -> &'static str {
        match self {
            Fallback::ReadGrant => "a transaction needs a write grant, even if it only reads",
            Fallback::Commands => "send commands on all keys, such as DBSIZE, outside the block",
            Fallback::Size => "split the block, so that it has fewer keys and writes less",
            Fallback::ReadLimit => "split the block, so that the values of its keys are smaller in all",
        }
    }
}

pub(crate) fn register() {
    for fallback in Fallback::ALL {
        counter!(FALLBACKS, "reason" => fallback.name()).increment(0);
    }
}

/// Limits the log to one schedule per reason.
#[derive(Default)]
pub(crate) struct FallbackLog(LogLimiter<&'static str>);

impl FallbackLog {
    pub(crate) fn report(&self, fallback: Fallback, keys: usize, address: SocketAddr, database: u32) {
        let reason = fallback.name();
        counter!(FALLBACKS, "reason" => reason).increment(1);
        let Some(suppressed) = self.0.admit(reason) else { return };
        let remedy = fallback.remedy();
        tracing::warn!(reason, keys, %address, database, suppressed, remedy, "a MULTI block is atomic only per key");
    }
}
