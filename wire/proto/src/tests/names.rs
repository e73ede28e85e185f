//! The name of every message variant in `golden.txt`. A new variant does not compile until it has one.

use super::register::{action_name, reply_name};
use super::snapshot_samples::{self, pin_action_name, pin_reply_name};
use crate::admin::{AdminReply, AdminRequest, Departure, NotChanged};
use crate::client::{ClientRequest, ContextArg, Failure, Outcome};
use crate::gateway::{GatewayReply, GatewayRequest};
use crate::indirect::Content;
use crate::pubsub::{ChannelReply, ChannelRequest};
use crate::queries::scan::WantedStates;
use crate::quorum::gossip::Gossip;
use crate::quorum::sync::{KeyRange, SyncReply, SyncRequest};
use crate::replicate::{ReadMode, ReplicaReply, ReplicaRequest};
use crate::types::update::Batch;
use crate::{Body, Refusal};
use anser_model::ring::{AccessAction, Change, ChangeError, JoinPolicyChange};
use anser_model::state::Supersedes;
use anser_model::types::operation::Command;

/// Names a message by its innermost distinguishing variant.
pub(super) fn name(body: &Body) -> String {
    match body {
        Body::Gossip(gossip) => format!("gossip {}", gossip_name(gossip)),
        Body::Replicate(request) => match request {
            ReplicaRequest::MintVersion { write, .. } => match write.seen {
                Supersedes::Token { .. } => "replicate mint token".into(),
                Supersedes::Present => "replicate mint present".into(),
                Supersedes::Nothing => "replicate mint nothing".into(),
                Supersedes::Older => "replicate mint older".into(),
                Supersedes::Ordered => "replicate mint ordered".into(),
            },
            ReplicaRequest::StoreState { .. } => "replicate store".into(),
            ReplicaRequest::PurgeState { .. } => "replicate forget".into(),
            ReplicaRequest::TrimContext { .. } => "replicate trim context".into(),
            ReplicaRequest::ReadState { want: ReadMode::Full, .. } => "replicate read full".into(),
            ReplicaRequest::ReadState { want: ReadMode::Digest, .. } => "replicate read digest".into(),
            ReplicaRequest::ReadState { want: ReadMode::Stamp, .. } => "replicate read stamp".into(),
            ReplicaRequest::ReadPage { after: None, .. } => "replicate read first page".into(),
            ReplicaRequest::ReadPage { after: Some(_), .. } => "replicate read next page".into(),
            ReplicaRequest::ListKeys(request) => match request.states {
                WantedStates::None => "replicate list fingerprints".into(),
                WantedStates::Except(_) => "replicate list states".into(),
            },
            ReplicaRequest::ApplyCommands(request) => match request.batch {
                Batch::Requests(_) => "replicate apply commands".into(),
                Batch::Purge => "replicate apply purge".into(),
            },
            ReplicaRequest::Register(request) => {
                format!("replicate register {}", action_name(&request.action))
            }
            ReplicaRequest::ListRange(_) => "replicate list range".into(),
            ReplicaRequest::ReadSpan { .. } => "replicate read span".into(),
            ReplicaRequest::ReadHole(_) => "replicate read hole".into(),
            ReplicaRequest::MintRemote { .. } => "replicate mint remote".into(),
            ReplicaRequest::AdoptMint(_) => "replicate adopt mint".into(),
            ReplicaRequest::Arm(_) => "replicate arm".into(),
            ReplicaRequest::Pin(request) => format!("replicate pin {}", pin_action_name(&request.action)),
            ReplicaRequest::Follow(_) => "replicate follow".into(),
            ReplicaRequest::PollShard(_) => "replicate poll shard".into(),
            ReplicaRequest::ListChanges(_) => "replicate list changes".into(),
            ReplicaRequest::LookUpChanges(_) => "replicate look up changes".into(),
            ReplicaRequest::ReadNodes { .. } => "replicate read nodes".into(),
            ReplicaRequest::ReadRange { range, .. } => format!("replicate read {}", range_name(range)),
        },
        Body::Replicated(reply) => replica_reply_name(reply),
        Body::Gateway(request) => format!("gateway {}", gateway_request_name(request)),
        Body::GatewayReply(reply) => format!("gateway reply {}", gateway_reply_name(reply)),
        Body::Channel(ChannelRequest::Broadcast(_)) => "channel broadcast".into(),
        Body::Channel(ChannelRequest::Publish(_)) => "channel publish".into(),
        Body::Channel(ChannelRequest::Collect(_)) => "channel collect".into(),
        Body::ChannelReply(ChannelReply::Received(_)) => "channel reply received".into(),
        Body::ChannelReply(ChannelReply::Published(_)) => "channel reply published".into(),
        Body::ChannelReply(ChannelReply::Opened(_)) => "channel reply opened".into(),
        Body::ChannelReply(ChannelReply::Collected { .. }) => "channel reply collected".into(),
        Body::Relay(relay) if relay.origin.is_some() => "relay awaited".into(),
        Body::Relay(_) => "relay asynchronous".into(),
        Body::ForwardPut(_) => "forward put".into(),
        Body::ForwardExecute(execute) if execute.is_probe() => "forward execute probe".into(),
        Body::ForwardExecute(_) => "forward execute".into(),
        Body::Blocked | Body::Detour(_) | Body::ForwardUpdate(_) => body.name().replace('_', " "),
        Body::Indirect(indirect) => format!("indirect {}", content_name(&indirect.content)),
        Body::ForwardPutReply(_) => "forward put reply".into(),
        Body::Client(request) => client_name(request),
        Body::ClientReply(reply) => client_reply_name(&reply.outcome),
        Body::Admin(request) => admin_name(request).into(),
        Body::AdminReply(reply) => admin_reply_name(reply).into(),
        Body::Refused(refusal) => format!("refused {}", refusal_name(refusal)),
        Body::Sync(request) => format!("sync {}", sync_name(request)),
        Body::Synced(reply) => format!("synced {}", sync_reply_name(reply)),
    }
}

