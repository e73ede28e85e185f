//! Coverage counters: injected faults, and situations that must occur in some run for the checks to be
//! meaningful.

/// Declares an enum whose variants have names for reports.
macro_rules! names {
    ($(#[$doc:meta])* $set:ident { $($name:ident = $text:literal),* $(,)? }) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub(crate) enum $set { $(#[doc = $text] $name),* }

        impl $set {
            /// All variants, in declaration order.
            pub const ALL: &[$set] = &[$($set::$name),*];

            /// The name used in reports.
            pub fn name(self) -> &'static str {
                match self { $($set::$name => $text),* }
            }
        }
    };
}
pub(crate) use names;

names! {
    /// An injected fault, as counted in reports.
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
        Misrouted = "misrouted_request",
        SlowDisk = "slow_disk",
        Slowdown = "slowdown",
        DiskFailure = "disk_failure",
        UnreadableBlocks = "unreadable_blocks",
        CorruptTable = "corrupt_sstable",
        ClockJump = "clock_jump",
        LossBurst = "packet_loss_burst",
        SlowLink = "slow_link",
        LinkCut = "link_cut",
        LinkOverload = "link_overload",
        SiteCrash = "site_crash",
        RelayFailure = "relay_failure",
        RoundFailure = "round_failure",
        UpdateFailure = "update_failure",
        LostDirectory = "lost_directory",
        LossAtWrite = "loss_at_write",
        StaleDirectory = "stale_directory",
        FlippedBits = "flipped_bits",
        FullDisk = "full_disk",
        LowDiskSpace = "low_disk_space",
        Swizzle = "swizzle",
        ReplicasDown = "replicas_down",
        LongPartition = "long_partition",
        Upgrade = "upgrade",
        RingChange = "ring_change",
        MemberChange = "member_change",
        ReplicationChange = "replication_change",
        AccessChange = "access_change",
        Lost = "message_lost",
        Duplicated = "message_duplicated",
        Late = "message_late",
        NotSent = "message_not_sent",
    }
}

