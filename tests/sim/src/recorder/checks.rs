//! Counts the evaluations of each invariant, and records the first violation, which ends the run.

use crate::recorder::coverage::names;

names! {
    /// A checked invariant. Most have a file of the same name in `invariants`.
    Invariant {
        AckedWriteSurvives = "acked_write_survives",
        AcksAreDurable = "acks_are_durable",
        AcksSurviveReplicaLoss = "acks_survive_replica_loss",
        ReceiptsAreAccurate = "receipts_are_accurate",
        NoPhantomValues = "no_phantom_values",
        DotsAreUnique = "dots_are_unique",
        MintsSupersedeTheirContext = "mints_supersede_their_context",
        MintersKnowEarlierDots = "minters_know_earlier_dots",
        InDoubtMintsAreUnknown = "in_doubt_mints_are_unknown",
        FailedWritesAreAbsent = "failed_writes_are_absent",
        ReadsSeeAckedWrites = "reads_see_acked_writes",
        ScansAreComplete = "scans_are_complete",
        StrictReadsAreMonotonic = "strict_reads_are_monotonic",
        ReadsAreDurable = "reads_are_durable",
        SiblingsAreConcurrent = "siblings_are_concurrent",
        RetriesAreIdempotent = "retries_are_idempotent",
        SessionsAreMonotonic = "sessions_are_monotonic",
        QuorumsIntersect = "quorums_intersect",
        ContextsGrow = "contexts_grow",
        SupersessionIsAcyclic = "supersession_is_acyclic",
        SupersededStaysHidden = "superseded_stays_hidden",
        GcNeverResurrects = "gc_never_resurrects",
        GcKeepsLiveValues = "gc_keeps_live_values",
        TombstonesAreCollected = "tombstones_are_collected",
        HintsAreDelivered = "hints_are_delivered",
        HistoriesAreLinearizable = "histories_are_linearizable",
        ProposalIdsAreUnique = "proposal_ids_are_unique",
        DecidedProposalsAreExtended = "decided_proposals_are_extended",
        RequestsApplyOnce = "requests_apply_once",
        RevisionsGrow = "revisions_grow",
        QuorumsAreValid = "quorums_are_valid",
        GcCollectsCleanTombstones = "gc_collects_clean_tombstones",
        RegistersMakeProgress = "registers_make_progress",
        MergesAreLawful = "merges_are_lawful",
        RepliesMatchPlainValues = "replies_match_plain_values",
        UpdatesSurvive = "updates_survive",
        UpdatesExecuteOnce = "updates_execute_once",
        RemovalsAreFinal = "removals_are_final",
        StampsAreDurable = "stamps_are_durable",
        MetadataIsBounded = "metadata_is_bounded",
        RequestsAreAtomic = "requests_are_atomic",
        CommandsHaveOneOrder = "commands_have_one_order",
        RingVersionsGrow = "ring_versions_grow",
        MovesKeepAckedWrites = "moves_keep_acked_writes",
        MovesComplete = "moves_complete",
        OneRecordPerVersion = "one_record_per_version",
        VotersCanVote = "voters_can_vote",
        RemovedNodesStayOut = "removed_nodes_stay_out",
        AccessIsEnforced = "access_is_enforced",
        IncarnationsGrow = "incarnations_grow",
        ViewsAgree = "views_agree",
        ReplicasAgree = "replicas_agree",
        ReplicasConverge = "replicas_converge",
        MisroutingIsRefused = "misrouting_is_refused",
        NoLeakedRequests = "no_leaked_requests",
        QueuesAreBounded = "queues_are_bounded",
        StoreReopens = "store_reopens",
        SyncedLogIsRecovered = "synced_log_is_recovered",
        FailedDisksStopShards = "failed_disks_stop_shards",
        CorruptionIsDetected = "corruption_is_detected",
        StaleDirectoriesAreDetected = "stale_directories_are_detected",
        BlindWritesSupersedeOlder = "blind_writes_supersede_older",
        OneWriterOneVersion = "one_writer_one_version",
        SupersededIdsNeedContext = "superseded_ids_need_context",
        RebuildingReplicasAreSilent = "rebuilding_replicas_are_silent",
        RebuildsKeepAckedWrites = "rebuilds_keep_acked_writes",
        SoleReplicasAreKept = "sole_replicas_are_kept",
        LostReplicasAreRebuilt = "lost_replicas_are_rebuilt",
        MerkleTreesMatchData = "merkle_trees_match_data",
        ProtocolVersionIsRespected = "protocol_version_is_respected",
        ClocksAreCorrected = "clocks_are_corrected",
        UpgradesComplete = "upgrades_complete",
        HealedClusterIsAvailable = "healed_cluster_is_available",
        SlowIsNotDown = "slow_is_not_down",
        MachinesDontPanic = "machines_dont_panic",
        TimeoutsAreHarmless = "timeouts_are_harmless",
    }
}

/// A violated invariant.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    /// The name of the invariant.
    pub invariant: &'static str,
    /// The virtual time of the violation, in microseconds.
    pub at_us: u64,
    /// A description of the observation that violated it.
    pub message: String,
}

/// The evaluation counts and first violation of one run.
#[derive(Debug)]
pub(crate) struct Checks {
    evaluated: [u64; Invariant::ALL.len()],
    violation: Option<Violation>,
}

impl Default for Checks {
    fn default() -> Checks {
        Checks { evaluated: [0; Invariant::ALL.len()], violation: None }
    }
}

impl Checks {
    /// Records the result of one evaluation.
    pub fn verify(&mut self, invariant: Invariant, at_us: u64, result: Result<(), String>) {
        self.evaluated[invariant as usize] += 1;
        if let (Err(message), None) = (result, &self.violation) {
            self.violation = Some(Violation { invariant: invariant.name(), at_us, message });
        }
    }

    /// The first violation, if any.
    pub fn violation(&self) -> Option<&Violation> {
        self.violation.as_ref()
    }

    /// The number of evaluations of each invariant.
    pub fn evaluated(&self) -> impl Iterator<Item = (&'static str, u64)> + '_ {
        Invariant::ALL.iter().map(|invariant| (invariant.name(), self.evaluated[*invariant as usize]))
    }
}
