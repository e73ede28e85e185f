//! The steps of transactions on one register.
//!
//! I-339: if two inspections of a key find the same state, and no intent, then the key has not changed
//! between them. Also checked by `calls_are_serializable`.

use super::*;
use crate::Key;
use crate::types::operation::{
    Age, Claim, Image, ImageDigest, Inspection, PieceCommand, Rejection, TransactionCommand, TransactionId,
};

/// A register with a clock, and a client that numbers its requests.
#[derive(Default)]
struct Subject {
    register: Register,
    elapsed_ms: u64,
    requests: u64,
}

impl Subject {
    fn send(&mut self, request: Request) -> Verdict {
        run(&mut self.register, &proposer(1, NOW_MS + self.elapsed_ms), request)
    }

    fn request(&mut self, commands: &[Command]) -> Request {
        self.requests += 1;
        Request { commands: commands.to_vec(), ..request(self.requests, Command::Get) }
    }

    /// The replies, of which a blocked request has none.
    fn run(&mut self, commands: &[Command]) -> Vec<Reply> {
        let request = self.request(commands);
        match self.send(request) {
            Verdict::Replied(replies) => replies,
            Verdict::Blocked => Vec::new(),
            other => panic!("{other:?}"),
        }
    }

    fn value(&self) -> Option<Bytes> {
        self.register.entry().map(|entry| entry.value.render())
    }
}

fn id(number: u8) -> TransactionId {
    TransactionId([number; 16])
}

fn stage(number: u8, primary: Option<&'static str>, is_first: bool) -> Command {
    let age = Age { began: Hlc(2), tiebreak: 3 };
    let primary = primary.map(|key| Key::new(key).unwrap());
    TransactionCommand::Stage { claim: Claim { id: id(number), age, primary, lease_ms: 250 }, is_first }
        .into()
}

fn lock(number: u8) -> Command {
    stage(number, None, true)
}

fn commit(number: u8) -> Command {
    TransactionCommand::Commit { id: id(number), secondaries: vec![Key::new("s").unwrap()] }.into()
}

fn release(number: u8, commits: bool) -> Command {
    TransactionCommand::Release { id: id(number), commits }.into()
}

fn forget(number: u8) -> Command {
    TransactionCommand::Forget { id: id(number) }.into()
}

/// An intent that has only read, one with a value, a record, and a secondary's intents to write and delete.
pub(super) fn samples() -> [Register; 5] {
    let steps: [&[Command]; 5] = [
        &[lock(1)],
        &[stage(1, None, false), INCREMENT],
        &[commit(1)],
        &[stage(2, Some("p"), true), put(Expiry::AfterMs(500), Condition::None)],
        &[stage(2, Some("p"), false), Command::Delete { condition: Condition::None }],
    ];
    let mut key = Subject::default();
    steps.map(|commands| {
        key.run(commands);
        key.register.clone()
    })
}

#[test]
fn intent_blocks_every_request_without_a_recorded_result() {
    let mut key = Subject::default();
    key.run(&[INCREMENT]);
    key.run(&[lock(1), Command::Get]);
    for command in [Command::Get, INCREMENT, lock(2)] {
        assert_eq!(key.run(&[command]), []);
    }
    assert_eq!(number(&key.send(retry(1, INCREMENT))), 1);
    assert_eq!(key.run(&[stage(2, None, false), INCREMENT]), [Reply::Aborted, Reply::Skipped]);
    assert_eq!(key.run(&[commit(2)]), [Reply::Aborted]);
    assert_eq!(key.run(&[release(2, false)]), [Reply::Done]);
    assert!(!key.register.allows_fast_read(NOW_MS));
}

#[test]
fn commit_installs_the_draft_and_keeps_a_record_until_it_is_forgotten() {
    let mut key = Subject::default();
    key.run(&[lock(1), INCREMENT]);
    key.run(&[stage(1, None, false), INCREMENT]);
    assert_eq!(key.value(), None);
    assert_eq!(key.run(&[commit(1)]), [Reply::Committed]);
    assert_eq!(key.run(&[release(1, false)]), [Reply::Committed]);
    assert_eq!(key.value().unwrap(), "2");
    key.run(&[forget(1)]);
    assert_eq!(key.register.pending(), None);
}

#[test]
fn secondary_follows_its_release_and_cannot_commit() {
    for commits in [false, true] {
        let mut key = Subject::default();
        key.run(&[stage(1, Some("p"), true), INCREMENT]);
        assert_eq!(key.run(&[commit(1)]), [Reply::Aborted]);
        key.run(&[release(1, commits)]);
        assert_eq!((key.value().is_some(), key.register.pending()), (commits, None));
    }
}

