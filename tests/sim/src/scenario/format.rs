//! Formats messages, disk requests and facts for scenario traces.

use super::names::{Names, text, value};
use super::registers::{action_kind, reply_kind};
use super::types::format_request;
use crate::actor::{COMPACTOR, COORDINATOR, HINTS, MEMBERSHIP, SECOND_COORDINATOR, SYNCER};
use crate::disk::FIRST_SHARD;
use crate::kernel::true_wall_ms;
use anser_machine::{CompactionInputs, DirectoryTrust, DiskRequest, Fact, Feedback, SlotName};
use anser_proto::client::{ClientReply, ClientRequest, ContextArg, Failure, GetRequest, Outcome, PutRequest};
use anser_proto::quorum::gossip::{Gossip, Rumour};
use anser_proto::quorum::sync::{SyncReply, SyncRequest};
use anser_proto::replicate::{ReadMode, ReplicaReply, ReplicaRequest};
use anser_proto::types::update::Batch;
use anser_proto::{Address, Body, Role};
use anser_storage::record;

/// The name of the actor with this index.
pub(super) fn actor(index: usize) -> &'static str {
    match index {
        MEMBERSHIP => "membership",
        COORDINATOR | SECOND_COORDINATOR.. => "coordinator",
        COMPACTOR => "compactor",
        SYNCER => "syncer",
        HINTS => "hints",
        FIRST_SHARD.. => "replica",
    }
}

/// The name of an enum value's variant.
fn variant(value: &impl std::fmt::Debug) -> String {
    format!("{value:?}").chars().take_while(char::is_ascii_alphanumeric).collect()
}

/// The kind of a message, as used in traces and filters.
pub(super) fn kind(body: &Body) -> String {
    match body {
        Body::Gossip(gossip) => variant(gossip),
        Body::Replicate(ReplicaRequest::Register(request)) => action_kind(&request.action).to_owned(),
        Body::Replicate(request) => variant(request),
        Body::Replicated(ReplicaReply::Register(reply)) => reply_kind(reply).to_owned(),
        Body::Replicated(reply) => variant(reply),
        Body::Sync(request) => variant(request),
        Body::Synced(reply) => variant(reply),
        Body::Client(request) => variant(request),
        Body::ClientReply(_) => "Reply".to_owned(),
        _ => variant(body),
    }
}

impl Names {
    /// Formats an actor's address.
    pub fn address(&self, address: &Address) -> String {
        match address.role {
            Role::Session => format!("c{}", u64::from(address.slot) + 1),
            role => format!("{}.{}", self.id(&address.node), role.name()),
        }
    }

    /// Formats a message: its kind, then a summary of its content.
    pub fn body(&mut self, body: &Body) -> String {
        let detail = match body {
            Body::Gossip(gossip) => self.gossip(gossip),
            Body::Replicate(request) => self.replicate(request),
            Body::Replicated(ReplicaReply::State { state, .. }) => self.encoded(state),
            Body::Replicated(ReplicaReply::Digest { digest, .. }) => format!("of {}", self.digest(*digest)),
            Body::Replicated(ReplicaReply::Page { entries, more }) => {
                format!("of {} keys{}", entries.len(), if *more { ", more follow" } else { "" })
            }
            Body::Replicated(ReplicaReply::Keys(listing)) => format!("of {} keys", listing.entries.len()),
            Body::Replicated(ReplicaReply::Nodes { children }) => format!("of {} nodes", children.len()),
            Body::Replicated(ReplicaReply::Range { entries, .. }) => format!("of {} keys", entries.len()),
            Body::Replicated(ReplicaReply::Register(reply)) => self.register_reply(reply),
            Body::Replicated(ReplicaReply::Applied(applied)) => self.encoded(&applied.state),
            Body::Sync(request) => self.sync(request),
            Body::Synced(reply) => format_synced(reply),
            Body::ForwardExecute(execute)
            | Body::Detour(execute)
            | Body::Client(ClientRequest::Execute(execute)) => self.commands(&execute.request),
            Body::ForwardPut(put) | Body::Client(ClientRequest::Put(put)) => self.put(put),
            Body::Client(ClientRequest::Get(get)) => format_get(get),
            Body::Client(ClientRequest::Scan(scan)) => format!("of partition {}", scan.keys.partition.0),
            Body::ClientReply(reply) | Body::ForwardPutReply(reply) => self.reply(reply),
            Body::Replicated(ReplicaReply::DurableAll { seqs }) => format!("of {} writes", seqs.len()),
            Body::Relay(relay) if relay.origin.is_some() => "awaited".to_owned(),
            Body::Relay(_) => "asynchronous".to_owned(),
            Body::Refused(refusal) => format!("{refusal:?}"),
            // This includes `Minted`, whose state appears in the append or in the `StoreState` messages.
            _ => String::new(),
        };
        format!("{} {detail}", kind(body)).trim_end().to_owned()
    }

