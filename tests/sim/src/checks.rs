//! Counts the evaluations of each invariant, and records the first violation, which ends the run.

use crate::coverage::names;

names! {
    /// A checked invariant. Most have a file of the same name in `invariants`.
    Invariant {
        AckedWriteSurvives = "acked_write_survives",
        AcksAreDurable = "acks_are_durable",
        AcksOutlastLosses = "acks_outlast_losses",
        ReceiptsTellTheTruth = "receipts_tell_the_truth",
        NothingFromNowhere = "nothing_from_nowhere",
        DotsAreUnique = "dots_are_unique",
        MintsSettleWhatTheySaw = "mints_settle_what_they_saw",
        MintersRemember = "minters_remember",
        OpenMintsStayOpen = "open_mints_stay_open",
        FailedLeavesNothing = "failed_leaves_nothing",
        ReadsSeeAckedWrites = "reads_see_acked_writes",
        StrictReadsNeverGoBack = "strict_reads_never_go_back",
        ShownIsDurable = "shown_is_durable",
        SiblingsAreConcurrent = "siblings_are_concurrent",
        RetriesMakeNoSibling = "retries_make_no_sibling",
        SessionsGoForward = "sessions_go_forward",
        QuorumsIntersect = "quorums_intersect",
        ContextsGrow = "contexts_grow",
        SettlingHasNoCycle = "settling_has_no_cycle",
        SettledStaysSettled = "settled_stays_settled",
        ForgottenStaysDead = "forgotten_stays_dead",
        GcKeepsLiveValues = "gc_keeps_live_values",
        DeletesAreForgotten = "deletes_are_forgotten",
        HintsAreDelivered = "hints_are_delivered",
        StepsGrow = "steps_grow",
        NewReplicasKnow = "new_replicas_know",
        MovesEnd = "moves_end",
        OneRecordAStep = "one_record_a_step",
        VotersCanVote = "voters_can_vote",
        RemovedNodesStayOut = "removed_nodes_stay_out",
        AccessIsEnforced = "access_is_enforced",
        IncarnationsGrow = "incarnations_grow",
        ViewsAgree = "views_agree",
        ReplicasAgree = "replicas_agree",
        CopiesBecomeEqual = "copies_become_equal",
        StraysAreRefused = "strays_are_refused",
        NothingIsLeftOver = "nothing_is_left_over",
        QueuesAreBounded = "queues_are_bounded",
        StoreOpensAgain = "store_opens_again",
        SyncedIsReadBack = "synced_is_read_back",
        FailedDisksStopShards = "failed_disks_stop_shards",
        DamageIsNoticed = "damage_is_noticed",
        OldDirectoriesAreKnown = "old_folders_are_known",
        OlderWritesGo = "older_writes_go",
        OneWriterOneVersion = "one_writer_one_version",
        OnlyTokensSettle = "only_tokens_settle",
        JoiningCopiesAreSilent = "joining_copies_are_silent",
        RebuiltCopiesKnow = "refilled_copies_know",
        OnlyCopiesAreKept = "only_copies_are_kept",
        LostCopiesAreRebuilt = "lost_copies_are_refilled",
        LeavesAreOfTheData = "leaves_are_of_the_data",
        OnlyWhatIsUnderstood = "only_what_is_understood",
        ClocksAreCorrected = "clocks_are_corrected",
        UpgradesAreNoticed = "upgrades_are_noticed",
        HealedClusterAnswers = "healed_cluster_answers",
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
    pub what: String,
}

/// The evaluation counts and first violation of one run.
#[derive(Debug)]
pub(crate) struct Verdicts {
    evaluated: [u64; Invariant::ALL.len()],
    broken: Option<Violation>,
}

impl Default for Verdicts {
    fn default() -> Verdicts {
        Verdicts { evaluated: [0; Invariant::ALL.len()], broken: None }
    }
}

impl Verdicts {
    /// Records the result of one evaluation.
    pub fn judge(&mut self, invariant: Invariant, at_us: u64, result: Result<(), String>) {
        self.evaluated[invariant as usize] += 1;
        if let (Err(what), None) = (result, &self.broken) {
            self.broken = Some(Violation { invariant: invariant.name(), at_us, what });
        }
    }

    /// The first violation, if any.
    pub fn broken(&self) -> Option<&Violation> {
        self.broken.as_ref()
    }

    /// The number of evaluations of each invariant.
    pub fn evaluated(&self) -> impl Iterator<Item = (&'static str, u64)> + '_ {
        Invariant::ALL.iter().map(|invariant| (invariant.name(), self.evaluated[*invariant as usize]))
    }
}
