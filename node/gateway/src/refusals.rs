//! Counts and logs the commands that the gateway refuses, since client libraries often swallow the errors.
//!
//! A refusal is an error that Redis would not have returned. Its reason follows from the error's class.

use anser_quic::LogLimiter;
use anser_resp::{ErrorClass, ErrorReply};
use metrics::{counter, gauge};
use std::net::SocketAddr;

const REFUSALS: &str = "anser_redis_refusals_total";
const LAST_REFUSAL: &str = "anser_redis_last_refusal_seconds";
/// The part of an error that is logged.
const TEXT_BYTES_MAX: usize = 512;
/// The error for an unknown command repeats its arguments from here on, and they may be secret.
const ARGUMENTS: &str = ", with args beginning with";

/// A class of refusals.
#[derive(Debug)]
#[non_exhaustive]
pub struct Reason {
    /// The value of the metrics' label.
    pub name: &'static str,
    /// The cause, and the operator's next step.
    pub remedy: &'static str,
    /// The errors that have this reason.
    classes: &'static [ErrorClass],
}

/// Libraries and exporters send these commands to detect features, and expect an error from many servers.
const PROBE: &str = "probe";

/// All reasons.
pub const REASONS: [Reason; 9] = [
    Reason {
        name: PROBE,
        remedy: "A client has asked for an optional feature of Redis. No action is needed.",
        classes: &[ErrorClass::Probe, ErrorClass::UnknownProbe],
    },
    Reason {
        name: "unsupported",
        remedy: "A client needs a command that Anser lacks. The log names it.",
        classes: &[ErrorClass::Unsupported, ErrorClass::UnknownCommand],
    },
    Reason {
        name: "no_keyspace",
        remedy: "A client has selected a database without a keyspace. Use `anser keyspace create`.",
        classes: &[ErrorClass::NoKeyspace],
    },
    Reason {
        name: "access",
        remedy: "A client lacks a grant, or is revoked. See `anser access --help`.",
        classes: &[ErrorClass::Access],
    },
    Reason {
        name: "disk_full",
        remedy: "Some replicas' disks are nearly full. Delete keys, or add space.",
        classes: &[ErrorClass::DiskFull],
    },
    Reason {
        name: "unavailable",
        remedy: "Replicas were down, slow or overloaded. See `anser cluster status`.",
        classes: &[ErrorClass::Unavailable],
    },
    Reason {
        name: "limit",
        remedy: "A value, collection, command or script exceeds a limit. The log names it.",
        classes: &[ErrorClass::Limit],
    },
    Reason {
        name: "not_linearizable",
        remedy: "A client needs a linearizable keyspace. Use `anser keyspace create NAME --mode linearizable`.",
        classes: &[ErrorClass::NotLinearizable],
    },
    Reason { name: "other", remedy: "The log has the error and its remedy.", classes: &[ErrorClass::Other] },
];

impl Reason {
    fn of(class: ErrorClass) -> Option<&'static Reason> {
        REASONS.iter().find(|reason| reason.classes.contains(&class))
    }

    /// Whether an application may be failing.
    pub fn needs_attention(&self) -> bool {
        self.name != PROBE
    }
}

pub(crate) fn register() {
    for reason in &REASONS {
        counter!(REFUSALS, "reason" => reason.name).increment(0);
        gauge!(LAST_REFUSAL, "reason" => reason.name).increment(0);
    }
}

/// Limits the log to one schedule per reason.
#[derive(Default)]
pub(crate) struct Refusals(LogLimiter<&'static str>);

impl Refusals {
    #[cold]
    pub(crate) fn report(&self, error: &ErrorReply, address: SocketAddr, database: u32, now_ms: u64) {
        let Some(class) = Reason::of(error.class) else { return };
        let reason = class.name;
        counter!(REFUSALS, "reason" => reason).increment(1);
        gauge!(LAST_REFUSAL, "reason" => reason).set((now_ms / 1000) as f64);
        let Some(suppressed) = self.0.admit(reason) else { return };
        let text = String::from_utf8_lossy(error.get(..TEXT_BYTES_MAX).unwrap_or(error));
        let error = text.split(ARGUMENTS).next().unwrap_or_default();
        if class.needs_attention() {
            tracing::warn!(reason, %address, database, suppressed, ?error, "refused a Redis command");
        } else {
            tracing::info!(reason, %address, database, suppressed, ?error, "refused an optional Redis command");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Reason;
    use crate::store::StoreError;
    use anser_model::types::operation::Rejection;
    use anser_resp::Frame;
    use bytes::Bytes;

    fn reason(frame: Frame) -> Option<&'static str> {
        Reason::of(frame.error_class().unwrap()).map(|reason| reason.name)
    }

    fn error_of(command: &'static str) -> Frame {
        anser_resp::parse(&command.split(' ').map(Bytes::from).collect::<Vec<_>>(), 0).unwrap_err()
    }

    #[test]
    fn only_errors_that_redis_lacks_have_a_reason() {
        for command in ["CLIENT MAINT_NOTIFICATIONS", "CLUSTER INFO", "SLOWLOG LEN", "MEMORY STATS"] {
            assert_eq!(reason(error_of(command)), Some("probe"), "{command}");
        }
        for command in ["GEOADD s", "JSON.GET k", "FUNCTION LOAD f"] {
            assert_eq!(reason(error_of(command)), Some("unsupported"), "{command}");
        }
        for error in [
            StoreError::Unavailable { needed: 2, alive: 1 },
            StoreError::TimedOut { needed: 0, answered: 0 },
            StoreError::WaitedTooLong,
            StoreError::Overloaded,
            StoreError::NotReady,
            StoreError::ReplicasNotReady,
        ] {
            assert_eq!(reason(error.frame()), Some("unavailable"), "{error}");
        }
        assert_eq!(reason(StoreError::DiskFull.frame()), Some("disk_full"));
        assert_eq!(reason(StoreError::Revoked("web".to_owned()).frame()), Some("access"));
        for rejection in [Rejection::CollectionTooLarge, Rejection::ReplyTooLarge] {
            assert_eq!(reason(rejection.into()), Some("limit"));
        }
        for error in [Rejection::WrongType.into(), error_of("GET"), error_of("SET k v EX 0")] {
            assert_eq!(reason(error), None);
        }
    }

    #[test]
    fn wording_of_an_error_does_not_make_it_a_refusal() {
        assert_eq!(reason(Frame::error("ERR rate limit exceeded; retry later")), None);
        assert_eq!(reason(error_of("EXPIRE k 1 linearizable")), None);
        assert_eq!(reason(error_of("BITFIELD k GET u64 0")), None);
    }
}