fn content_name(content: &Content) -> &'static str {
    match content {
        Content::Probe => "probe",
        Content::ProbeAck => "probe ack",
        Content::Broadcast(_) => "broadcast",
        Content::Received(_) => "received",
    }
}

fn client_name(request: &ClientRequest) -> String {
    match request {
        ClientRequest::Put(put) => match put.context {
            ContextArg::Blind => "client put blind".into(),
            ContextArg::Sibling => "client put sibling".into(),
            ContextArg::Token(_) => "client put token".into(),
        },
        ClientRequest::Get(_) => "client get".into(),
        ClientRequest::Execute(execute) if !execute.request.commands.iter().any(Command::needs_register) => {
            format!("client execute typed {}", if execute.request.is_read() { "read" } else { "write" })
        }
        ClientRequest::Execute(execute) if execute.request.extension.is_some() => {
            "client execute extended".into()
        }
        ClientRequest::Execute(execute) if execute.request.is_read() => "client execute read".into(),
        ClientRequest::Execute(_) => "client execute write".into(),
        ClientRequest::DescribeModes => "client describe modes".into(),
        ClientRequest::Scan(_) => "client scan".into(),
        ClientRequest::ScanRange(_) => "client scan range".into(),
        ClientRequest::ScanGroups(_) => "client scan groups".into(),
        ClientRequest::Wait(_) => "client wait".into(),
        ClientRequest::Snapshot(request) => {
            format!("client snapshot {}", snapshot_samples::request_name(request))
        }
        ClientRequest::Follow(_) => "client follow".into(),
        ClientRequest::DescribeGroups => "client describe groups".into(),
        ClientRequest::DescribeJoinPolicies => "client describe join policies".into(),
        ClientRequest::CatchUp(_) => "client catch up".into(),
        ClientRequest::Feed(request) => super::feed_read_samples::request_name(request).into(),
        ClientRequest::CopyKey(_) => "client copy key".into(),
        ClientRequest::DescribeMaintenance => "client describe maintenance".into(),
        ClientRequest::DescribeFeeds => "client describe feeds".into(),
        ClientRequest::DescribeOptions => "client describe options".into(),
        ClientRequest::DescribeKeyspaceSizes => "client describe keyspace sizes".into(),
        ClientRequest::DescribeDeadMembers => "client describe dead members".into(),
        ClientRequest::DescribeRemovals => "client describe removals".into(),
        ClientRequest::DescribeRing => "client describe ring".into(),
        ClientRequest::DescribeCluster => "client describe cluster".into(),
        ClientRequest::DescribeDifferences => "client describe differences".into(),
        ClientRequest::DescribeDifferencesFrom(_) => "client describe differences from".into(),
        ClientRequest::DescribeExpiringClients => "client describe expiring clients".into(),
        ClientRequest::DescribeCuts => "client describe cuts".into(),
        ClientRequest::DescribeDamage => "client describe damage".into(),
        ClientRequest::DescribeRisks => "client describe risks".into(),
        ClientRequest::DescribeHints => "client describe hints".into(),
        ClientRequest::DescribeWanLinks => "client describe wan links".into(),
        ClientRequest::DescribeKeyspaces => "client describe keyspaces".into(),
        ClientRequest::DescribeRecord => "client describe record".into(),
        ClientRequest::Repair { .. } => "client repair".into(),
    }
}

