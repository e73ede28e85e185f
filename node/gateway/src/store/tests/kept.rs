//! Tests of requests whose replies are kept, and of their confirmations.

use super::*;
use crate::store::Persistence;
use anser_model::state::register::ReplyConfirmation;
use std::cell::Cell;
use std::rc::Rc;
use tokio::time::{sleep, timeout};

const TAKE: Command = Command::String(StringCommand::GetAndDelete);
const HOUR: Duration = Duration::from_secs(3600);

type Answer = Cell<fn() -> Option<Body>>;

/// Runs a test in a linearizable keyspace, whose coordinator answers as the cell says.
fn run(test: impl AsyncFnOnce(&Store, &Caller, &FakeNode, &Answer)) {
    let answer: Rc<Answer> = Rc::new(Cell::new(done));
    let script = Rc::clone(&answer);
    fake::run(
        move |_| script.get()(),
        async |store, caller, fake| {
            let mut record = fake::record();
            record.linearizable.insert(KeyspaceId(1));
            fake.mailboxes.set_record(Arc::new(record));
            test(store, caller, fake, &answer).await;
        },
    );
}

/// Runs a command for a client that leaves after `stays`.
async fn wait_for(
    store: &Store,
    caller: &Caller,
    command: Command,
    stays: Duration,
) -> Result<Executed, StoreError> {
    let leaves_at = Instant::now() + stays;
    let has_client = || Instant::now() < leaves_at;
    let start_by = Instant::now() + store.config().wait_max;
    let persistence = Persistence { has_client: Some(&has_client), ..Persistence::after(start_by) };
    let key = Key::new("k").unwrap();
    store.execute_persistently(caller, &store.keyspace(0)?, key, vec![command], start_by, persistence).await
}

fn confirmation_of(request: &Request) -> [ReplyConfirmation; 1] {
    [ReplyConfirmation { hash: request.rid.sequential_hash(), latest: request.issued }]
}

#[test]
fn reply_in_doubt_is_asked_for_through_an_outage_of_an_hour() {
    run(async |store, caller, fake, answer| {
        answer.set(|| None);
        let outage = async {
            sleep(Duration::from_secs(10)).await;
            answer.set(|| failed(Failure::Unavailable { needed: 2, alive: 1 }));
            sleep(HOUR).await;
            answer.set(|| failed(Failure::BadClock { node_ms: 2 * WALL_MS }));
            sleep(Duration::from_secs(1)).await;
            answer.set(done);
        };
        let (result, ()) = tokio::join!(wait_for(store, caller, TAKE, 2 * HOUR), outage);
        result.unwrap();
        let attempts = attempts(fake);
        let [first, .., last] = &attempts[..] else { panic!("{attempts:?}") };
        assert!(
            attempts.iter().all(|attempt| (attempt.rid, attempt.keeping()) == (first.rid, first.keeping()))
        );
        assert!(last.retry && attempts.iter().any(|attempt| attempt.issued >= Hlc::from_ms(2 * WALL_MS)));
    });
}

#[test]
fn write_that_undoes_a_removal_runs_although_its_password_is_removed() {
    run(async |store, _, _, answer| {
        let (caller, remove_password) = Caller::with_password().await;
        answer.set(done);
        remove_password().await;
        let keyspace = store.keyspace(0).unwrap();
        for is_settling in [true, false] {
            let start_by = Instant::now() + store.config().wait_max;
            let persistence = Persistence { is_settling, ..Persistence::after(start_by) };
            let key = Key::new("k").unwrap();
            let result =
                store.execute_persistently(&caller, &keyspace, key, vec![TAKE], start_by, persistence);
            assert_eq!(result.await.err(), (!is_settling).then_some(StoreError::LoginExpired));
        }
    });
}

