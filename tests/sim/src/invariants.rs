//! The invariants, one per file. Each is a pure function that compares an observation with the oracle, and
//! describes any violation in an `Err`.
//!
//! They are called where the event occurs (`observers`, `workloads`) or at the end of a run (`phases`), and
//! counted by the [`Recorder`](crate::recorder::Recorder).

pub(crate) mod access_is_enforced;
pub(crate) mod acked_write_survives;
pub(crate) mod acks_are_durable;
pub(crate) mod acks_survive_replica_loss;
pub(crate) mod any_site_may_fail;
pub(crate) mod backlogs_are_bounded;
pub(crate) mod blind_writes_supersede_older;
pub(crate) mod calls_are_serializable;
pub(crate) mod changes_are_reported;
pub(crate) mod client_clocks_are_corrected;
pub(crate) mod clocks_are_corrected;
pub(crate) mod commands_have_one_order;
pub(crate) mod commits_match_evaluations;
pub(crate) mod contexts_forget_authors;
pub(crate) mod contexts_grow;
pub(crate) mod corruption_is_detected;
pub(crate) mod decided_proposals_are_extended;
pub(crate) mod dots_are_unique;
pub(crate) mod elements_are_popped_once;
pub(crate) mod exact_points_are_snapshots;
pub(crate) mod expired_values_are_freed;
pub(crate) mod failed_disks_stop_shards;
pub(crate) mod failed_writes_are_absent;
pub(crate) mod feed_rounds_are_complete;
pub(crate) mod feeds_never_go_back;
pub(crate) mod gc_collects_clean_tombstones;
pub(crate) mod gc_keeps_live_values;
pub(crate) mod gc_never_resurrects;
pub(crate) mod groups_have_one_position;
pub(crate) mod guesses_are_confirmed;
pub(crate) mod healing_completes;
pub(crate) mod hints_are_delivered;
pub(crate) mod histories_are_linearizable;
pub(crate) mod holes_are_silent;
pub(crate) mod idle_watches_are_quiet;
pub(crate) mod in_doubt_mints_are_unknown;
pub(crate) mod incarnations_grow;
pub(crate) mod kept_replies_are_bounded;
pub(crate) mod kept_replies_end;
pub(crate) mod later_blind_writes_win;
pub(crate) mod losses_have_a_cause;
pub(crate) mod low_space_refuses_only_growth;
pub(crate) mod maintenance_is_respected;
pub(crate) mod merges_are_lawful;
pub(crate) mod merkle_trees_match_data;
pub(crate) mod messages_are_consecutive;
pub(crate) mod messages_are_delivered;
pub(crate) mod metadata_is_bounded;
pub(crate) mod minters_know_earlier_dots;
pub(crate) mod mints_supersede_their_context;
pub(crate) mod mirrors_converge;
pub(crate) mod misrouting_is_refused;
pub(crate) mod moves_keep_acked_writes;
pub(crate) mod no_leaked_requests;
pub(crate) mod no_phantom_values;
pub(crate) mod one_record_per_version;
pub(crate) mod one_writer_one_version;
pub(crate) mod only_expired_values_shrink;
pub(crate) mod own_writes_are_read;
pub(crate) mod pages_are_bounded;
pub(crate) mod paging_is_invisible;
pub(crate) mod pins_end_in_time;
pub(crate) mod pins_form_quorums;
pub(crate) mod pins_show_the_cut;
pub(crate) mod pops_are_received;
pub(crate) mod proposal_ids_are_unique;
pub(crate) mod protocol_version_is_respected;
pub(crate) mod queues_are_bounded;
pub(crate) mod quorums_are_valid;
pub(crate) mod quorums_intersect;
pub(crate) mod ranges_are_complete;
pub(crate) mod reads_are_durable;
pub(crate) mod reads_see_acked_writes;
pub(crate) mod rebuilding_replicas_are_silent;
pub(crate) mod rebuilds_keep_acked_writes;
pub(crate) mod receipts_are_accurate;
pub(crate) mod records_outlive_intents;
pub(crate) mod registers_make_progress;
pub(crate) mod removals_are_final;
pub(crate) mod removals_keep_acked_writes;
pub(crate) mod removed_nodes_stay_out;
pub(crate) mod replicas_agree;
pub(crate) mod replies_match_plain_values;
pub(crate) mod reports_are_reads;
pub(crate) mod requests_apply_once;
pub(crate) mod requests_are_atomic;
pub(crate) mod restorable_damage_is_harmless;
pub(crate) mod retries_are_idempotent;
pub(crate) mod revisions_grow;
pub(crate) mod ring_versions_grow;
pub(crate) mod safe_stops_keep_quorums;
pub(crate) mod scans_are_complete;
pub(crate) mod sessions_are_monotonic;
pub(crate) mod sets_follow_their_node;
pub(crate) mod siblings_are_concurrent;
pub(crate) mod slow_is_not_down;
pub(crate) mod snapshots_are_consistent;
pub(crate) mod stale_directories_are_detected;
pub(crate) mod stamps_are_durable;
pub(crate) mod streams_have_one_history;
pub(crate) mod streams_match_the_model;
pub(crate) mod strict_reads_are_monotonic;
pub(crate) mod superseded_ids_need_context;
pub(crate) mod superseded_stays_hidden;
pub(crate) mod supersession_is_acyclic;
pub(crate) mod synced_log_is_recovered;
pub(crate) mod tables_match_the_log;
pub(crate) mod tombstones_are_collected;
pub(crate) mod transactions_are_atomic;
pub(crate) mod transactions_are_serializable;
pub(crate) mod transactions_finish;
pub(crate) mod trees_are_complete;
pub(crate) mod trimmed_versions_are_extinct;
pub(crate) mod unused_pages_are_deleted;
pub(crate) mod updates_execute_once;
pub(crate) mod updates_survive;
pub(crate) mod views_agree;
pub(crate) mod voters_can_vote;
pub(crate) mod withdrawn_nodes_stay_out;

