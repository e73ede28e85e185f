//! Translates for the sessions of clients that speak an older protocol version.
//!
//! Requests need no translation, since a version only appends variants, and a client receives a new kind of
//! reply only to a new kind of request. This module holds the exceptions.

use crate::rejection::Rejection;
use anser_proto::Version;
use anser_proto::frame::{FRAME_BYTES_MAX, MERGED_FRAME_BYTES_MAX};

/// The rejection of a revoked certificate. Clients before 0.3.0 would report [`Rejection::Revoked`] as
/// "unreachable" instead of "not allowed".
pub(crate) fn revocation(client: Version) -> Rejection {
    if client < Version::THREE { Rejection::BadCertificate } else { Rejection::Revoked }
}

/// The largest frame that the client accepts. A larger reply becomes a refusal.
pub(crate) fn reply_bytes_max(client: Version) -> usize {
    if client < Version::THREE { FRAME_BYTES_MAX } else { MERGED_FRAME_BYTES_MAX }
}