fn client_reply_name(outcome: &Outcome) -> String {
    match outcome {
        Outcome::Put(_) => "client reply put".into(),
        Outcome::Get(_) => "client reply get".into(),
        Outcome::Executed(_) => "client reply executed".into(),
        Outcome::Modes(_) => "client reply modes".into(),
        Outcome::Scan(_) => "client reply scan".into(),
        Outcome::Groups(_) => "client reply groups".into(),
        Outcome::JoinPolicies(_) => "client reply join policies".into(),
        Outcome::CaughtUp(_) => "client reply caught up".into(),
        Outcome::Feed(reply) => super::feed_read_samples::reply_name(reply).into(),
        Outcome::Copied => "client reply copied".into(),
        Outcome::Maintenance(_) => "client reply maintenance".into(),
        Outcome::FeedRetentions(_) => "client reply feed retentions".into(),
        Outcome::Options(_) => "client reply options".into(),
        Outcome::KeyspaceSizes(_) => "client reply keyspace sizes".into(),
        Outcome::DeadMembers(_) => "client reply dead members".into(),
        Outcome::Removals(_) => "client reply removals".into(),
        Outcome::Range(_) => "client reply range".into(),
        Outcome::Snapshot(reply) => format!("client reply snapshot {}", snapshot_samples::reply_name(reply)),
        Outcome::Ticket(Some(_)) => "client reply ticket".into(),
        Outcome::Ticket(None) => "client reply no ticket".into(),
        Outcome::Changes(_) => "client reply changes".into(),
        Outcome::Ring(_) => "client reply ring".into(),
        Outcome::Cluster(_) => "client reply cluster".into(),
        Outcome::Differences(_) => "client reply differences".into(),
        Outcome::ExpiringClients(_) => "client reply expiring clients".into(),
        Outcome::Cuts(_) => "client reply cuts".into(),
        Outcome::Damage(_) => "client reply damage".into(),
        Outcome::Risks(_) => "client reply risks".into(),
        Outcome::Hints(_) => "client reply hints".into(),
        Outcome::WanLinks(_) => "client reply wan links".into(),
        Outcome::Repair(_) => "client reply repair".into(),
        Outcome::Keyspaces(_) => "client reply keyspaces".into(),
        Outcome::Record(_) => "client reply record".into(),
        Outcome::Failed(failure) => format!("client reply failed {}", failure_name(failure)),
    }
}

