//! Translates for the sessions of clients that speak an older protocol version.
//!
//! Requests need no translation, since a version only appends variants, and a client receives a new kind of
//! reply only to a new kind of request. This module holds the exceptions.

use crate::rejection::Rejection;
use anser_proto::client::{ClientReply, Failure, Outcome};
use anser_proto::frame::{FRAME_BYTES_MAX, MERGED_FRAME_BYTES_MAX};
use anser_proto::{Body, Capability, Version};

/// The rejection of a revoked certificate. Clients before 0.3.0 would report [`Rejection::Revoked`] as
/// "unreachable" instead of "not allowed".
pub(crate) fn revocation(client: Version) -> Rejection {
    if client < Version::THREE { Rejection::BadCertificate } else { Rejection::Revoked }
}

/// The largest frame that the client accepts. A larger reply becomes a refusal.
pub(crate) fn reply_bytes_max(client: Version) -> usize {
    if client < Version::THREE { FRAME_BYTES_MAX } else { MERGED_FRAME_BYTES_MAX }
}

/// Rewrites a reply that the client could not decode.
pub(crate) fn translate_reply(client: Version, reply: &mut Body) {
    if let Body::ClientReply(ClientReply { outcome: Outcome::Failed(failure), .. }) = reply
        && let Failure::RevisionMismatch(mismatch) = failure
        && !client.supports(Capability::RevisionMismatch)
    {
        *failure = Failure::BadContext(mismatch.to_string());
    }
}
