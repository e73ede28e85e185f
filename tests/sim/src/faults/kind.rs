//! The kinds of faults.

/// What can go wrong.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    /// A process ends at once, and starts again.
    Crash,
    /// A process ends, and stays away longer than any operation lasts; sometimes another's folder is lost meanwhile.
    LongCrash,
    /// Most replicas of a key end, or all, and start again after a while.
    ReplicasAway,
    /// All processes do.
    PowerLoss,
    /// Two groups of nodes do not reach each other.
    Partition,
    /// One node does not reach another.
    OneWay,
    /// A client does not reach a node, or does not hear its answers.
    ClientCut,
    /// A node is slow in everything.
    Grey,
    /// A process is stopped for a while, and goes on.
    Pause,
    /// An actor panics.
    Panic,
    /// Many actors of all nodes panic at once, as at a request that goes round.
    Poison,
    /// A request goes astray, to a copy that it is not for.
    Stray,
    /// A disk is slow.
    SlowDisk,
    /// A disk fails: the store stops until the process is started again.
    DiskFailure,
    /// Some blocks can't be read for a while.
    BadBlocks,
    /// A table turns out to be damaged while nobody reads it, as a merge finds it.
    BadTable,
    /// A copy loses what it holds while a write is under way that counts on it.
    LossAtWrite,
    /// A wall clock jumps.
    ClockJump,
    /// Much is lost, and late.
    Storm,
    /// The link between the data centres becomes slow, until the replicas have converged over it.
    SlowLink,
    /// A folder is lost: the node starts with an empty one, and is refilled.
    LostDirectory,
    /// A folder is put back as it was some time ago.
    OldCopy,
    /// Bits flip in what is stored, or some of it becomes zero.
    FlippedBits,
    /// A disk has no room for a while.
    FullDisk,
    /// A disk has little room for a while, and the node knows it.
    ShortDisk,
    /// Some processes are stopped one by one, and started again in another order.
    Swizzle,
    /// The cluster is in two parts for long.
    LongPartition,
    /// A node that runs the build before gets this one. In runs with such faults some nodes begin with that build.
    Upgrade,
    /// An operator changes the ring.
    ChangeRing,
    /// An operator changes who shall hold how much.
    ChangeMembers,
    /// An operator revokes a name, or changes its grants.
    ChangeAccess,
}

impl Kind {
    /// Whether nodes that run may not reach each other by it. An old copy of a folder is not known as such where nobody can tell.
    pub fn separates(self) -> bool {
        match self {
            Kind::Partition
            | Kind::LongPartition
            | Kind::OneWay
            | Kind::LongCrash
            | Kind::Grey
            | Kind::Pause
            | Kind::Storm => true,
            Kind::Crash
            | Kind::ReplicasAway
            | Kind::PowerLoss
            | Kind::ClientCut
            | Kind::Panic
            | Kind::Poison
            | Kind::Stray
            | Kind::SlowLink
            | Kind::SlowDisk
            | Kind::DiskFailure
            | Kind::BadBlocks
            | Kind::BadTable
            | Kind::LossAtWrite
            | Kind::ClockJump
            | Kind::LostDirectory
            | Kind::OldCopy
            | Kind::FlippedBits
            | Kind::FullDisk
            | Kind::ShortDisk
            | Kind::Swizzle
            | Kind::Upgrade
            | Kind::ChangeRing
            | Kind::ChangeAccess
            | Kind::ChangeMembers => false,
        }
    }

    /// Whether processes or actors end by it.
    pub fn ends_any(self) -> bool {
        match self {
            Kind::Crash
            | Kind::LongCrash
            | Kind::ReplicasAway
            | Kind::PowerLoss
            | Kind::Panic
            | Kind::Poison
            | Kind::DiskFailure
            | Kind::BadBlocks
            | Kind::BadTable
            | Kind::LossAtWrite
            | Kind::LostDirectory
            | Kind::OldCopy
            | Kind::FlippedBits
            | Kind::FullDisk
            | Kind::Swizzle
            | Kind::Upgrade => true,
            Kind::Partition
            | Kind::OneWay
            | Kind::ClientCut
            | Kind::Grey
            | Kind::Pause
            | Kind::Stray
            | Kind::SlowLink
            | Kind::SlowDisk
            | Kind::ShortDisk
            | Kind::ClockJump
            | Kind::Storm
            | Kind::ChangeRing
            | Kind::ChangeAccess
            | Kind::ChangeMembers
            | Kind::LongPartition => false,
        }
    }
}