    fn sync(&self, request: &SyncRequest) -> String {
        match request {
            SyncRequest::CompareRoots { roots } => format!("of {} trees", roots.len()),
            SyncRequest::RepairTree { with, .. } => format!("with {}", self.id(with)),
            SyncRequest::Fence { gc_generation, .. }
            | SyncRequest::InitFence { gc_generation, .. }
            | SyncRequest::PurgeTombstones { gc_generation } => {
                format!("in GC generation {}", gc_generation.0)
            }
            SyncRequest::ReplicateTombstones { .. } => "tombstones".into(),
            SyncRequest::DropHints { trees } => format!("{} trees", trees.len()),
        }
    }

    fn put(&mut self, put: &PutRequest) -> String {
        let mut words = format!("{} {} ({}", put.key, value(&put.body), self.request(&put.rid));
        match &put.context {
            ContextArg::Blind => {}
            ContextArg::Sibling => words.push_str(", as a sibling"),
            ContextArg::Token(token) => words.push_str(&format!(", with {}", self.token(token))),
        }
        if let Some(level) = put.level {
            words.push_str(&format!(", {level}"));
        }
        if put.retry {
            words.push_str(", retry");
        }
        words + ")"
    }

    fn reply(&mut self, reply: &ClientReply) -> String {
        match &reply.outcome {
            Outcome::Put(put) => format!(
                "stored: durable on {} of {}{}, level {}; context {}",
                put.receipt.durable,
                put.receipt.replicas,
                fallbacks(put.receipt.fallbacks),
                put.receipt.level,
                self.token(&put.context)
            ),
            Outcome::Get(get) => {
                let values: Vec<String> = get.versions.iter().map(|shown| text(&shown.value)).collect();
                let found = if values.is_empty() { "not found".into() } else { values.join(" | ") };
                let answered = get.receipt.answered;
                let replicas = get.receipt.replicas;
                let fallbacks = fallbacks(get.receipt.fallbacks);
                let token = self.token(&get.context);
                format!("{found}; {answered} of {replicas}{fallbacks} replied; context {token}")
            }
            Outcome::Executed(executed) => self.results(&executed.replies),
            Outcome::Failed(failure) => format_failure(failure),
            _ => "described".into(),
        }
    }

    fn replicate(&mut self, request: &ReplicaRequest) -> String {
        match request {
            ReplicaRequest::MintRemote { key, write, is_unread: true, .. } => {
                format!("{key} {} ({}, unread)", value(&write.body), self.request(&write.rid))
            }
            ReplicaRequest::AdoptMint(adopt) => format!("{} {}", adopt.key, self.encoded(&adopt.state)),
            ReplicaRequest::MintVersion { key, write, .. }
            | ReplicaRequest::MintRemote { key, write, .. } => {
                format!("{key} {} ({})", value(&write.body), self.request(&write.rid))
            }
            ReplicaRequest::StoreState { key, state, .. } | ReplicaRequest::PurgeState { key, state, .. } => {
                format!("{key} {}", self.encoded(state))
            }
            ReplicaRequest::TrimContext { key, extinct, .. } => format!("{key} by {} authors", extinct.len()),
            ReplicaRequest::ReadState { key, want: ReadMode::Full, .. } => format!("{key} (full state)"),
            ReplicaRequest::ReadState { key, want: ReadMode::Digest, .. } => format!("{key} (digest)"),
            ReplicaRequest::ReadPage { partition, after, .. } => match after {
                Some(after) => format!("of partition {} after {}", partition.0, after.key),
                None => format!("of partition {}", partition.0),
            },
            ReplicaRequest::ListRange(range) => format!("of partition {}", range.list.keys.partition.0),
            ReplicaRequest::ReadSpan { span, .. } => format!("a hole of partition {}", span.partition.0),
            ReplicaRequest::ReadHole(read) => format!("of partition {}", read.span.partition.0),
            ReplicaRequest::Pin(request) => format!("for partition {}", request.partition.0),
            ReplicaRequest::PollShard(_)
            | ReplicaRequest::ListChanges(_)
            | ReplicaRequest::LookUpChanges(_) => format!("of partition {}", request.partition().0),
            ReplicaRequest::Arm(arm) => format!("in partition {}", arm.partition.0),
            ReplicaRequest::Follow(follow) => format!("in partition {}", follow.arm.partition.0),
            ReplicaRequest::ListKeys(request) => format!("of partition {}", request.keys.partition.0),
            ReplicaRequest::Register(request) => self.action(&request.action),
            ReplicaRequest::ApplyCommands(apply) => match &apply.batch {
                Batch::Requests(requests) => {
                    requests.iter().map(|commands| format_request(commands)).collect::<Vec<_>>().join(" | ")
                }
                Batch::Purge => "(purge)".into(),
            },
            ReplicaRequest::ReadState { key, want: ReadMode::Stamp, .. } => {
                format!("{key} (newest timestamp)")
            }
            ReplicaRequest::ReadNodes { partition, nodes, .. } => {
                format!("below {} nodes of partition {}", nodes.len(), partition.0)
            }
            ReplicaRequest::ReadRange { partition, except, .. } => {
                format!("of partition {}, except {} keys", partition.0, except.len())
            }
        }
    }

