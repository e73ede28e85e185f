//! What a run met: the faults that were injected, and the situations that should arise sometimes if the runs are to show
//! anything.

/// Declares a closed set of names.
macro_rules! names {
    ($(#[$doc:meta])* $set:ident { $($name:ident = $text:literal),* $(,)? }) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub(crate) enum $set { $(#[doc = $text] $name),* }

        impl $set {
            /// All of them.
            pub const ALL: &[$set] = &[$($set::$name),*];

            /// The name.
            pub fn name(self) -> &'static str {
                match self { $($set::$name => $text),* }
            }
        }
    };
}

names! {
    /// What is injected.
    Injected {
        Crash = "crash",
        LongCrash = "long_crash",
        PowerLoss = "power_loss",
        Partition = "partition",
        OneWay = "one_way_partition",
        ClientCut = "client_cut",
        Grey = "grey_node",
        Pause = "pause",
        Panic = "panic",
        Poison = "poison",
        Stray = "stray",
        SlowDisk = "slow_disk",
        DiskFailure = "disk_failure",
        BadBlocks = "bad_blocks",
        BadTable = "bad_table",
        ClockJump = "clock_jump",
        Storm = "storm",
        SlowLink = "slow_link",
        LostDirectory = "lost_folder",
        LossAtWrite = "loss_at_write",
        OldCopy = "old_copy",
        FlippedBits = "flipped_bits",
        FullDisk = "full_disk",
        ShortDisk = "short_disk",
        Swizzle = "swizzle",
        ReplicasAway = "replicas_away",
        LongPartition = "long_partition",
        Upgrade = "upgrade",
        RingChange = "ring_change",
        MemberChange = "member_change",
        AccessChange = "access_change",
        Lost = "message_lost",
        Doubled = "message_doubled",
        Late = "message_late",
        NotSent = "message_not_sent",
    }
}

names! {
    /// What should arise sometimes.
    Situation {
        CrashBeforeSync = "a crash between append and sync",
        TornWrite = "a crash that kept a part of what was not synced",
        CrashAtTable = "a crash while a table was written",
        PanicInFlight = "an actor panicked with requests in its hands",
        FormerBoot = "a message came for a former boot",
        LostAnswer = "a write's answer was lost, and the write retried",
        RetryKnown = "a retry was found minted already",
        MintedTwice = "a write was minted twice",
        ForgottenRetry = "a retry met what had settled it, at a copy that had forgotten it",
        ReadRepair = "a read repaired a replica",
        RepairRacesWrite = "a read repair met a write of the same key under way",
        Siblings = "a read showed siblings",
        SiblingsSettled = "a write settled siblings",
        Deleted = "a read found a deleted key gone",
        TableWritten = "a memtable became a table",
        TablesMerged = "tables were merged",
        TablePruned = "a table was pruned",
        RefusedShort = "a write was refused while a disk had little room",
        TableGone = "a read met a table that was merged meanwhile",
        CrashAtMerge = "a crash while tables were merged",
        BlockFetched = "a read fetched a block",
        RunFetched = "a page fetched neighbouring blocks at once",
        ReplayedLog = "a shard read its log back",
        Busy = "a request was refused for want of room",
        BadClock = "a write's clock was too far ahead",
        ClockBehind = "a write's clock was too far behind what it had to supersede",
        Overtaken = "a write was overtaken by a younger one before it was minted",
        MissedSuperseded = "a write superseded a version that its minter had missed",
        PeerDead = "a node believed another dead",
        Refuted = "a node refuted a rumour about itself",
        Unavailable = "too few replicas seemed alive",
        Unknown = "a write ended unknown",
        Failed = "a write failed",
        Forwarded = "a put was forwarded to its minter",
        TakenBack = "a crash took back what was acknowledged from memory",
        StrictRepair = "a strict read made what it shows durable",
        LargeValue = "a value took several pieces of the log",
        SetAside = "a damaged folder was set aside",
        DamageMet = "a process read what was damaged",
        ReadRefused = "a disk refused to read a block",
        GroupLost = "a copy lost what it held",
        OldDirectoryKnown = "an old copy of a folder was recognised",
        GroupWiped = "a group's tables were dropped",
        Rebuilt = "a copy was refilled",
        CrashAtRebuild = "a crash while copies were refilled",
        WriteAtRebuild = "a write came to a copy that was being refilled",
        StartedFull = "a process could not start on a full disk",
        StoppedFull = "a store ended its writes for want of room",
        ReadWhenFull = "a copy was read whose disk took no writes",
        ClockCorrected = "a node went by the others' clocks",
        Upgraded = "a cluster learnt that all of its nodes speak a new version",
        MixedBuilds = "builds of two versions talked to each other",
        RingChanged = "an operator changed the ring",
        AccessChangeInUpgrade = "an operator requested an access change during an upgrade",
        RevokedClientDenied = "a revoked client was denied",
        UngrantedClientDenied = "a client was denied for lack of a grant",
        NonMemberDenied = "a message from a non-member node was denied",
        CopyMoves = "a copy began to move",
        CopyMoved = "a copy took another's place",
        MovesBlocked = "an operator changed members while moves were blocked by a down node",
        Replaced = "a member that was dead for long was replaced",
        ForgedRing = "a node that never joined sent a ring record",
        EmptyClone = "an empty clone of a member reached another member",
        NodeJoined = "a node joined",
        NodeRemoved = "a node learnt that it was removed",
        GoneForGood = "a dead node was removed",
        RingUnknown = "an operator was not told whether the ring changed",
        DeleteForgotten = "a delete was forgotten",
        StoodIn = "a member stood in for a replica at a write",
        StoodInAtRead = "a member stood in for a replica at a read",
        MintedAside = "a member minted that holds no copy",
        HintsDropped = "what was held for others was handed over and dropped",
        SeatTaken = "a node's new folder took the seat of the one before",
    }
}

/// See the module.
#[derive(Clone, Debug)]
pub(crate) struct Coverage {
    injected: Vec<u64>,
    met: Vec<u64>,
}

impl Default for Coverage {
    fn default() -> Coverage {
        Coverage { injected: vec![0; Injected::ALL.len()], met: vec![0; Situation::ALL.len()] }
    }
}

impl Coverage {
    /// A fault was injected.
    pub fn inject(&mut self, what: Injected) {
        self.injected[what as usize] += 1;
    }

    /// A situation arose.
    pub fn sometimes(&mut self, what: Situation) {
        self.met[what as usize] += 1;
    }

    /// How often each fault was injected.
    pub fn injected(&self) -> impl Iterator<Item = (&'static str, u64)> + '_ {
        Injected::ALL.iter().map(|what| (what.name(), self.injected[*what as usize]))
    }

    /// How often each situation arose.
    pub fn met(&self) -> impl Iterator<Item = (&'static str, u64)> + '_ {
        Situation::ALL.iter().map(|what| (what.name(), self.met[*what as usize]))
    }
}
