//! The events of a run, as they wait in the kernel's queue.

use crate::actor::Mail;
use crate::disk::{DirectoryBackup, DiskTask};
use crate::network::wan::LinkId;
use crate::oracle::BackedUpStates;
use crate::profile::Kind;
use anser_model::ring::ChangeId;
use anser_proto::Envelope;
use bytes::Bytes;

/// A scheduled event. One with a `boot` is dropped if the node has restarted since.
#[derive(Debug)]
pub(crate) enum Job {
    /// A frame arrives at a node.
    Frame { from: usize, to: usize, boot: u32, bytes: Bytes },
    /// A batch may have collected its messages.
    BatchDeparts { from: usize, to: usize },
    /// A link between data centres is free for its next packet.
    Link(LinkId),
    /// A replication backlog may have stopped arriving at a node.
    BacklogEnds { node: usize, boot: u32 },
    /// A frame arrives at a client.
    Reply { client: usize, from: usize, bytes: Bytes },
    /// An item leaves an actor's mailbox.
    Mail { node: usize, boot: u32, actor: usize, mail: Mail },
    /// An actor's timer fires.
    Wake { node: usize, boot: u32, actor: usize, at: u64 },
    /// A machine restarts after a panic.
    RestartActor { node: usize, boot: u32, actor: usize },
    /// A disk task completes.
    Disk { node: usize, boot: u32, task: DiskTask },
    /// A node's process starts.
    Start { node: usize, boot: u32 },
    /// A node without peers dials its seeds.
    Seeds { node: usize, boot: u32 },
    /// A node's process stops, and restarts `us` microseconds later.
    Stop { node: usize, us: u64 },
    /// Like `Stop`, but nothing restarts the node earlier. Node `lost`, if any, loses its directory.
    LongCrash { node: usize, us: u64, lost: Option<usize> },
    /// A node's disk is restored from a snapshot.
    Restore { node: usize, backup: Box<StaleDirectory>, tries: u32 },
    /// A node quarantines its stale directory.
    Quarantine { node: usize, boot: u32 },
    /// A client's think time, backoff or timeout ends.
    Client { client: usize, generation: u64 },
    /// A client learns that its request was not sent.
    ClientNotSent { client: usize, generation: u64 },
    /// A client's pause between samples of the nodes' clocks ends, or its round times out.
    ClockSample { client: usize, rounds: u64 },
    /// The clients of a data centre probe their silent nodes, and ask their home nodes.
    SiteRound(usize),
    /// A node's gateway takes a turn.
    Gateway(usize),
    /// A gateway gets the reply to its request for messages.
    Collected { node: usize, boot: u32, reply: Box<Envelope> },
    /// A node's gateway gets some calls.
    Calls(usize),
    /// The calls of a gateway get a reply, or their timer fires.
    CallsResume { node: usize, boot: u32, reply: Option<Box<Envelope>> },
    /// An operator's request to remove a dead node times out.
    RemovalExpires(ChangeId),
    /// The termination of a machine continues.
    Hook { node: usize, stage: HookStage },
    /// The next occurrence of the profile's fault with this index.
    Fault(usize),
    /// A stage of a targeted fault strikes a node, with a generator of this seed.
    Strike { kind: Kind, node: usize, seed: u64 },
    /// A fault ends.
    Undo(u64),
}

impl Job {
    /// The node and the boot to which the job is bound, if any.
    pub fn process(&self) -> Option<(usize, u32)> {
        match *self {
            Job::Frame { to: node, boot, .. }
            | Job::BacklogEnds { node, boot }
            | Job::Mail { node, boot, .. }
            | Job::Collected { node, boot, .. }
            | Job::CallsResume { node, boot, .. }
            | Job::Wake { node, boot, .. }
            | Job::RestartActor { node, boot, .. }
            | Job::Disk { node, boot, .. }
            | Job::Start { node, boot }
            | Job::Seeds { node, boot }
            | Job::Quarantine { node, boot } => Some((node, boot)),
            _ => None,
        }
    }

    /// Whether the job waits while its process is paused.
    pub fn is_pausable(&self) -> bool {
        matches!(
            self,
            Job::Frame { .. }
                | Job::Mail { .. }
                | Job::Wake { .. }
                | Job::RestartActor { .. }
                | Job::Disk { .. }
                | Job::CallsResume { .. }
        )
    }

    /// The kind and the content that the job adds to the hash of a run.
    pub fn summary(&self) -> (u64, &[u8]) {
        let (kind, index, content): (u64, usize, &[u8]) = match self {
            Job::Frame { to, bytes, .. } => (1, *to, bytes),
            Job::Reply { client, bytes, .. } => (2, *client, bytes),
            Job::Mail { node, actor, .. } => (3, node * 8 + actor, &[]),
            Job::Wake { node, actor, .. } => (4, node * 8 + actor, &[]),
            Job::RestartActor { node, actor, .. } => (5, node * 8 + actor, &[]),
            Job::Disk { node, .. } => (6, *node, &[]),
            Job::Start { node, .. } => (7, *node, &[]),
            Job::Client { client, .. } => (8, *client, &[]),
            Job::ClientNotSent { client, .. } => (9, *client, &[]),
            Job::ClockSample { client, .. } => (25, *client, &[]),
            Job::SiteRound(dc) => (27, *dc, &[]),
            Job::Fault(which) => (10, *which, &[]),
            Job::Undo(_) => (11, 0, &[]),
            Job::Stop { node, .. } => (12, *node, &[]),
            Job::Restore { node, .. } => (13, *node, &[]),
            Job::Seeds { node, .. } => (14, *node, &[]),
            Job::LongCrash { node, .. } => (15, *node, &[]),
            Job::Quarantine { node, .. } => (16, *node, &[]),
            Job::RemovalExpires(_) => (17, 0, &[]),
            Job::Hook { node, .. } => (26, *node, &[]),
            Job::BatchDeparts { to, .. } => (28, *to, &[]),
            Job::Link((from, to)) => (18, from * 8 + to, &[]),
            Job::BacklogEnds { node, .. } => (19, *node, &[]),
            Job::Strike { node, .. } => (20, *node, &[]),
            Job::Gateway(node) => (21, *node, &[]),
            Job::Collected { node, .. } => (22, *node, &[]),
            Job::Calls(node) => (23, *node, &[]),
            Job::CallsResume { node, .. } => (24, *node, &[]),
        };
        (kind << 32 | index as u64, content)
    }
}

/// The next step in the termination of a machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum HookStage {
    /// Its hook runs `anser leave`.
    Leave,
    /// The platform switches it off.
    Terminate,
}

/// A snapshot of a node's directory, and of the oracle's model of it.
#[derive(Debug)]
pub(crate) struct StaleDirectory {
    pub directory: DirectoryBackup,
    pub backup: BackedUpStates,
    /// The number of records in its logs, synced or not.
    pub records: u64,
}

/// The action that ends a lasting fault.
#[derive(Clone, Debug)]
pub(crate) enum Undo {
    Cuts(Vec<(usize, usize)>),
    Grey(usize),
    Pause(usize),
    /// The end of one cycle of a stutter.
    Stutter {
        node: usize,
        cycles_left: u64,
    },
    Disk(usize),
    FullDisk(usize),
    LowDiskSpace(usize),
    Restart(usize),
    Clock(usize),
    /// The endpoint whose link is congested.
    Congestion(usize),
    LossBurst,
    Slowdown,
    /// The link, and the bandwidth that the overload leaves.
    Overload(LinkId, u64),
}
