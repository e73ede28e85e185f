//! Expiry times, and the commands that set them.

use super::{Parsed, Request, integer, is};
use crate::errors::{error, excerpt};
use crate::frame::Frame;
use crate::render::Shape;
use anser_model::types::operation::{Comparison, Expiry, KeyCommand, Presence};

/// The meaning of a time argument.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Unit {
    Seconds,
    Milliseconds,
    UnixSeconds,
    UnixMilliseconds,
}

impl Unit {
    /// The options of `SET` and `GETEX`.
    pub(super) const OPTIONS: [(&str, Unit); 4] = [
        ("ex", Unit::Seconds),
        ("px", Unit::Milliseconds),
        ("exat", Unit::UnixSeconds),
        ("pxat", Unit::UnixMilliseconds),
    ];

    /// `None` if the Unix time in milliseconds overflows. A relative time stays relative, so that only the
    /// executing node's clock matters.
    fn expiry(self, time: i64, now_ms: u64) -> Option<Expiry> {
        let is_seconds = matches!(self, Unit::Seconds | Unit::UnixSeconds);
        let ms = u64::try_from(time.checked_mul(if is_seconds { 1000 } else { 1 })?).unwrap_or(0);
        if ms == 0 || matches!(self, Unit::UnixSeconds | Unit::UnixMilliseconds) {
            return Some(Expiry::AtMs(ms));
        }
        i64::try_from(ms.checked_add(now_ms)?).is_ok().then_some(Expiry::AfterMs(ms))
    }
}

/// The expiry time of a string command, which must be positive.
pub(super) fn positive(request: &Request, text: &[u8], unit: Unit) -> Result<Expiry, Frame> {
    let time = integer(text)?;
    if time <= 0 {
        return Err(invalid(request));
    }
    unit.expiry(time, request.now_ms()).ok_or_else(|| invalid(request))
}

fn invalid(request: &Request) -> Frame {
    error(format_args!("invalid expire time in '{}' command", request.name))
}

pub(crate) fn expire(request: &Request, unit: Unit) -> Parsed {
    const OPTIONS: [&str; 4] = ["nx", "xx", "gt", "lt"];
    let options = request.rest(3);
    if let Some(unknown) = options.iter().find(|option| !OPTIONS.iter().any(|name| is(option, name))) {
        return Err(error(format_args!("Unsupported option {}", excerpt(unknown))));
    }
    let [nx, xx, gt, lt] = OPTIONS.map(|name| options.iter().any(|option| is(option, name)));
    if nx && (xx || gt || lt) {
        return Err(error("NX and XX, GT or LT options at the same time are not compatible"));
    }
    if gt && lt {
        return Err(error("GT and LT options at the same time are not compatible"));
    }
    let expiry = unit.expiry(request.integer(2)?, request.now_ms()).ok_or_else(|| invalid(request))?;
    let (presence, comparison) = requirements([nx, xx, gt, lt]);
    request.any_type(KeyCommand::Expire { expiry, presence, comparison }, Shape::Plain)
}

/// The meaning of compatible `NX`, `XX`, `GT` and `LT` options.
pub(super) fn requirements([nx, xx, gt, lt]: [bool; 4]) -> (Presence, Comparison) {
    let presence = match (nx, xx) {
        (true, _) => Presence::Absent,
        (false, true) => Presence::Present,
        (false, false) => Presence::Any,
    };
    let comparison = match (gt, lt) {
        (true, _) => Comparison::Greater,
        (false, true) => Comparison::Less,
        (false, false) => Comparison::Any,
    };
    (presence, comparison)
}
