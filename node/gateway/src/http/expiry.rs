//! The expiry of a value: the parameter `ttl`, and the header that reads return and writes send back.
//!
//! The header is an absolute time, so that a value keeps its exact expiry however long its update takes.

use super::call::ApiCall;
use super::headers::single_header;
use super::problem::Problem;
use super::query::parse_duration;
use anser_proto::replace::EXPIRES_NEVER;
use axum::http::HeaderName;
use std::time::Duration;

pub(super) static EXPIRES_AT: HeaderName = HeaderName::from_static("anser-expires-at-ms");
/// A hundred years.
const TTL_MAX: Duration = Duration::from_secs(36_500 * 86_400);
/// September 2001. A smaller number is probably in seconds, and would silently delete the value.
const EXPIRES_AT_MS_MIN: u64 = 1_000_000_000_000;

/// The expiry that a write asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RequestedExpiry {
    KeyspaceDefault,
    After(Duration),
    /// Unix time in milliseconds, or [`EXPIRES_NEVER`].
    AtMs(u64),
}

impl RequestedExpiry {
    /// Takes the parameter or the header of a write.
    pub fn take(call: &mut ApiCall) -> Result<RequestedExpiry, Problem> {
        let ttl = call.query.duration("ttl", TTL_MAX)?;
        RequestedExpiry::new(ttl, "Anser-Expires-At-Ms", single_header(&call.headers, &EXPIRES_AT)?)
    }

    /// Parses the fields of an operation in a batch.
    pub fn of_fields(ttl: Option<&str>, expires_at_ms: Option<&str>) -> Result<RequestedExpiry, Problem> {
        let ttl = ttl.map(|text| parse_duration(text, TTL_MAX)).transpose();
        let ttl = ttl.map_err(|why| Problem::invalid(format!("ttl: {why}")))?;
        RequestedExpiry::new(ttl, "expires_at_ms", expires_at_ms)
    }

    /// `name` is the header or field that holds `time`.
    fn new(ttl: Option<Duration>, name: &str, time: Option<&str>) -> Result<RequestedExpiry, Problem> {
        match (ttl, time) {
            (None, None) => Ok(RequestedExpiry::KeyspaceDefault),
            (Some(ttl), None) => Ok(RequestedExpiry::After(ttl)),
            (None, Some("never")) => Ok(RequestedExpiry::AtMs(EXPIRES_NEVER)),
            (None, Some(text)) => {
                let at_ms = text.parse().ok().filter(|at_ms| *at_ms >= EXPIRES_AT_MS_MIN);
                let invalid =
                    || Problem::invalid(format!("{name}: expected a Unix time in milliseconds, or never"));
                at_ms.map(RequestedExpiry::AtMs).ok_or_else(invalid)
            }
            (Some(_), Some(_)) => Err(Problem::invalid(format!("send only one of ttl and {name}"))),
        }
    }

    /// The expiry time of a write that starts at `now_ms`; `None` for the keyspace's TTL.
    pub fn at_ms(self, now_ms: u64) -> Option<u64> {
        match self {
            RequestedExpiry::KeyspaceDefault => None,
            RequestedExpiry::After(ttl) => Some(now_ms + ttl.as_millis() as u64),
            RequestedExpiry::AtMs(at_ms) => Some(at_ms),
        }
    }
}
