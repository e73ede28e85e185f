//! The kinds of fault that a profile can inject.

/// A kind of fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    /// A process is killed and restarted.
    Crash,
    /// A process stays down for longer than any operation lasts. Usually another node loses its directory
    /// meanwhile.
    LongCrash,
    /// Most or all replicas of a key are down for several seconds.
    ReplicasDown,
    /// All nodes lose power and restart.
    PowerLoss,
    /// Several or all nodes lose power, and restart with damaged logs, slots and volumes.
    LogDamage,
    /// The network splits into two sides.
    Partition,
    /// Messages from one node to another are lost.
    OneWay,
    /// A node's replies to a client are lost, and sometimes the client's requests too.
    ClientCut,
    /// A client's requests, its replies or both take up to seconds longer.
    ClientCongestion,
    /// A client's system clock is set, and stays so.
    ClientClockStep,
    /// Grey failure: a node is slow to process every event.
    Grey,
    /// A process is suspended for a while.
    Pause,
    /// A process is suspended for most of several seconds, in short pauses.
    Stutter,
    /// An actor panics.
    Panic,
    /// Many actors on all nodes panic simultaneously, as if handling a poison message.
    Poison,
    /// A request reaches a replica that is not responsible for its key.
    Misrouted,
    /// A disk has high latency.
    SlowDisk,
    /// All disks, one disk or one node are slow for several timeouts, and requests must still succeed.
    Slowdown,
    /// A sync fails, which stops the store until the process restarts.
    DiskFailure,
    /// Some block reads fail for a while.
    UnreadableBlocks,
    /// An SSTable is found corrupt outside a read, as by a compaction.
    CorruptTable,
    /// A replica loses its data during a write that counts on its acknowledgement.
    LossAtWrite,
    /// A wall clock jumps.
    ClockJump,
    /// A burst of packet loss and delay.
    LossBurst,
    /// The link between the data centres becomes slow, until the replicas have converged over it.
    SlowLink,
    /// The link between two data centres is cut, or all links of one.
    LinkCut,
    /// The link between two nodes or two data centres is cut for seconds, while both reach all others.
    PartialCut,
    /// One direction of a link has less bandwidth than the clients' writes need.
    LinkOverload,
    /// All nodes of a data centre lose power.
    SiteCrash,
    /// A member is decommissioned while another data centre is down.
    LeaveInOutage,
    /// A node crashes, pauses or loses its link to a peer just as it relays a write.
    RelayFailure,
    /// The messages of a consensus round are delayed, and a participant crashes or loses its data meanwhile.
    RoundFailure,
    /// The messages of a snapshot's cut are delayed, and a participant fails or the ring changes meanwhile.
    HoldFailure,
    /// The executor of a batch of updates crashes, loses its data, is isolated or changes its epoch.
    UpdateFailure,
    /// A node restarts with an empty data directory, and is rebuilt.
    LostDirectory,
    /// A data directory is restored from an earlier snapshot.
    StaleDirectory,
    /// Stored data is corrupted by a flipped bit or a zeroed range.
    FlippedBits,
    /// Bits flip in the SSTables or value tables of one or more nodes, even if others have lost data.
    BitRot,
    /// A machine dies for good, even if others have lost data.
    Death,
    /// A node restarts with an empty data directory, even if others have lost data.
    Wipe,
    /// A new machine starts in the place of a dead one, and joins by itself.
    Join,
    /// A disk is full for a while.
    FullDisk,
    /// A node is notified that its disk is low on space.
    LowDiskSpace,
    /// Most replicas of a job queue are notified that their disks are low on space.
    LowMajority,
    /// Most replicas of a job queue are down or isolated for far longer than a key remembers its results.
    MajorityOutage,
    /// Several processes stop one by one, and restart in another order.
    Swizzle,
    /// A network partition that lasts from tens of seconds to half an hour.
    LongPartition,
    /// Two members of a data centre are cut off for longer than their removal takes, one after the other.
    LongCut,
    /// A node is upgraded to the newest protocol version. In profiles with this fault, some nodes may start
    /// on an older one.
    Upgrade,
    /// An operator creates, alters or drops a keyspace.
    ChangeRing,
    /// An operator adds, removes, drains or reweights a member.
    ChangeMembers,
    /// An operator changes a keyspace's replication factor.
    ChangeReplication,
    /// An operator gives a linearizable keyspace three to five replicas.
    ChangeRegisterReplicas,
    /// An operator revokes a name, or changes its grants.
    ChangeAccess,
    /// An operator starts or ends a maintenance window.
    Maintenance,
    /// An operator turns a change feed off or on, or changes its retention.
    ChangeFeed,
    /// An operator changes the order of the `Set`s in a keyspace of typed keys.
    ChangeSetOrder,
}

