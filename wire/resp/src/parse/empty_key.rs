//! The empty key, which Redis allows. It cannot be stored, so it is always absent.
//!
//! Invariant (I-277): a command that may store data under it is refused, and never silently dropped.

use super::{Parsed, key};
use crate::action::Action;
use crate::combine::{Combination, Combine, OmittedParts};
use crate::errors;
use crate::frame::Frame;
use anser_model::key::{BadKey, VALUE_BYTES_MAX};
use anser_model::types::operation::{Command, Environment, Reply, Revision, apply};
use bytes::Bytes;

/// No reply for an absent key depends on these values.
const ENVIRONMENT: Environment = Environment {
    next_revision: Revision(1),
    now_ms: 0,
    default_ttl_ms: None,
    writer: 0,
    value_bytes_max: VALUE_BYTES_MAX,
    can_page: false,
};

/// The reply of a command on the empty key.
pub(super) fn reply(command: &Command) -> Result<Reply, Frame> {
    if command.stores_data() || command.creates_empty_stream() {
        return Err(errors::limit(BadKey::Empty));
    }
    Ok(apply(command, None, &ENVIRONMENT).0)
}

/// The same command on several keys, of which only those with a name get a part.
pub(super) fn on_other_keys(names: &[Bytes], command: &Command, whole: Combine) -> Parsed {
    let reply = reply(command)?;
    let is_omitted = names.iter().map(Bytes::is_empty).collect();
    let combine = Combine(Combination::Omitting(Box::new(OmittedParts { whole, is_omitted, reply })));
    let mut parts = Vec::new();
    for name in names.iter().filter(|name| !name.is_empty()) {
        parts.push((key(name)?, command.clone()));
    }
    if parts.is_empty() {
        return Ok(Action::Reply(combine.frame(Vec::new())));
    }
    Ok(Action::Keys { parts, combine })
}
