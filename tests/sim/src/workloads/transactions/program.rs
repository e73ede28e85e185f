//! The application's side of a transaction: random reads and writes, and their events for the checker.

use crate::clients::{Transaction, TransactionProgram, is_counter, put, unique_value};
use crate::kernel::MS;
use crate::linearizability::{CheckedCommand, CheckedOutcome, CheckedReply, Event};
use crate::oracle::translation::{command_of, reply_of};
use crate::workloads::env::Env;
use anser_model::types::operation::{Command, Condition, Expiry, Reply};
use std::slice;

/// Most keys of a transaction.
const KEYS_MAX: usize = 3;
/// The minimum and maximum timeout of a request.
const TIMEOUT_MS: (u64, u64) = (200, 1500);
/// All transactions turn to another keyspace at this interval, so that tombstone GC meets what they leave.
const FOCUS_US: u64 = 2500 * MS;

/// Draws a transaction. It locks its keys in any order, so that transactions can wait for each other.
pub(super) fn random(env: &mut Env<'_>) -> TransactionProgram {
    let all = env.oracle.register_slots();
    let focus = if (env.recorder.now() / FOCUS_US).is_multiple_of(2) { all.start } else { all.end - 1 };
    let keyspace = env.oracle.slots[focus].keyspace;
    let mut slots: Vec<usize> = all.filter(|slot| env.oracle.slots[*slot].keyspace == keyspace).collect();
    let rng = &mut env.client.rng;
    rng.shuffle(&mut slots);
    slots.truncate(1 + rng.index(KEYS_MAX).max(rng.index(KEYS_MAX)));
    let writes: Vec<usize> = slots.iter().copied().filter(|_| rng.below(3) > 0).collect();
    slots.retain(|slot| !writes.contains(slot) || is_counter(*slot) || rng.below(3) > 0);
    TransactionProgram {
        reads: slots.chunks(1 + rng.index(KEYS_MAX)).map(<[_]>::to_vec).collect(),
        writes,
        timeout_us: rng.between(TIMEOUT_MS.0, TIMEOUT_MS.1) * MS,
        must_succeed: false,
    }
}

/// Makes the program's next call to the driver.
pub(super) fn call(env: &mut Env<'_>, transaction: &mut Transaction) {
    let TransactionProgram { reads, writes, .. } = &transaction.program;
    let last_slot = last_slot(env, transaction);
    let commands: Vec<(usize, Command)> = match reads.get(transaction.calls) {
        Some(slots) => slots.iter().map(|slot| (*slot, Command::Get)).collect(),
        None if transaction.calls == reads.len() => {
            let staged = writes.iter().filter(|slot| Some(**slot) != last_slot);
            staged.map(|slot| (*slot, write(env, transaction, *slot))).collect()
        }
        None => return commit(env, transaction, last_slot),
    };
    let keyed = commands.iter().map(|(slot, command)| (env.oracle.slots[*slot].key.clone(), command.clone()));
    transaction.driver.stage(keyed.collect());
    transaction.commands.extend(commands);
    transaction.calls += 1;
}

/// The slot whose write the commit carries: the primary, if the program reads and writes it.
fn last_slot(env: &Env<'_>, transaction: &Transaction) -> Option<usize> {
    let TransactionProgram { reads, writes, .. } = &transaction.program;
    let primary = reads.first()?.iter().min_by_key(|slot| &env.oracle.slots[**slot].key)?;
    (!transaction.stages_all_writes && writes.contains(primary)).then_some(*primary)
}

fn commit(env: &mut Env<'_>, transaction: &mut Transaction, last_slot: Option<usize>) {
    let at = env.recorder.now();
    let last = last_slot.map(|slot| (slot, write(env, transaction, slot)));
    let run = env.oracle.registers.run(transaction.driver.id());
    run.events = events(transaction, at);
    run.last_write =
        last.as_ref().map(|(slot, write)| (*slot as u64, checked(transaction, *slot, write), at));
    let keyed = last.map(|(slot, write)| (env.oracle.slots[slot].key.clone(), write));
    transaction.driver.commit(Vec::from_iter(keyed));
}

/// An unconditional write, which relies on the lock.
fn write(env: &mut Env<'_>, transaction: &Transaction, slot: usize) -> Command {
    if is_counter(slot) {
        let read = transaction.read_of(slot).map(slice::from_ref).and_then(reply_of);
        let count = if let Some(CheckedReply::Value { value, .. }) = read { value } else { 0 };
        return put(count + 1, Expiry::KeyspaceDefault, Condition::None);
    }
    // Negative, unlike the values of single-key puts.
    let value = -unique_value(env.client.writes as usize * env.profile.clients + env.number);
    match env.client.rng.below(4) {
        0 => Command::Delete { condition: Condition::None },
        1 => put(value, Expiry::AfterMs(env.client.rng.between(1, 400)), Condition::None),
        _ => put(value, Expiry::KeyspaceDefault, Condition::None),
    }
}

/// The operations of a run as [I-60](crate::invariants::transactions_are_serializable) checks them.
fn events(transaction: &Transaction, at: u64) -> Vec<Event> {
    let event = |((slot, command), reply): (&(usize, Command), &Reply)| {
        let reply = reply_of(slice::from_ref(reply)).expect("the reply to a get, a put or a delete");
        Event {
            key: *slot as u64,
            command: checked(transaction, *slot, command),
            invoked: at,
            outcome: CheckedOutcome::Replied { at, reply },
        }
    };
    transaction.commands.iter().zip(&transaction.replies).map(event).collect()
}

/// A command as the checker gets it. A write is conditional on the revision that the run has read.
fn checked(transaction: &Transaction, slot: usize, command: &Command) -> CheckedCommand {
    let mut command = command.clone();
    if let Command::Put { condition, .. } | Command::Delete { condition } = &mut command
        && let Some(Reply::Value(read)) = transaction.read_of(slot)
    {
        *condition = read.as_ref().map_or(Condition::Absent, |entry| Condition::Revision(entry.revision));
    }
    command_of(&command)
}