#[test]
fn retried_read_returns_a_large_value_but_never_locks_again() {
    let mut key = Subject::default();
    let value = Value::Bytes(vec![0; 2 * RECENT_BYTES_MAX].into());
    key.run(&[Command::Put { value, expiry: Expiry::Never, condition: Condition::None }]);
    let read = Request { retry: true, ..key.request(&[lock(1), Command::Get]) };
    assert!(key.send(read.clone()) == key.send(read.clone()));
    assert!(KeyState::from(key.register.clone()).encode().len() < 3 * RECENT_BYTES_MAX, "no copy is stored");
    key.run(&[release(1, false)]);
    assert_eq!(key.send(read), Verdict::Replied(vec![Reply::Aborted, Reply::Skipped]));
}

#[test]
fn locked_value_expires_only_after_its_release() {
    let mut key = Subject::default();
    key.run(&[put(Expiry::AfterMs(100), Condition::None)]);
    let read = key.run(&[lock(1), Command::Get]);
    key.elapsed_ms = 200;
    assert_eq!(key.run(&[stage(1, None, false), Command::Get]), read);
    key.run(&[release(1, false)]);
    assert_eq!(key.value(), None);
}

#[test]
fn key_with_too_many_records_can_only_be_a_secondary() {
    let mut key = Subject::default();
    for number in (0..).take(RECORDS_MAX) {
        key.run(&[lock(number)]);
        assert_eq!(key.run(&[commit(number)]), [Reply::Committed]);
    }
    assert_eq!(key.run(&[lock(100)]), [Reply::Aborted]);
    assert_eq!(key.run(&[stage(101, Some("p"), true)]), [Reply::Done]);
}

#[test]
fn unfinished_transactions_attract_tombstone_gc_and_survive_it() {
    for register in samples() {
        assert!(!register.is_collectable(Hlc(u64::MAX)));
        assert_eq!(KeyState::encoded_dead_from_ms(&KeyState::from(register).encode()), Some(NOW_MS));
    }
}

/// The step of a secondary that relies on a guess, or that is locked already.
fn replace(number: u8, guess: Option<ImageDigest>) -> Command {
    let Command::Transaction(stage) = stage(number, Some("p"), true) else { panic!() };
    let TransactionCommand::Stage { claim, .. } = *stage else { panic!() };
    TransactionCommand::Replace { claim, guess }.into()
}

const WRONG_TYPE: Command = Command::List(ListCommand::Length);

#[test]
fn wrong_guess_keeps_the_lock_and_returns_the_value() {
    let mut key = Subject::default();
    key.run(&[INCREMENT]);
    let image = Reply::Image(Box::new(key.register.guess()));
    let request =
        Request { retry: true, ..key.request(&[replace(1, Some(Image::default().digest())), INCREMENT]) };
    let mismatch = Verdict::Replied(vec![image, Reply::Skipped]);
    assert_eq!(key.send(request.clone()), mismatch);
    assert_eq!(key.run(&[Command::Get]), []);
    key.run(&[replace(1, None), INCREMENT]);
    assert_eq!(key.send(request.clone()), mismatch, "a retry neither reads nor clears the draft");
    key.run(&[release(1, true)]);
    assert_eq!(key.value().unwrap(), "2");
    assert_eq!(key.send(request), Verdict::Replied(vec![Reply::Aborted, Reply::Skipped]));
}

#[test]
fn replacement_discards_the_previous_draft() {
    for (commands, value) in
        [(vec![INCREMENT], Some("1")), (vec![], None), (vec![INCREMENT, WRONG_TYPE], None)]
    {
        let mut key = Subject::default();
        let first =
            Request { retry: true, ..key.request(&[replace(1, Some(Image::default().digest())), INCREMENT]) };
        key.send(first.clone());
        key.run(&[vec![replace(1, None)], commands].concat());
        assert_eq!(key.send(first), Verdict::Replied(vec![Reply::Done, Reply::Skipped]));
        key.run(&[release(1, true)]);
        assert_eq!(key.value(), value.map(Bytes::from));
    }
}

#[test]
fn guess_is_the_draft_and_differs_between_values_of_one_revision() {
    let [mut one, mut other] = [(); 2].map(|()| Subject::default());
    one.run(&[INCREMENT]);
    other.run(&[Command::Increment { by: 2 }]);
    assert_eq!(one.register.entry().unwrap().revision, other.register.entry().unwrap().revision);
    assert_ne!(one.register.guess().digest(), other.register.guess().digest());

    one.run(&[stage(1, Some("p"), true), INCREMENT]);
    let guess = one.register.guess();
    one.run(&[release(1, true)]);
    assert!(guess.is_locked && !one.register.guess().is_locked);
    assert_eq!(guess.digest(), one.register.guess().digest());
    assert_eq!(guess.decode().unwrap().entry.as_ref(), one.register.entry());
}

#[test]
fn commit_runs_its_writes_once_and_a_rejection_aborts_it() {
    let mut key = Subject::default();
    key.run(&[lock(1)]);
    let request = Request { retry: true, ..key.request(&[commit(1), INCREMENT]) };
    key.send(request.clone());
    assert_eq!(key.send(request), Verdict::Replied(vec![Reply::Committed, Reply::Skipped]));
    key.run(&[lock(2)]);
    assert_eq!(key.run(&[commit(2), INCREMENT, WRONG_TYPE])[0], Reply::Rejected(Rejection::WrongType));
    assert_eq!(key.run(&[release(2, false)]), [Reply::Done]);
    assert_eq!(key.value().unwrap(), "1");
}

