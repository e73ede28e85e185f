//! A sample and a name for each objection.

use crate::Body;
use crate::client::{ClientReply, Outcome};
use crate::keyspace_limit::KeyspaceLimit;
use crate::objection::Objection;
use anser_model::types::operation::Rejection;
use anser_model::{Hlc, KeyspaceName};

pub(super) fn samples() -> Vec<Body> {
    let objections = [
        Objection::LostPage,
        Objection::TooManyPages { mib: 64 },
        Objection::TooManyCommands,
        Objection::Unreadable(Rejection::ReplyTooLarge),
        Objection::BoundTooLong,
        Objection::OutsideRing,
        Objection::Grouped(KeyspaceName::default()),
        Objection::InvalidStep,
        Objection::Reserved,
        Objection::InvalidSnapshot,
        Objection::ExtensionUnsupported,
        Objection::NoRoomForAnyAttempt,
        Objection::KeyspaceFull { keyspace: KeyspaceName::default(), limit: KeyspaceLimit::Margin },
    ];
    let reply =
        |objection: Objection| ClientReply { clock: Hlc(7), outcome: Outcome::Failed(objection.into()) };
    objections.map(reply).map(Body::ClientReply).into()
}

pub(super) fn name(objection: &Objection) -> &'static str {
    match objection {
        Objection::LostPage => "lost page",
        Objection::TooManyPages { .. } => "too many pages",
        Objection::TooManyCommands => "too many commands",
        Objection::Unreadable(_) => "unreadable",
        Objection::BoundTooLong => "bound too long",
        Objection::OutsideRing => "outside ring",
        Objection::Grouped(_) => "grouped",
        Objection::InvalidStep => "invalid step",
        Objection::Reserved => "reserved",
        Objection::InvalidSnapshot => "invalid snapshot",
        Objection::ExtensionUnsupported => "extension unsupported",
        Objection::DamagedKey => "damaged key",
        Objection::NoRoomForAnyAttempt => "no room for any attempt",
        Objection::KeyspaceFull { .. } => "keyspace full",
    }
}