fn admin_name(request: &AdminRequest) -> &'static str {
    match request {
        AdminRequest::DescribeNode => "admin describe node",
        AdminRequest::InitCluster { .. } => "admin found cluster",
        AdminRequest::InitBesideQuarantine { .. } => "admin init beside quarantine",
        AdminRequest::DescribeQuarantine => "admin describe quarantine",
        AdminRequest::DescribeCertificate => "admin describe certificate",
        AdminRequest::RenewCertificate => "admin renew certificate",
        AdminRequest::DescribeReplicas => "admin describe copies",
        AdminRequest::AcceptLoss { .. } => "admin accept loss",
        AdminRequest::Introduce { .. } => "admin meet",
        AdminRequest::DescribeEvents => "admin describe events",
        AdminRequest::SampleRequests { .. } => "admin sample requests",
        AdminRequest::AttributedChange(_) => "admin attributed change",
        AdminRequest::AttributedInit(_) => "admin attributed init",
        AdminRequest::DescribeStored => "admin describe stored",
        AdminRequest::DescribeAccess => "admin describe access",
        AdminRequest::DescribeDeparture => "admin describe departure",
        AdminRequest::Withdraw => "admin withdraw",
        AdminRequest::ChangeRing { change, .. } => match change {
            Change::CreateKeyspace { .. } => "admin create keyspace",
            Change::CreateLinearizable { .. } => "admin create linearizable",
            Change::CreateGrouped { .. } => "admin create grouped",
            Change::AlterKeyspace { .. } => "admin alter keyspace",
            Change::DropKeyspace { .. } => "admin drop keyspace",
            Change::Maintenance { .. } => "admin maintenance",
            Change::Feed { .. } => "admin feed",
            Change::Options { .. } => "admin options",
            Change::Replication(_) => "admin alter replication",
            Change::Members(_) => "admin change members",
            Change::Rejoin { .. } => "admin take seat",
            Change::RestoreVotes { .. } => "admin restore votes",
            Change::ForceRemove { .. } => "admin give up",
            Change::JoinPolicy(JoinPolicyChange::Set(..)) => "admin set join policy",
            Change::JoinPolicy(JoinPolicyChange::Clear(_)) => "admin clear join policy",
            Change::JoinPolicy(JoinPolicyChange::ClearAll) => "admin clear join policies",
            Change::JoinPolicy(other) => panic!("{other:?} has no name"),
            Change::Access(change) => match change.action {
                AccessAction::Revoke => "admin revoke",
                AccessAction::Grant(..) => "admin grant",
                AccessAction::Reset => "admin reset access",
                AccessAction::Restore(_) => "admin restore access",
            },
        },
    }
}

fn admin_reply_name(reply: &AdminReply) -> &'static str {
    match reply {
        AdminReply::Node(_) => "admin reply node",
        AdminReply::Initialized => "admin reply founded",
        AdminReply::AlreadyInitialized => "admin reply already founded",
        AdminReply::BadGenesis => "admin reply bad genesis",
        AdminReply::Quarantined(_) => "admin reply quarantined",
        AdminReply::Certificate(report) => super::certificate_samples::report_name(report),
        AdminReply::Changed { .. } => "admin reply changed",
        AdminReply::Access(_) => "admin reply access",
        AdminReply::Departure(Departure::NoCluster) => "admin reply no cluster",
        AdminReply::Departure(Departure::Staying { .. }) => "admin reply staying",
        AdminReply::Departure(Departure::Leaving { .. }) => "admin reply leaving",
        AdminReply::Departure(Departure::Removed) => "admin reply removed",
        AdminReply::NotChanged(NotChanged::Refused(ChangeError::Access(_))) => "admin reply access refused",
        AdminReply::NotChanged(NotChanged::Refused(_)) => "admin reply refused",
        AdminReply::NotChanged(NotChanged::OldMembers(_)) => "admin reply old members",
        AdminReply::NotChanged(NotChanged::NoMajority { .. }) => "admin reply no majority",
        AdminReply::NotChanged(NotChanged::Unknown) => "admin reply unknown",
        AdminReply::Replicas(_) => "admin reply copies",
        AdminReply::LossAccepted => "admin reply loss accepted",
        AdminReply::Introduced => "admin reply met",
        AdminReply::Events(_) => "admin reply events",
        AdminReply::RequestSample(_) => "admin reply request sample",
        AdminReply::Stored { .. } => "admin reply stored",
    }
}

fn sync_name(request: &SyncRequest) -> &'static str {
    match request {
        SyncRequest::Fence { .. } => "fence",
        SyncRequest::InitFence { .. } => "begin anew",
        SyncRequest::ReplicateTombstones { .. } => "hold",
        SyncRequest::PurgeTombstones { .. } => "forget",
        SyncRequest::DropHints { .. } => "drop hinted",
        SyncRequest::CompareRoots { .. } => "compare roots",
        SyncRequest::RepairTree { .. } => "catch up",
    }
}