    fn gossip(&self, gossip: &Gossip) -> String {
        match gossip {
            Gossip::Probe { rumours, .. }
            | Gossip::ProbeAck { rumours, .. }
            | Gossip::PushPull { rumours }
            | Gossip::PushPullReply { rumours } => self.rumours(rumours),
            Gossip::IndirectProbe { target, rumours } | Gossip::IndirectProbeAck { target, rumours } => {
                format!("{} {}", self.id(target), self.rumours(rumours))
            }
            Gossip::PullRing { have } | Gossip::PushRingDelta { base: have, .. } => {
                format!("after ring version {}", have.0)
            }
            Gossip::PushRing { records } => format!("{} records", records.len()),
            Gossip::QueryClock | Gossip::Removed | Gossip::RemovedWithProof { .. } => String::new(),
            Gossip::HandedOff { asked_at, .. } => format!("for ring version {}", asked_at.0),
            Gossip::Stuttering { ttl_ms } => format!("for {ttl_ms} ms"),
            Gossip::Join(request) | Gossip::Withdraw(request) => {
                format!("as {} in {}", request.name, request.dc)
            }
            Gossip::JoinReply(reply) => format!("{reply:?}"),
            Gossip::ReadyToLeave { ring_version } => format!("at ring version {}", ring_version.0),
            Gossip::QueryClockReply { cluster, .. } => format!("cluster protocol version {cluster}"),
            Gossip::Prepare { ring_version, ballot } => {
                format!("ring version {}, ballot {}", ring_version.0, ballot.number)
            }
            Gossip::Promised { ballot, .. } | Gossip::Accept { ballot, .. } | Gossip::Accepted { ballot } => {
                format!("ballot {}", ballot.number)
            }
            Gossip::BallotRejected { by } => format!("by ballot {}", by.number),
            Gossip::MoveReport { ring_version, complete_moves, failed_moves } => {
                format!(
                    "at ring version {}: transferred {complete_moves:?}, failed {failed_moves:?}",
                    ring_version.0
                )
            }
        }
    }

    fn rumours(&self, rumours: &[Rumour]) -> String {
        let word = |rumour: &Rumour| {
            format!("{} {} {}", self.id(&rumour.node), rumour.state.name(), rumour.incarnation)
        };
        format!("[{}]", rumours.iter().map(word).collect::<Vec<_>>().join(", "))
    }

