//! Small histories with known verdicts. Each violation stands next to a similar history that is allowed.

use crate::linearizability::Condition::{Absent, Present, Revision};
use crate::linearizability::{
    CheckedCommand, CheckedOutcome, CheckedReply, Condition, Event, Verdict, check,
};

const ALWAYS: Condition = Condition::None;
const ADD: CheckedCommand = CheckedCommand::Increment { by: 1, expires: false };
const DELETE: CheckedCommand = CheckedCommand::Delete { condition: ALWAYS };
const DELETED: CheckedReply = CheckedReply::Deleted { existed: None };

/// A command and its outcome. In a sequence, the reply's time is set later.
type Step = (CheckedCommand, CheckedOutcome);

fn put(value: i64, condition: Condition) -> CheckedCommand {
    CheckedCommand::Put { value, condition, expires: false }
}

fn lease(value: i64, condition: Condition) -> CheckedCommand {
    CheckedCommand::Put { value, condition, expires: true }
}

fn replied(command: CheckedCommand, reply: CheckedReply) -> Step {
    (command, CheckedOutcome::Replied { at: 0, reply })
}

fn wrote(command: CheckedCommand, revision: u64) -> Step {
    replied(command, CheckedReply::Written { revision })
}

fn refused(command: CheckedCommand, current: Option<u64>) -> Step {
    replied(command, CheckedReply::ConditionFailed { current })
}

fn read(value: i64, revision: u64) -> Step {
    replied(CheckedCommand::Get, CheckedReply::Value { value, revision })
}

fn missed() -> Step {
    replied(CheckedCommand::Get, CheckedReply::Absent)
}

fn counted(value: i64, revision: u64) -> Step {
    replied(ADD, CheckedReply::Value { value, revision })
}

fn unknown(command: CheckedCommand) -> Step {
    (command, CheckedOutcome::Unknown)
}

fn during((command, mut outcome): Step, invoked: u64, returned: u64) -> Event {
    if let CheckedOutcome::Replied { at, .. } = &mut outcome {
        *at = returned;
    }
    Event { key: 1, command, invoked, outcome }
}

fn sequence(steps: &[Step]) -> Vec<Event> {
    (0..).step_by(2).zip(steps).map(|(time, step)| during(*step, time, time + 1)).collect()
}

#[track_caller]
fn accepts(steps: &[Step]) {
    assert_eq!(check(&sequence(steps)), Verdict::Linearizable);
}

#[track_caller]
fn rejects(steps: &[Step]) {
    let verdict = check(&sequence(steps));
    assert!(matches!(verdict, Verdict::NotLinearizable(_)), "{verdict}");
}

#[test]
fn reads_return_the_last_write() {
    let first = wrote(put(1, ALWAYS), 10);
    let second = wrote(put(2, ALWAYS), 20);
    accepts(&[]);
    accepts(&[missed(), first, read(1, 10), second, read(2, 20)]);
    rejects(&[first, missed()]);
    rejects(&[first, second, read(1, 10)]);
    rejects(&[first, read(2, 10)]);
    rejects(&[first, read(1, 20)]);
    rejects(&[read(1, 10), first]);
}

#[test]
fn concurrent_reads_see_either_value_but_never_regress() {
    let write = during(wrote(put(1, ALWAYS), 10), 1, 9);
    assert_eq!(check(&[write, during(missed(), 2, 3), during(read(1, 10), 4, 5)]), Verdict::Linearizable);
    assert_eq!(check(&[write, during(read(1, 10), 2, 4), during(missed(), 4, 5)]), Verdict::Linearizable);
    let verdict = check(&[write, during(read(1, 10), 2, 3), during(missed(), 4, 5)]);
    assert!(matches!(verdict, Verdict::NotLinearizable(_)), "{verdict}");
}