#[test]
fn apply_needs_the_right_guess_and_no_intent() {
    let apply =
        |key: &Subject| Command::from(TransactionCommand::Apply { guess: key.register.guess().digest() });
    let mut key = Subject::default();
    let on_absent = apply(&key);
    assert_eq!(key.run(&[on_absent.clone(), INCREMENT])[0], Reply::Done);
    assert!(matches!(key.run(&[on_absent, INCREMENT])[0], Reply::ConditionFailed { .. }));
    assert_eq!(key.run(&[apply(&key), INCREMENT, WRONG_TYPE])[0], Reply::Rejected(Rejection::WrongType));
    key.run(&[lock(1)]);
    assert_eq!(key.run(&[apply(&key), INCREMENT]), []);
    assert_eq!(key.value().unwrap(), "1");
}

#[test]
fn key_with_large_records_can_only_be_a_secondary() {
    let mut key = Subject::default();
    let secondaries = vec![Key::new(vec![b'k'; 1024]).unwrap(); RECORDS_BYTES_MAX / 1024];
    for number in [1, 2] {
        assert_eq!(key.run(&[lock(number)]), [Reply::Done]);
        key.run(&[TransactionCommand::Commit { id: id(number), secondaries: secondaries.clone() }.into()]);
    }
    assert_eq!(key.run(&[lock(3)]), [Reply::Aborted]);
}

#[test]
fn inspection_differs_after_every_change_even_if_the_key_is_absent_again() {
    let mut subject = Subject::default();
    let inspect =
        |subject: &mut Subject| subject.run(&[Command::Piece(PieceCommand::Inspect { waits: false })]);
    let mut seen = vec![inspect(&mut subject)];
    let delete = Command::Delete { condition: Condition::None };
    for command in [INCREMENT, delete, put(Expiry::AfterMs(500), Condition::None)] {
        assert_eq!(seen.last(), Some(&inspect(&mut subject)));
        subject.run(&[command]);
        let found = inspect(&mut subject);
        assert!(!seen.contains(&found), "{found:?}");
        seen.push(found);
    }
    subject.elapsed_ms = 500;
    assert!(!seen.contains(&inspect(&mut subject)), "the value has expired");
    let [before, after] =
        [1, 2].map(|generation| Proposal::default().inspect(crate::GcGeneration(generation)));
    assert_ne!(before, after, "a tombstone may have been collected");
}

#[test]
fn inspection_reports_an_intent_or_waits_for_it() {
    let mut subject = Subject::default();
    subject.run(&[lock(1)]);
    let inspect = |waits| Command::Piece(PieceCommand::Inspect { waits });
    assert_eq!(subject.run(&[inspect(false)]), [Reply::Inspected(Inspection::Locked)]);
    assert_eq!(subject.run(&[inspect(true)]), []);
    assert_eq!(subject.run(&[inspect(false), INCREMENT]), [], "a write never passes the intent");
}

#[test]
fn expiry_aborts_a_transaction_only_after_its_renewed_lease() {
    let mut subject = Subject::default();
    let renew = [TransactionCommand::Renew { id: id(1), lease_ms: u64::MAX, delays_gc: false }.into()];
    let expire = [TransactionCommand::Expire { id: id(1) }.into()];
    subject.run(&[lock(1)]);
    for elapsed_ms in [4000, 8000, 12_000] {
        subject.elapsed_ms = elapsed_ms;
        assert_eq!(subject.run(&renew), [Reply::Done]);
        assert_eq!(subject.run(&expire), [Reply::Skipped]);
    }
    subject.elapsed_ms = 16_999;
    assert_eq!(subject.run(&expire), [Reply::Skipped]);
    subject.elapsed_ms = 17_000;
    assert_eq!(subject.run(&expire), [Reply::Done]);
    assert_eq!(subject.run(&renew), [Reply::Aborted]);
    assert_eq!(subject.run(&[commit(1)]), [Reply::Aborted]);
}

#[test]
fn expiry_reports_a_commit() {
    let mut subject = Subject::default();
    subject.run(&[lock(1)]);
    subject.run(&[commit(1)]);
    assert_eq!(subject.run(&[TransactionCommand::Expire { id: id(1) }.into()]), [Reply::Committed]);
}

#[test]
fn inspections_have_golden_bytes() {
    assert_eq!(postcard::to_allocvec(&PieceCommand::Inspect { waits: true }).unwrap(), [6, 1]);
    let absent = Inspection::Absent { revision: Revision(2), gc_generation: crate::GcGeneration(3) };
    let states = [Inspection::Present(Revision(1)), absent, Inspection::Locked];
    assert_eq!(postcard::to_allocvec(&states).unwrap(), [0, 1, 1, 2, 3, 2]);
}