    /// Formats a disk request, or returns `None` if traces omit it.
    pub fn request_to_disk(&mut self, request: &DiskRequest) -> Option<String> {
        Some(match request {
            DiskRequest::Append(log_record) => {
                let record = record::decode(&log_record.bytes).expect("a shard appends records");
                format!("appends {}", self.encoded(&record.state))
            }
            DiskRequest::Flush { frozen, through } => {
                format!("flushes {} keys, covering the log through {}", frozen.entries.len(), through.0)
            }
            DiskRequest::Fetch { table, block, count: 1, .. } => {
                format!("fetches block {block} of SSTable {}", table.0)
            }
            DiskRequest::Fetch { table, block, count, .. } => {
                format!("fetches {count} blocks of SSTable {} from block {block}", table.0)
            }
            DiskRequest::Compaction {
                inputs: CompactionInputs::Adjacent(tables) | CompactionInputs::Partitions { tables, .. },
                ..
            } => {
                format!("compacts {} SSTables", tables.len())
            }
            DiskRequest::Compaction {
                inputs:
                    CompactionInputs::Single(_)
                    | CompactionInputs::Split(_)
                    | CompactionInputs::Relocation { .. }
                    | CompactionInputs::Repair(_),
                ..
            } => "rewrites an SSTable".to_owned(),
            DiskRequest::DropTrees { trees, .. } => format!("drops the data of {} Merkle trees", trees.len()),
            DiskRequest::PinTables { tables, .. } => format!("pins {} tables", tables.len()),
            DiskRequest::UnpinTables { .. } => "unpins its tables".into(),
            DiskRequest::Recover => "recovers its log and SSTables".into(),
            DiskRequest::Save { slot: SlotName::Incarnation, .. } => "saves its new incarnation".into(),
            DiskRequest::Save { slot: SlotName::ReplicaStatus, .. } => "saves its rebuild state".into(),
            DiskRequest::Save { slot: SlotName::Ring | SlotName::Peers | SlotName::Scrub, .. }
            | DiskRequest::Scrub { .. }
            | DiskRequest::Load { .. }
            | DiskRequest::Wipe { .. }
            | DiskRequest::FetchKeyHashes { .. }
            | DiskRequest::UpgradeFormat(_) => {
                return None;
            }
        })
    }
}

fn format_synced(reply: &SyncReply) -> String {
    match reply {
        SyncReply::Fenced { gc_generation, .. } => format!("in GC generation {}", gc_generation.0),
        SyncReply::TombstonesReplicated { keys, .. } | SyncReply::TombstonesPurged { keys } => {
            format!("{keys} keys")
        }
        SyncReply::DifferingTrees { trees } => format!("in {} trees", trees.len()),
        SyncReply::TreeRepaired { keys, .. } => format!("{keys} keys repaired"),
        _ => String::new(),
    }
}

/// The part of a receipt that counts fallback nodes.
fn fallbacks(count: u8) -> String {
    if count > 0 { format!(" + {count} fallback") } else { String::new() }
}

fn format_get(get: &GetRequest) -> String {
    get.level.map_or_else(|| get.key.to_string(), |level| format!("{} ({level})", get.key))
}

/// Only a wrong clock is this far past the start. Earlier times are omitted, since any delay changes them.
const WRONG_CLOCK_MS_MIN: u64 = 1_200_000;

fn format_failure(failure: &Failure) -> String {
    match failure {
        Failure::Unknown { acked, needed } => format!("unknown: {acked} of {needed} acknowledged"),
        Failure::Hidden { acked, needed } => {
            format!("unknown and final: hidden, {acked} of {needed} acknowledged")
        }
        Failure::Unavailable { needed, alive } => {
            format!("failed: unavailable, {alive} alive of {needed} needed")
        }
        Failure::BadClock { node_ms } => match node_ms.saturating_sub(true_wall_ms(0)) {
            ms @ WRONG_CLOCK_MS_MIN.. => format!("failed: BadClock, reissue at {ms} ms"),
            _ => "failed: BadClock".into(),
        },
        other => format!("failed: {other:?}"),
    }
}