names! {
    /// A situation that `--require-coverage` expects at least once.
    Situation {
        CrashBeforeSync = "a crash between append and sync",
        TornWrite = "a crash kept part of the unsynced data",
        CrashAtFlush = "a crash during a flush",
        PanicInFlight = "an actor panicked with requests in flight",
        FormerBoot = "a message arrived for an exited process",
        LostAnswer = "a write was retried after a lost reply",
        ValuesRelocated = "a relocation out of value tables was started",
        ExecutedOnHead = "an operation was executed on the head of a separated state",
        RetryKnown = "a retry found its write already minted",
        MintedTwice = "a write was minted twice",
        ForgottenRetry = "a retry was minted beside the write that had superseded it",
        ReadRepair = "a read repaired a replica",
        RepairRacesWrite = "a read repair raced with a write to the same key",
        Siblings = "a read returned siblings",
        SiblingsResolved = "a write resolved siblings",
        Deleted = "a read found a key deleted",
        ScanSpannedMove = "a replica set changed during a completed scan",
        ScanLeftUnread = "a scan of all reachable replicas left one unread",
        Flushed = "a memtable was flushed",
        Compacted = "SSTables were compacted",
        TablePruned = "an SSTable was pruned",
        RefusedLowSpace = "a write was refused for low disk space",
        TableGone = "a read raced with the compaction of its SSTable",
        CrashAtCompaction = "a crash during a compaction",
        BlockFetched = "a read fetched a block",
        RunFetched = "a page fetched several adjacent blocks",
        ReplayedLog = "a shard replayed its log",
        Busy = "a request was refused as overloaded",
        BadClock = "a write's timestamp was too far ahead",
        ClockBehind = "a write's timestamp was behind the version it had to supersede",
        Overtaken = "a write was superseded before it was minted",
        MissedSuperseded = "a write superseded a version that its minter had missed",
        PeerDead = "a node marked a peer dead",
        Refuted = "a node refuted a rumour about itself",
        Unavailable = "too few replicas were considered alive",
        Unknown = "a write had an unknown outcome",
        Failed = "a write failed",
        Forwarded = "a put was forwarded to its minter",
        MemoryAckLost = "a crash lost a write that was acknowledged from memory",
        StrictRepair = "a strict read repaired a replica before replying",
        LargeValue = "a value spanned several log fragments",
        Quarantine = "a corrupt data directory was quarantined",
        CorruptionDetected = "a process read corrupt data",
        ReadRefused = "a block was unreadable",
        GroupLost = "a replica lost its data",
        StaleDirectoryDetected = "a stale data directory was detected",
        GroupWiped = "a partition group was wiped",
        Rebuilt = "a replica was rebuilt",
        CrashAtRebuild = "a crash during a rebuild",
        WriteAtRebuild = "a rebuilding replica received a write",
        StartedFull = "a process could not start on a full disk",
        StoppedFull = "a store became read-only on a full disk",
        ReadWhenFull = "a replica served a read from a read-only disk",
        ClockCorrected = "a node corrected its clock from its peers",
        Upgraded = "the cluster protocol version increased",
        MixedBuilds = "nodes of different protocol versions communicated",
        RingChanged = "an operator changed the ring",
        AccessChangeInUpgrade = "an operator requested an access change during an upgrade",
        RevokedClientDenied = "a revoked client was denied",
        UngrantedClientDenied = "a client was denied for lack of a grant",
        NonMemberDenied = "a message from a non-member node was denied",
        MoveBegan = "a replica move began",
        ReplicaSetChanged = "a replica set changed",
        MovesBlocked = "an operator changed members while moves were blocked by a down node",
        Replaced = "a long-dead member was replaced",
        ForgedRing = "a node that never joined sent a ring record",
        EmptyClone = "an empty clone of a member reached another member",
        NodeJoined = "a node joined",
        NodeRemoved = "a node learnt that it was removed",
        DeadNodeRemoved = "a dead node was removed",
        RingUnknown = "a ring change had an unknown outcome",
        TombstoneCollected = "a tombstone was collected",
        FallbackWrite = "a fallback node acknowledged a write",
        FallbackRead = "a fallback node served a read",
        FallbackMint = "a fallback node minted a write",
        HintsDropped = "hints were delivered and dropped",
        RelayCrashedBefore = "a relay crashed before it forwarded a write",
        RelayCrashedAfter = "a relay crashed just after it forwarded a write",
        RelayPaused = "a relay was paused before it forwarded a write",
        RelayCutOff = "a relay could not reach one of its peers",
        RelayBypassed = "a put bypassed its relay",
        BacklogArriving = "a backlog of asynchronous writes reached a node late",
        BacklogFull = "a full backlog dropped a write",
        LinkQueueFull = "a full queue between data centres refused a request",
        ExpiredInLinkQueue = "a request expired in a queue between data centres",
        Rejoined = "a node rejoined with a new data directory",
        FastRead = "a register was read without a proposal",
        SlowRead = "a register was read through a proposal",
        PrepareSkipped = "a key's last proposer skipped the prepare phase",
        BallotRejected = "a proposer met a higher ballot",
        Batched = "one proposal applied several writes",
        ProposerFailover = "a coordinator gave up on a silent proposer",
        ProposerCrashed = "a proposer crashed during a round",
        OwnerChanged = "a proposer's replica did not confirm a quorum",
        UndecidedAdopted = "an undecided proposal took effect through another proposer",
        DecidedInMove = "a proposal was decided by both replica sets of a move",
        DecidedByFive = "a proposal was decided in a set of five replicas",
        LostReplicaRefused = "a lost replica refused a request",
        ConditionFailed = "the condition of a write did not hold",
        TokenMismatch = "a released put met another revision than its token's",
        ResultRepeated = "a retry got the recorded result of its write",
        RetryTooOld = "a retry was refused as too old",
        FirstAttemptOvertaken = "a first attempt reached a proposer after its retry",
        Reissued = "a write to a register was reissued with a new timestamp",
        RegisterWriteUnknown = "a write to a register had an unknown outcome",
        ExpiryDecided = "a proposal removed an expired value",
        RegisterReadForGc = "tombstone GC had a register decided by a read",
        RegisterCollected = "a register was collected",
        RegisterRecreated = "a collected register was written again",
        RegisterScanned = "a scan returned the value of a register",
        UpdatesBatched = "one batch held the edits of several requests",
        UpdateForwarded = "an update was forwarded to its executor",
        ExecutorProbed = "a silent executor was probed",
        ExecutorSkipped = "an executor that missed its probe was skipped",
        FallbackExecuted = "a fallback node executed a batch",
        UpdateLearned = "the read of a batch found its executor's replica behind",
        ConcurrentUpdates = "a batch ran without an earlier change of its key",
        StateResent = "a batch was acknowledged in a later epoch than it ran in",
        BatchLost = "a crash undid a batch",
        UpdateRanLate = "an update ran after its client had given up",
        UpdateUnknown = "an update had an unknown outcome",
        UpdateFailed = "an update failed",
        RequirementFailed = "a request was aborted because its key had changed",
        SetAsBlindPut = "a single SET was minted as a blind put",
        BlindWriteOverCells = "a blind write was minted on a key with cells",
        TypesClashed = "a key had several types",
        ExpiryStored = "a batch stored the expiry of its key",
        UpdateOfFutureKey = "a batch ran on a key whose timestamps were far ahead of the clock",
        Purged = "an absent key was purged",
        CellsCollected = "a key with cells was collected",
        TypedKeyRecreated = "a collected typed key was written again",
        WriterKept = "a writer ID was used again after a restart",
        WriterDiscarded = "a replica wrote under a new writer ID",
    }
}

/// The counters of one run.
#[derive(Clone, Debug)]
pub(crate) struct Coverage {
    injected: Vec<u64>,
    situations: Vec<u64>,
}

impl Default for Coverage {
    fn default() -> Coverage {
        Coverage { injected: vec![0; Injected::ALL.len()], situations: vec![0; Situation::ALL.len()] }
    }
}

impl Coverage {
    /// Counts an injected fault.
    pub fn inject(&mut self, variant: Injected) {
        self.injected[variant as usize] += 1;
    }

    /// Counts an occurrence of a situation.
    pub fn sometimes(&mut self, variant: Situation) {
        self.situations[variant as usize] += 1;
    }

    /// The number of injections of each fault.
    pub fn injected(&self) -> impl Iterator<Item = (&'static str, u64)> + '_ {
        Injected::ALL.iter().map(|variant| (variant.name(), self.injected[*variant as usize]))
    }

    /// The number of occurrences of each situation.
    pub fn situations(&self) -> impl Iterator<Item = (&'static str, u64)> + '_ {
        Situation::ALL.iter().map(|variant| (variant.name(), self.situations[*variant as usize]))
    }
}