#[test]
fn request_in_doubt_is_settled_although_its_password_is_removed() {
    run(async |store, _, fake, answer| {
        let (caller, remove_password) = Caller::with_password().await;
        answer.set(|| None);
        let outage = async {
            sleep(Duration::from_secs(1)).await;
            remove_password().await;
            sleep(Duration::from_secs(10)).await;
            answer.set(done);
        };
        let (result, ()) = tokio::join!(wait_for(store, &caller, TAKE, HOUR), outage);
        result.unwrap();
        let sent = attempts(fake).len();
        assert_eq!(wait_for(store, &caller, TAKE, HOUR).await.err(), Some(StoreError::LoginExpired));
        // Only the confirmation follows.
        sleep(Duration::from_secs(5)).await;
        let attempts = attempts(fake);
        assert!(
            matches!(&attempts[sent..], [confirmation] if confirmation.commands.is_empty()),
            "{attempts:?}"
        );
    });
}

#[test]
fn reply_arrives_although_each_round_takes_many_timeouts() {
    run(async |store, caller, fake, _| {
        fake.delay.set(Duration::from_secs(40));
        wait_for(store, caller, TAKE, Duration::from_secs(300)).await.unwrap();
    });
}

#[test]
fn requests_in_doubt_leave_the_admission_to_others() {
    run(async |store, caller, _, answer| {
        answer.set(|| None);
        let in_doubt = (0..store.config().requests_max).map(|_| wait_for(store, caller, TAKE, HOUR));
        let admission = async {
            sleep(Duration::from_secs(1)).await;
            let keyspace = store.keyspace(0).unwrap().id;
            assert!(store.admit(keyspace, 0, Instant::now()).await.is_err());
            sleep(Duration::from_secs(10)).await;
            drop(store.admit(keyspace, usize::MAX / 2, Instant::now()).await.unwrap());
            answer.set(done);
        };
        let (results, ()) = tokio::join!(futures_util::future::join_all(in_doubt), admission);
        assert!(results.iter().all(Result::is_ok));
    });
}

#[test]
fn asking_ends_with_its_client_and_never_starts_for_other_writes() {
    // The attempt that is in flight when the client leaves has up to a minute.
    for (command, expected_s) in [(TAKE, 60..120), (WRITE, 0..10)] {
        run(async |store, caller, _, answer| {
            answer.set(|| None);
            let started = Instant::now();
            assert!(
                wait_for(store, caller, command, Duration::from_secs(60)).await.unwrap_err().is_unknown()
            );
            assert!(expected_s.contains(&started.elapsed().as_secs()), "{:?}", started.elapsed());
        });
    }
}

#[test]
fn reply_is_confirmed_by_the_next_request_or_after_a_pause() {
    run(async |store, caller, fake, _| {
        execute(store, caller, TAKE).await.unwrap();
        execute(store, caller, TAKE).await.unwrap();
        sleep(HOUR).await;
        let [first, second, alone] = &attempts(fake)[..] else { panic!("{:?}", attempts(fake)) };
        assert_eq!(second.confirmations(), confirmation_of(first));
        assert_eq!(*alone, Request::confirming(confirmation_of(second).into()));
    });
}

#[test]
fn dropped_request_is_confirmed_once_its_key_is_available() {
    run(async |store, caller, fake, answer| {
        answer.set(|| None);
        timeout(Duration::from_millis(10), execute(store, caller, TAKE)).await.unwrap_err();
        sleep(Duration::from_secs(60)).await;
        answer.set(done);
        let unanswered = attempts(fake).len();
        sleep(HOUR).await;
        let attempts = attempts(fake);
        assert_eq!(attempts[unanswered..], [Request::confirming(confirmation_of(&attempts[0]).into())]);
    });
}

#[test]
fn gateway_that_stops_confirms_without_a_pause() {
    run(async |store, caller, fake, _| {
        execute(store, caller, TAKE).await.unwrap();
        store.flush_confirmations().await;
        let [take, last] = &attempts(fake)[..] else { panic!("{:?}", attempts(fake)) };
        assert_eq!(last.confirmations(), confirmation_of(take));
    });
}

#[test]
fn confirmation_has_time_for_the_rounds_of_a_large_state() {
    run(async |store, caller, fake, answer| {
        execute(store, caller, TAKE).await.unwrap();
        answer.set(|| None);
        sleep(store.config().request_timeout * 4).await;
        assert_eq!(attempts(fake).len(), 2, "the confirmation is still in flight");
    });
}
