//! The tables of the choices.

use super::BlockScripts::{Elsewhere, OnFirstKey};
use super::CommitChoice::{OnePlan, PatientTransaction, Transaction, TryTransaction};
use super::Fallback::{Commands, ReadGrant, ReadLimit, Size};
use super::WriteOrder::{Concurrent, QueuesLast};
use super::*;
use crate::store::StoreError;
use anser_proto::consensus::limits::COMMAND_BYTES_MAX;

/// Small commands on two keys of a linearizable keyspace, with the default settings.
const PLAIN: Outline = Outline {
    multi: Multi::Auto,
    access: KeyspaceAccess::Linearizable,
    requires_transaction: false,
    keys: 2,
    key_bytes: 2,
    key_limits: KeyLimits::PLAIN,
    written_bytes: 2,
    written_bytes_max: COMMAND_BYTES_MAX,
    has_keyspace_command: false,
    scripts: BlockScripts::None,
    fits_requests: true,
};
const AVAILABLE: Outline = Outline { access: KeyspaceAccess::Available, ..PLAIN };
const READER: Outline = Outline { access: KeyspaceAccess::ReadGrant, ..PLAIN };
const PER_KEY: Outline = Outline { multi: Multi::PerKey, ..PLAIN };
const STAGED: Outline = Outline { has_keyspace_command: true, ..PLAIN };
const REQUIRED: Outline = Outline { requires_transaction: true, ..PLAIN };

/// A commit per key that can still become a transaction.
fn lockable(fallback: Option<Fallback>, order: WriteOrder) -> CommitChoice {
    CommitChoice::PerKey(Division { fallback, order, may_lock: true })
}

fn unlockable(fallback: Option<Fallback>, order: WriteOrder) -> CommitChoice {
    CommitChoice::PerKey(Division { fallback, order, may_lock: false })
}

#[test]
fn first_choice_follows_from_the_outline() {
    for (outline, expected) in [
        // The default.
        (PLAIN, TryTransaction),
        (Outline { keys: KEYS_MAX, written_bytes: COMMAND_BYTES_MAX, ..PLAIN }, TryTransaction),
        (Outline { keys: 1, ..PLAIN }, lockable(None, Concurrent)),
        (AVAILABLE, lockable(None, Concurrent)),
        (PER_KEY, lockable(None, Concurrent)),
        (Outline { keys: KEYS_MAX + 1, ..PER_KEY }, unlockable(None, Concurrent)),
        // A required transaction never falls back.
        (REQUIRED, PatientTransaction),
        (Outline { keys: KEYS_MAX + 1, ..REQUIRED }, PatientTransaction),
        (Outline { keys: 1, scripts: OnFirstKey, ..REQUIRED }, PatientTransaction),
        (Outline { multi: Multi::PerKey, ..REQUIRED }, Transaction),
        (Outline { multi: Multi::Atomic, ..REQUIRED }, Transaction),
        // Scripts.
        (Outline { keys: 0, scripts: OnFirstKey, ..PLAIN }, OnePlan),
        (Outline { keys: 1, scripts: OnFirstKey, ..AVAILABLE }, OnePlan),
        (Outline { keys: 1, scripts: OnFirstKey, ..READER }, OnePlan),
        (Outline { keys: 2, scripts: OnFirstKey, ..PLAIN }, TryTransaction),
        (Outline { keys: 1, scripts: Elsewhere, ..PLAIN }, TryTransaction),
        (
            Outline { keys: KEYS_MAX + 1, key_limits: KeyLimits::USED, scripts: Elsewhere, ..PLAIN },
            TryTransaction,
        ),
        (Outline { keys: 1, scripts: Elsewhere, ..PER_KEY }, lockable(None, Concurrent)),
        (Outline { keys: 1, scripts: OnFirstKey, ..STAGED }, unlockable(None, Concurrent)),
        // The reasons to fall back, in their order of precedence.
        (READER, lockable(Some(ReadGrant), Concurrent)),
        (Outline { has_keyspace_command: true, ..READER }, unlockable(Some(ReadGrant), Concurrent)),
        (STAGED, unlockable(Some(Commands), Concurrent)),
        (Outline { keys: KEYS_MAX + 1, ..STAGED }, unlockable(Some(Commands), Concurrent)),
        (Outline { keys: KEYS_MAX + 1, ..PLAIN }, unlockable(Some(Size), QueuesLast)),
        (Outline { key_bytes: usize::MAX, ..PLAIN }, lockable(Some(Size), QueuesLast)),
        (Outline { written_bytes: COMMAND_BYTES_MAX + 1, ..PLAIN }, lockable(Some(Size), QueuesLast)),
    ] {
        assert_eq!(choose(&outline, Finding::Nothing), expected, "{outline:?}");
    }
}

#[test]
fn finding_never_leads_back_to_an_earlier_choice() {
    for (outline, finding, expected) in [
        (PLAIN, Finding::Exceeds(Size), lockable(Some(Size), QueuesLast)),
        (PLAIN, Finding::Exceeds(ReadLimit), lockable(Some(ReadLimit), QueuesLast)),
        (PLAIN, Finding::SpansKeys, PatientTransaction),
        (READER, Finding::SpansKeys, PatientTransaction),
        (PER_KEY, Finding::SpansKeys, Transaction),
    ] {
        assert_eq!(choose(&outline, finding), expected, "{outline:?} {finding:?}");
    }
}

#[test]
fn only_limits_of_transactions_make_a_block_fall_back() {
    let large_value = || Failure::Store(StoreError::Refused(Cause::ValueTooLarge, String::new()));
    for (outline, failure, expected) in [
        (PLAIN, Failure::TooLarge(TransactionLimit::ReplyBytes), Some(ReadLimit)),
        (PLAIN, Failure::TooLarge(TransactionLimit::CommandBytes), Some(Size)),
        (PLAIN, Failure::TooLarge(TransactionLimit::Keys(KEYS_MAX)), Some(Size)),
        (Outline { scripts: Elsewhere, ..PLAIN }, Failure::Refused(Refusal::Writes), Some(Size)),
        (PLAIN, large_value(), Some(Size)),
        (Outline { fits_requests: false, ..PLAIN }, large_value(), None),
        (Outline { scripts: Elsewhere, ..PLAIN }, large_value(), None),
        (PLAIN, Failure::Refused(Refusal::Replies), None),
        (PLAIN, Failure::Store(StoreError::Locked), None),
        (PLAIN, Failure::Store(StoreError::TimedOut { needed: 2, answered: 1 }), None),
    ] {
        assert_eq!(outline.fallback_after(&failure), expected, "{outline:?} {failure:?}");
    }
}

#[test]
fn commands_watches_and_the_setting_require_a_transaction() {
    for (multi, spans_keys, has_watch, keys, expected) in [
        (Multi::Auto, false, false, 2, false),
        (Multi::PerKey, false, false, 2, false),
        (Multi::PerKey, true, false, 0, true),
        (Multi::PerKey, false, true, 1, false),
        (Multi::PerKey, false, true, 2, true),
        (Multi::Atomic, false, false, 1, false),
        (Multi::Atomic, false, false, 2, true),
    ] {
        let is_required = requires_transaction(multi, spans_keys, has_watch, keys);
        assert_eq!(is_required, expected, "{multi:?} {spans_keys} {has_watch} {keys}");
    }
}