fn sync_reply_name(reply: &SyncReply) -> &'static str {
    match reply {
        SyncReply::DifferingTrees { .. } => "differ",
        SyncReply::TreeRepaired { .. } => "caught up",
        SyncReply::Fenced { .. } => "fenced",
        SyncReply::TombstonesReplicated { .. } => "held",
        SyncReply::TombstonesPurged { .. } => "forgotten",
        SyncReply::Dropped => "dropped",
        SyncReply::PageInTransit => "page in transit",
        SyncReply::PageCancelled => "page cancelled",
        SyncReply::FetchingTree { .. } => "fetching tree",
        SyncReply::TreeFetched { .. } => "tree fetched",
        SyncReply::BacklogArriving => "backlog arriving",
        SyncReply::ExpiringClients(_) => "expiring clients",
        SyncReply::CatchUpWanted(_) => "catch up wanted",
        SyncReply::CaughtUp { .. } => "catch up reported",
        SyncReply::Cut(_) => "cut",
        SyncReply::UsageReport(_) => "usage report",
        SyncReply::UsageSummary(_) => "usage summary",
        SyncReply::FullKeyspaces(_) => "full keyspaces",
        SyncReply::Damage(_) => "damage",
        SyncReply::Risks(_) => "risks",
        SyncReply::Condition(_) => "condition",
        SyncReply::GroupsListed { .. } => "groups listed",
    }
}

fn range_name(range: &KeyRange) -> &'static str {
    if range.after.is_some() { "rest of range" } else { "range" }
}

fn gossip_name(gossip: &Gossip) -> &'static str {
    match gossip {
        Gossip::Probe { .. } => "probe",
        Gossip::ProbeAck { .. } => "probe ack",
        Gossip::IndirectProbe { .. } => "probe for",
        Gossip::IndirectProbeAck { .. } => "probe for ack",
        Gossip::PushPull { .. } => "push pull",
        Gossip::PushPullReply { .. } => "push pull reply",
        Gossip::PullRing { .. } => "pull ring",
        Gossip::PushRing { .. } => "push ring",
        Gossip::QueryClock => "compare",
        Gossip::QueryClockReply { .. } => "compared",
        Gossip::Prepare { .. } => "prepare",
        Gossip::Promised { accepted: None, .. } => "promised",
        Gossip::Promised { accepted: Some(_), .. } => "promised after a vote",
        Gossip::Accept { .. } => "accept",
        Gossip::Accepted { .. } => "accepted",
        Gossip::BallotRejected { .. } => "outvoted",
        Gossip::MoveReport { .. } => "moving",
        Gossip::ReadyToLeave { .. } => "holds nothing",
        Gossip::Removed => "removed",
        Gossip::RemovedWithProof { .. } => "removed with proof",
        Gossip::PushRingDelta { .. } => "push ring delta",
        Gossip::Stuttering { .. } => "stuttering",
        Gossip::HandedOff { .. } => "handed off",
        Gossip::Join(_) => "join",
        Gossip::Withdraw(_) => "withdraw",
        Gossip::JoinReply(reply) => super::join_samples::reply_name(reply),
    }
}

fn failure_name(failure: &Failure) -> &'static str {
    match failure {
        Failure::UnknownKeyspace => "unknown keyspace",
        Failure::UnmeetableLevel { .. } => "unmeetable level",
        Failure::BadContext(_) => "bad context",
        Failure::ContextNeeded => "context needed",
        Failure::ValueTooLarge { .. } => "value too large",
        Failure::TooManySiblings => "too many siblings",
        Failure::BadClock { .. } => "bad clock",
        Failure::TooOld => "too old",
        Failure::Overloaded => "overloaded",
        Failure::NotReady => "not ready",
        Failure::Unavailable { .. } => "unavailable",
        Failure::NotAllowed => "not allowed",
        Failure::Unknown { .. } => "unknown",
        Failure::Hidden { .. } => "hidden",
        Failure::NotLinearizable => "not linearizable",
        Failure::NotGrouped => "not grouped",
        Failure::SupersedeNeeded => "supersede needed",
        Failure::RevisionMismatch(_) => "revision mismatch",
        Failure::DiskFull => "disk full",
        Failure::Declined(objection) => super::objection_samples::name(objection),
    }
}