use crate::oracle::{Oracle, WriteHistory, WriteOutcome};
use anser_model::state::register::ProposalId;
use anser_model::{Context, RequestId};
use anser_proto::client::GetReply;

/// Padding byte that follows the write number in a value.
pub(crate) const FILL: u8 = b'.';

/// The oracle's state at the start of a read.
#[derive(Clone, Debug, Default)]
pub(crate) struct ReadStart {
    pub at: u64,
    pub slot: usize,
    /// The dots of acknowledged writes whose quorums intersect every quorum of this read.
    pub acked: Context,
    /// The dots that strict reads had returned.
    pub shown: Context,
    /// The number of replicas that the read requires.
    pub needed: usize,
}

/// A completed read.
#[derive(Debug)]
pub(crate) struct Read<'a> {
    pub start: &'a ReadStart,
    pub reply: &'a GetReply,
    /// The dots in the returned context token.
    pub context: Context,
    pub rids: Vec<u64>,
    /// The writes whose values were returned.
    pub shown: Vec<usize>,
}

impl Read<'_> {
    /// Whether a write was acknowledged before this read began, by a quorum that intersects the read's.
    fn must_see(&self, oracle: &Oracle, write: usize) -> bool {
        let WriteOutcome::Acked { needed, at } = oracle.writes[write].outcome else { return false };
        at <= self.start.at && needed + self.start.needed > oracle.slots[self.start.slot].nodes.len()
    }

    /// Whether the read's context covers a write, or tombstone GC has made the write irrelevant.
    fn has_seen(&self, write: &WriteHistory) -> bool {
        write.collected
            || write.dots.iter().any(|dot| self.context.contains(dot))
            || self.rids.contains(&write.hash)
    }
}

/// Whether a read reflects a write: its context covers that write or one that superseded it.
pub(crate) fn is_known(oracle: &Oracle, read: &Read<'_>, write: usize) -> bool {
    oracle.any_successor(write, |successor| read.has_seen(&oracle.writes[successor]))
}

/// Extracts the write number from a value.
pub(crate) fn number_of(value: &[u8]) -> Option<usize> {
    let (number, _) = value.split_first_chunk::<8>()?;
    usize::try_from(u64::from_le_bytes(*number)).ok()
}

/// Formats a request ID for messages.
pub(crate) fn short_id(rid: &RequestId) -> String {
    format!("{:04x}:{}", rid.writer & 0xffff, rid.seq)
}

/// Formats a proposal ID for messages: its ballot's time and owner, then its sequence number.
pub(crate) fn short_proposal(id: ProposalId) -> String {
    let time = id.ballot.time;
    let owner = id.ballot.owner & 0xffff;
    format!("{}.{}/{owner:04x}#{}", time.ms() % 1_000_000, time.0 & 0xffff, id.seq)
}

/// Formats a write's request ID and timestamp for messages.
pub(crate) fn with_timestamp(written: &WriteHistory) -> String {
    let issued = written.issued;
    format!("{} (issued at {}.{} ms)", short_id(&written.rid), issued.ms() % 1_000_000, issued.0 & 0xffff)
}
