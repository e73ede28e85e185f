//! One sample of every message with which a node joins or leaves by itself.

use super::samples::node;
use crate::Body;
use crate::admin::{AdminReply, AdminRequest, Departure};
use crate::client::{ClientReply, ClientRequest, Outcome};
use crate::quorum::gossip::Gossip;
use crate::quorum::join::{JoinReply, JoinRequest, JoinStatus};
use anser_model::ring::{
    Change, ChangeId, DcName, JoinPolicy, JoinPolicyChange, JoinRefusal, NamePattern, NodeName, Weight,
    ZoneName,
};
use anser_model::{DirectoryId, Hlc, RingVersion};
use core::num::NonZeroU16;

const MAX_NODES: NonZeroU16 = NonZeroU16::new(300).unwrap();

fn dc() -> DcName {
    DcName::new("dc1").unwrap()
}

pub(super) fn samples() -> Vec<Body> {
    let request = JoinRequest {
        name: NodeName::new("n6").unwrap(),
        directory: DirectoryId([6; 16]),
        dc: dc(),
        zone: ZoneName::new("z1").unwrap(),
        weight: Weight::default(),
    };
    let refusals = [
        JoinRefusal::RemovedKey,
        JoinRefusal::RevokedName,
        JoinRefusal::UnknownDc,
        JoinRefusal::NameMismatch,
        JoinRefusal::NameTaken,
        JoinRefusal::Full(MAX_NODES),
    ];
    let replies = [
        JoinReply::Member,
        JoinReply::Redirect { node: node(3), address: "10.1.2.3:7400".parse().unwrap() },
        JoinReply::Status(JoinStatus::Pending),
        JoinReply::Status(JoinStatus::AwaitingReplacement),
    ];
    let replies = replies.into_iter().chain(refusals.map(JoinStatus::Refused).map(JoinReply::Status));
    let requests = [Gossip::Join(Box::new(request.clone())), Gossip::Withdraw(Box::new(request))];
    let gossip = requests.into_iter().chain(replies.map(Gossip::JoinReply));
    gossip.map(Body::Gossip).chain(policies()).chain(departures()).collect()
}

fn policies() -> Vec<Body> {
    let policy = JoinPolicy::new(NamePattern::new("auto-*").unwrap(), MAX_NODES);
    let change = |change| {
        Body::Admin(AdminRequest::ChangeRing { id: ChangeId(300), change: Change::JoinPolicy(change) })
    };
    let outcome = Outcome::JoinPolicies(vec![(dc(), policy.clone())]);
    vec![
        change(JoinPolicyChange::Set(dc(), policy)),
        change(JoinPolicyChange::Clear(dc())),
        change(JoinPolicyChange::ClearAll),
        Body::Client(ClientRequest::DescribeJoinPolicies),
        Body::ClientReply(ClientReply { clock: Hlc::from_ms(300), outcome }),
    ]
}

fn departures() -> Vec<Body> {
    let all = [
        Departure::NoCluster,
        Departure::Staying { ring_version: RingVersion(300) },
        Departure::Leaving { replicas: 300, blockers: vec!["n2 is down".into()] },
        Departure::Removed,
    ];
    let replies = all.map(AdminReply::Departure).map(Body::AdminReply);
    [AdminRequest::DescribeDeparture, AdminRequest::Withdraw]
        .into_iter()
        .map(Body::Admin)
        .chain(replies)
        .collect()
}

/// The name of a reply's sample.
pub(super) fn reply_name(reply: &JoinReply) -> &'static str {
    match reply {
        JoinReply::Member => "join reply member",
        JoinReply::Redirect { .. } => "join reply redirect",
        JoinReply::Status(JoinStatus::Pending) => "join reply pending",
        JoinReply::Status(JoinStatus::AwaitingReplacement) => "join reply awaiting replacement",
        JoinReply::Status(JoinStatus::Refused(refusal)) => match refusal {
            JoinRefusal::RemovedKey => "join reply removed key",
            JoinRefusal::RevokedName => "join reply revoked name",
            JoinRefusal::UnknownDc => "join reply unknown dc",
            JoinRefusal::NameMismatch => "join reply name mismatch",
            JoinRefusal::NameTaken => "join reply name taken",
            JoinRefusal::Full(_) => "join reply full",
            other => panic!("{other:?} has no name"),
        },
    }
}