/// Formats a disk completion, or returns `None` if traces omit it.
pub(super) fn feedback(feedback: &Feedback) -> Option<String> {
    Some(match feedback {
        Feedback::Durable { through } => format!("synced the log through {}", through.0),
        Feedback::RecoveredTables { tables, corrupt } if corrupt.is_empty() => {
            format!("recovered {} SSTables", tables.len())
        }
        Feedback::RecoveredTables { tables, corrupt } => {
            format!("recovered {} SSTables, {} groups corrupt", tables.len(), corrupt.len())
        }
        Feedback::RecoveredLog { records, .. } => format!("recovered {} log records", records.len()),
        Feedback::Flushed { tables, .. } => {
            let ids: Vec<String> = tables.iter().map(|table| table.id.0.to_string()).collect();
            format!("installed SSTable {}", ids.join(", "))
        }
        Feedback::TablesReplaced { removed, added } => {
            format!("replaced {} SSTables with {}", removed.len(), added.len())
        }
        Feedback::Saved { slot: SlotName::Incarnation } => "saved the incarnation".into(),
        Feedback::Saved { slot: SlotName::ReplicaStatus } => "saved the rebuild state".into(),
        Feedback::GroupCorrupt { group, .. } => format!("found corruption in partition group {}", group),
        Feedback::TreesDropped { trees } => format!("dropped the data of {} Merkle trees", trees.len()),
        Feedback::GroupRepaired { repair, .. } => format!("repaired partition group {}", repair.group),
        Feedback::GroupUnreadable { group, .. } => format!("could not read partition group {}", group),
        Feedback::FetchFailed { .. } | Feedback::BlockUnreadable { .. } => "could not read a block".into(),
        Feedback::ReadOnly => "became read-only".into(),
        Feedback::DiskFailed => "failed".into(),
        Feedback::Scrubbed { is_damaged: true } => "found a damaged table".into(),
        Feedback::Scrubbed { is_damaged: false }
        | Feedback::Fetched { .. }
        | Feedback::TableGone { .. }
        | Feedback::Compacted { .. }
        | Feedback::Wiped { .. }
        | Feedback::KeyHashes { .. }
        | Feedback::FormatUpgraded(_)
        | Feedback::Loaded { .. }
        | Feedback::Saved { slot: SlotName::Ring | SlotName::Peers | SlotName::Scrub } => return None,
    })
}

/// Formats a fact, or returns `None` if traces omit it. The caller traces peer states.
pub(super) fn fact(fact: &Fact) -> Option<String> {
    match fact {
        Fact::RingAdopted(record) => Some(format!("adopts ring version {}", record.ring_version.0)),
        Fact::ShardChanged { shard, serving: true } => Some(format!("shard {shard} is serving")),
        Fact::ShardChanged { shard, serving: false } => Some(format!("shard {shard} is not serving")),
        Fact::DirectoryChecked(DirectoryTrust::Current) => Some("trusts its data directory".to_owned()),
        Fact::DirectoryChecked(DirectoryTrust::Stale { replaceable }) => Some(match replaceable {
            true => "has a stale data directory, to be quarantined".to_owned(),
            false => "has a stale data directory".to_owned(),
        }),
        Fact::DirectoryChecked(DirectoryTrust::Removed) => Some("learns that it was removed".to_owned()),
        Fact::ClusterProtocol(version) => Some(format!("adopts cluster protocol version {version}")),
        Fact::DiskSpaceChanged(space) => Some(format!("has disk space level {:?}", space.level)),
        Fact::ReplicasChanged { shard, copies } if !copies.joining.is_empty() => {
            Some(format!("shard {shard} rebuilds {} partitions", copies.joining.len()))
        }
        Fact::ReplicasChanged { .. } => None,
        Fact::ClocksCompared(clocks) if !clocks.ahead_ms.is_empty() => {
            Some(format!("sees {} skewed clocks", clocks.ahead_ms.len()))
        }
        Fact::ClocksCompared(_)
        | Fact::ReportedProtocol(_)
        | Fact::PeersChanged(_)
        | Fact::StutteringChanged(_)
        | Fact::PeerProtocol { .. }
        | Fact::TablesChanged { .. }
        | Fact::RootsChanged { .. }
        | Fact::HealingHeld(_)
        | Fact::RemovalsHeld(_)
        | Fact::HandedOff(_)
        | Fact::JoinAnswered(_)
        | Fact::EntryHeld
        | Fact::ConditionsChanged(_)
        | Fact::RisksChanged(_)
        | Fact::ScrubChanged(_)
        | Fact::LostPageRead(_)
        | Fact::ExpiringClientsChanged(_)
        | Fact::CertificatesChecked(_)
        | Fact::UnreachableChanged(_)
        | Fact::CutsChanged(_)
        | Fact::KeyspaceLimitsReached(_)
        | Fact::FullKeyspacesChanged(_)
        | Fact::DamageChanged(_)
        | Fact::QuarantineChanged(_)
        | Fact::HintsChanged { .. }
        | Fact::TombstoneGcPaused(_)
        | Fact::HintsRuledOut(_)
        | Fact::BacklogArriving(_)
        | Fact::LossAccepted(_)
        | Fact::LogGrown { .. }
        | Fact::PeerSeen { .. } => None,
    }
}