impl Kind {
    /// Whether the fault is skipped if its node is down.
    pub fn needs_process(self) -> bool {
        matches!(
            self,
            Kind::Pause
                | Kind::Panic
                | Kind::Misrouted
                | Kind::CorruptTable
                | Kind::ChangeAccess
                | Kind::ChangeRing
                | Kind::Maintenance
                | Kind::ChangeFeed
                | Kind::ChangeSetOrder
                | Kind::ChangeMembers
                | Kind::ChangeReplication
                | Kind::ChangeRegisterReplicas
        )
    }

    /// Whether the fault can hinder communication between running nodes, which prevents the detection of a
    /// stale data directory.
    pub fn separates(self) -> bool {
        match self {
            Kind::Partition
            | Kind::LongPartition
            | Kind::MajorityOutage
            | Kind::LongCut
            | Kind::OneWay
            | Kind::LongCrash
            | Kind::Grey
            | Kind::Pause
            | Kind::Stutter
            | Kind::LinkCut
            | Kind::PartialCut
            | Kind::LinkOverload
            | Kind::RelayFailure
            | Kind::RoundFailure
            | Kind::HoldFailure
            | Kind::UpdateFailure
            | Kind::Slowdown
            | Kind::LossBurst => true,
            Kind::Crash
            | Kind::ReplicasDown
            | Kind::SiteCrash
            | Kind::LeaveInOutage
            | Kind::PowerLoss
            | Kind::LogDamage
            | Kind::ClientCut
            | Kind::ClientCongestion
            | Kind::ClientClockStep
            | Kind::Panic
            | Kind::Poison
            | Kind::Misrouted
            | Kind::SlowLink
            | Kind::SlowDisk
            | Kind::DiskFailure
            | Kind::UnreadableBlocks
            | Kind::CorruptTable
            | Kind::LossAtWrite
            | Kind::ClockJump
            | Kind::LostDirectory
            | Kind::StaleDirectory
            | Kind::FlippedBits
            | Kind::BitRot
            | Kind::Death
            | Kind::Wipe
            | Kind::Join
            | Kind::FullDisk
            | Kind::LowDiskSpace
            | Kind::LowMajority
            | Kind::Swizzle
            | Kind::Upgrade
            | Kind::ChangeRing
            | Kind::Maintenance
            | Kind::ChangeFeed
            | Kind::ChangeSetOrder
            | Kind::ChangeAccess
            | Kind::ChangeReplication
            | Kind::ChangeRegisterReplicas
            | Kind::ChangeMembers => false,
        }
    }

    /// Whether the fault can terminate a process or an actor.
    pub fn terminates(self) -> bool {
        match self {
            Kind::Crash
            | Kind::LongCrash
            | Kind::MajorityOutage
            | Kind::ReplicasDown
            | Kind::SiteCrash
            | Kind::LeaveInOutage
            | Kind::RelayFailure
            | Kind::RoundFailure
            | Kind::HoldFailure
            | Kind::UpdateFailure
            | Kind::PowerLoss
            | Kind::LogDamage
            | Kind::Panic
            | Kind::Poison
            | Kind::DiskFailure
            | Kind::UnreadableBlocks
            | Kind::CorruptTable
            | Kind::LossAtWrite
            | Kind::LostDirectory
            | Kind::StaleDirectory
            | Kind::FlippedBits
            | Kind::BitRot
            | Kind::Death
            | Kind::Wipe
            | Kind::FullDisk
            | Kind::Swizzle
            | Kind::Upgrade => true,
            Kind::Partition
            | Kind::OneWay
            | Kind::ClientCut
            | Kind::ClientCongestion
            | Kind::ClientClockStep
            | Kind::Grey
            | Kind::Pause
            | Kind::Stutter
            | Kind::Misrouted
            | Kind::SlowLink
            | Kind::LinkCut
            | Kind::PartialCut
            | Kind::LinkOverload
            | Kind::SlowDisk
            | Kind::Slowdown
            | Kind::LowDiskSpace
            | Kind::LowMajority
            | Kind::ClockJump
            | Kind::LossBurst
            | Kind::ChangeRing
            | Kind::Maintenance
            | Kind::ChangeFeed
            | Kind::ChangeSetOrder
            | Kind::ChangeAccess
            | Kind::ChangeReplication
            | Kind::ChangeRegisterReplicas
            | Kind::ChangeMembers
            | Kind::Join
            | Kind::LongCut
            | Kind::LongPartition => false,
        }
    }
}