fn refusal_name(refusal: &Refusal) -> &'static str {
    match refusal {
        Refusal::Busy => "busy",
        Refusal::NotSent => "not sent",
        Refusal::NotAllowed => "not allowed",
        Refusal::StaleStep(_) => "stale step",
        Refusal::FutureStep(_) => "future step",
        Refusal::StaleGcGeneration(_) => "stale round",
        Refusal::NotServing => "not serving",
        Refusal::TooOld => "too old",
        Refusal::BadClock => "bad clock",
        Refusal::TooManySiblings => "too many siblings",
        Refusal::DiskFailed => "disk failed",
        Refusal::Crashed => "crashed",
        Refusal::Lost => "lost",
        Refusal::DiskFull => "disk full",
        Refusal::ClockBehind(_) => "clock behind",
    }
}

fn replica_reply_name(reply: &ReplicaReply) -> String {
    match reply {
        ReplicaReply::Minted { .. } => "replicated minted".into(),
        ReplicaReply::Durable => "replicated durable".into(),
        ReplicaReply::InMemory => "replicated held".into(),
        ReplicaReply::Hidden => "replicated hidden".into(),
        ReplicaReply::DurableAll { .. } => "replicated durable all".into(),
        ReplicaReply::State { .. } => "replicated state".into(),
        ReplicaReply::Digest { .. } => "replicated digest".into(),
        ReplicaReply::Page { more: true, .. } => "replicated page".into(),
        ReplicaReply::Page { more: false, .. } => "replicated last page".into(),
        ReplicaReply::Applied(_) => "replicated applied".into(),
        ReplicaReply::Stamp { .. } => "replicated stamp".into(),
        ReplicaReply::Keys(_) => "replicated keys".into(),
        ReplicaReply::Listed(_) => "replicated listed".into(),
        ReplicaReply::ListedWithResume(_) => "replicated listed with resume".into(),
        ReplicaReply::PartialPage { more: Some(_), .. } => "replicated partial page".into(),
        ReplicaReply::PartialPage { more: None, .. } => "replicated last partial page".into(),
        ReplicaReply::HolePage(_) => "replicated hole page".into(),
        ReplicaReply::Polled(_) => "replicated polled".into(),
        ReplicaReply::Changes(_) => "replicated changes".into(),
        ReplicaReply::Armed => "replicated armed".into(),
        ReplicaReply::Pin(reply) => format!("replicated pin {}", pin_reply_name(reply)),
        ReplicaReply::Journal(_) => "replicated journal".into(),
        ReplicaReply::Changed => "replicated changed".into(),
        ReplicaReply::Register(reply) => format!("replicated register {}", reply_name(reply)),
        ReplicaReply::Nodes { .. } => "replicated nodes".into(),
        ReplicaReply::Range { more: Some(_), .. } => "replicated range".into(),
        ReplicaReply::Range { more: None, .. } => "replicated last range".into(),
    }
}

fn gateway_request_name(request: &GatewayRequest) -> &'static str {
    match request {
        GatewayRequest::Describe => "describe",
        GatewayRequest::Expect(_) => "expect",
        GatewayRequest::CountSubscribers { .. } => "count subscribers",
        GatewayRequest::ListChannels { .. } => "list channels",
        GatewayRequest::DescribeSentinel => "describe sentinel",
        GatewayRequest::FindWorkerId(_) => "find worker id",
        GatewayRequest::AnnounceWorkers(_) => "announce workers",
    }
}

fn gateway_reply_name(reply: &GatewayReply) -> &'static str {
    match reply {
        GatewayReply::Described { .. } => "described",
        GatewayReply::Subscribers(_) => "subscribers",
        GatewayReply::Channels(_) => "channels",
        GatewayReply::TooManyChannels => "too many channels",
        GatewayReply::WorkerIdFound(_) => "worker id found",
    }
}