#[test]
fn conditions_decide_writes_and_failed_ones_are_reads() {
    let first = wrote(put(1, Absent), 10);
    accepts(&[refused(put(3, Present), None), first, refused(put(2, Absent), Some(10))]);
    accepts(&[first, wrote(put(2, Revision(10)), 20), refused(put(3, Revision(10)), Some(20))]);
    accepts(&[first, replied(put(2, Absent), CheckedReply::Mismatch)]);
    rejects(&[first, wrote(put(2, Absent), 20)]);
    rejects(&[first, wrote(put(2, Revision(10)), 20), wrote(put(3, Revision(10)), 30)]);
    rejects(&[first, refused(put(2, Revision(10)), Some(10))]);
    rejects(&[first, refused(put(2, Revision(5)), None)]);
    rejects(&[first, replied(put(2, Revision(10)), CheckedReply::Mismatch)]);
    // The failed condition saw the unknown write, so no later read may miss it.
    rejects(&[unknown(put(1, ALWAYS)), refused(put(2, Absent), Some(10)), missed()]);
}

#[test]
fn revisions_increase_across_deletes() {
    let first = wrote(put(1, ALWAYS), 10);
    let delete = replied(DELETE, DELETED);
    accepts(&[first, delete, missed(), wrote(put(2, Absent), 11)]);
    rejects(&[first, delete, wrote(put(2, Absent), 9)]);
    rejects(&[first, delete, wrote(put(2, Absent), 10)]);
    rejects(&[first, delete, read(1, 10)]);
    rejects(&[first, replied(DELETE, CheckedReply::Deleted { existed: Some(false) })]);
    rejects(&[first, replied(CheckedCommand::Delete { condition: Revision(9) }, DELETED)]);
}

#[test]
fn failed_writes_never_apply_and_unknown_ones_apply_at_most_once() {
    let maybe = unknown(put(1, ALWAYS));
    let other = wrote(put(2, ALWAYS), 20);
    rejects(&[(put(1, ALWAYS), CheckedOutcome::Failed), read(1, 10)]);
    accepts(&[maybe, missed()]);
    accepts(&[maybe, missed(), other, read(1, 30)]);
    rejects(&[read(1, 10), maybe]);
    rejects(&[maybe, read(1, 10), other, read(1, 30)]);
    rejects(&[unknown(put(1, Absent)), other, read(1, 30)]);
    accepts(&[unknown(DELETE), other, missed()]);
    rejects(&[unknown(DELETE), other, missed(), wrote(put(3, ALWAYS), 30), missed()]);
}

#[test]
fn increments_are_neither_lost_nor_repeated() {
    accepts(&[counted(1, 10), counted(2, 20), read(2, 20)]);
    rejects(&[counted(1, 10), counted(1, 20)]);
    rejects(&[counted(1, 10), counted(3, 20)]);
    accepts(&[unknown(ADD), counted(1, 10), counted(3, 20)]);
    rejects(&[unknown(ADD), counted(2, 10), counted(4, 20)]);
    accepts(&[unknown(put(7, ALWAYS)), counted(1, 10), counted(8, 20)]);
}

#[test]
fn only_values_with_a_ttl_expire_and_they_never_return() {
    let held = wrote(lease(1, Absent), 10);
    accepts(&[held, read(1, 10), missed(), wrote(lease(2, Absent), 20)]);
    accepts(&[held, counted(2, 20), missed()]);
    rejects(&[held, missed(), read(1, 10)]);
    rejects(&[held, missed(), wrote(lease(2, Revision(10)), 20)]);
    rejects(&[held, wrote(put(2, Revision(10)), 20), missed()]);
    accepts(&[wrote(put(1, ALWAYS), 10), unknown(lease(2, ALWAYS)), missed()]);
}

#[test]
fn a_finding_names_the_key_and_the_operations() {
    let history = sequence(&[wrote(put(1, ALWAYS), 10), wrote(put(2, ALWAYS), 20), read(1, 10)]);
    let Verdict::NotLinearizable(finding) = check(&history) else { panic!("a stale read was accepted") };
    assert_eq!((finding.key, finding.events.as_slice()), (1, &history[1..]));
}
