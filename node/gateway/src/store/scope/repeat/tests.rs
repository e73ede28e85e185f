//! A repeat and its first attempt, in both orders, at a real register.

use super::*;
use crate::cause::Cause;
use crate::store::fake::{self, WALL_MS};
use anser_model::state::register::{
    ProposeStep, ProposingReplica, RECENT_MAX, RECENT_MS, Register, Room, Verdict,
};
use anser_model::types::operation::{Command, Condition};
use anser_model::{GcGeneration, Key, KeyspaceId, RingVersion, VersionBody};
use anser_proto::client::{ClientRequest, Outcome};
use anser_proto::objection::Objection;
use std::cell::RefCell;
use std::rc::Rc;

/// The only replica of a key, behind a coordinator that can delay a request.
#[derive(Default)]
struct Replica {
    register: Register,
    elapsed_ms: u64,
    /// Lets requests happen before the gateway's time, which is constant.
    behind_ms: u64,
    /// Whether the cluster has a member of protocol 6.
    refuses_extensions: bool,
    delays_next: bool,
    delayed: Option<Request>,
    /// The timestamp of the latest put, which it refuses.
    put_issued: Option<Hlc>,
}

impl Replica {
    fn propose(&mut self, request: Request) -> Verdict {
        let now_ms = WALL_MS + self.elapsed_ms - self.behind_ms;
        let proposer = ProposingReplica {
            owner: 1,
            clock: Hlc::from_ms(now_ms),
            floor: Hlc::default(),
            gc_generation: GcGeneration(0),
            issued_max: Hlc::from_ms(now_ms + 1000),
            default_ttl_ms: None,
            value_bytes_max: 1 << 20,
            tick_ms: 0,
            confirmed_ms: None,
            reply_silence_ms: 300_000,
            room: Room::Enough,
        };
        let requests = [request];
        let step = match self.register.propose(&proposer, None, &requests) {
            ProposeStep::Preparing(ballot) => self.register.propose(&proposer, Some(ballot), &requests),
            step => step,
        };
        let ProposeStep::Proposed(mut verdicts) = step else { panic!("{step:?}") };
        verdicts.remove(0)
    }

    /// Deletes the key for another client.
    fn delete(&mut self, seq: u64) {
        let verdict = self.propose(Request {
            rid: RequestId { writer: 1, seq },
            issued: Hlc::from_ms(WALL_MS + self.elapsed_ms - self.behind_ms),
            retry: false,
            commands: vec![Command::Delete { condition: Condition::None }],
            extension: None,
        });
        assert!(matches!(verdict, Verdict::Replied(_)), "{verdict:?}");
    }

    fn propose_delayed(&mut self) -> Verdict {
        let request = self.delayed.take().unwrap();
        self.propose(request)
    }

    fn answer(&mut self, request: &ClientRequest) -> Outcome {
        if let ClientRequest::Put(put) = request {
            self.put_issued = Some(put.issued);
            return Outcome::Failed(Failure::TooOld);
        }
        let ClientRequest::Execute(execute) = request else { panic!("{request:?}") };
        let request = execute.request.clone();
        if self.refuses_extensions && request.extension.is_some() {
            return Outcome::Failed(Objection::ExtensionUnsupported.into());
        }
        if std::mem::take(&mut self.delays_next) {
            self.delayed = Some(request);
            return Outcome::Failed(Failure::TooOld);
        }
        match self.propose(request) {
            Verdict::Replied(replies) => Outcome::Executed(ExecuteReply {
                replies,
                replicas: 1,
                durable: 1,
                fallbacks: 0,
                ring_version: RingVersion(1),
            }),
            Verdict::TooOld { .. } => Outcome::Failed(Failure::TooOld),
            verdict => panic!("{verdict:?}"),
        }
    }
}

/// Runs a test after a first attempt that has not reached its register. The test's scope repeats it.
fn after_delayed_attempt(test: impl AsyncFnOnce(&RefCell<Replica>, &Scope, &Write)) {
    let replica = Rc::new(RefCell::new(Replica { delays_next: true, ..Replica::default() }));
    let coordinator = replica.clone();
    fake::run(
        move |request| fake::reply(coordinator.borrow_mut().answer(request)),
        async |store, caller, fake| {
            let mut record = fake::record();
            record.linearizable.extend([KeyspaceId(1)]);
            fake.join(record);
            let mut scope = Scope::new(store, caller, &store.keyspace(0).unwrap());
            let write = Write {
                key: Key::new("k").unwrap(),
                body: VersionBody::Value("once".into()),
                expires_at_ms: None,
                idempotency_key: Some("i".into()),
            };
            assert!(scope.put_if(&write, Condition::None).await.unwrap_err().is_unknown());
            scope.attempt = Some(DatedAttempt { is_repeat: true, first_sent_ms: WALL_MS });
            test(&replica, &scope, &write).await;
        },
    );
}

#[test]
fn first_attempt_does_not_follow_a_repeat_that_later_writes_have_evicted() {
    after_delayed_attempt(async |replica, scope, write| {
        scope.put_if(write, Condition::None).await.unwrap();
        let mut replica = replica.borrow_mut();
        (0..RECENT_MAX as u64).for_each(|seq| replica.delete(seq));
        let verdict = replica.propose_delayed();
        assert_eq!(replica.register.entry(), None, "{verdict:?}");
    });
}

#[test]
fn first_attempt_does_not_follow_a_repeat_of_any_age() {
    for elapsed_ms in (0..2 * RECENT_MS).step_by(500) {
        after_delayed_attempt(async |replica, scope, write| {
            scope.put_if(write, Condition::None).await.unwrap();
            let mut replica = replica.borrow_mut();
            replica.elapsed_ms = elapsed_ms;
            replica.delete(0);
            let verdict = replica.propose_delayed();
            assert_eq!(replica.register.entry(), None, "after {elapsed_ms} ms: {verdict:?}");
        });
    }
}

fn with_attempt(scope: &Scope, is_repeat: bool, first_sent_ms: u64) -> Scope {
    Scope { attempt: Some(DatedAttempt { is_repeat, first_sent_ms }), ..scope.clone() }
}

#[test]
fn late_first_attempt_does_not_follow_an_evicted_repeat() {
    after_delayed_attempt(async |replica, scope, write| {
        let first_sent_ms = WALL_MS - 5000;
        // The repeat is recorded under the end of its period.
        replica.borrow_mut().behind_ms = 5000 - MARGIN_MS;
        with_attempt(scope, true, first_sent_ms).put_if(write, Condition::None).await.unwrap();
        (0..RECENT_MAX as u64).for_each(|seq| replica.borrow_mut().delete(seq));
        replica.borrow_mut().behind_ms = 0;
        let first = with_attempt(scope, false, first_sent_ms);
        assert_eq!(first.put_if(write, Condition::None).await.unwrap_err().cause(), Cause::BadClock);
        assert_eq!(replica.borrow().register.entry(), None);
    });
}

#[test]
fn late_repeat_does_not_follow_an_evicted_first_attempt() {
    after_delayed_attempt(async |replica, scope, write| {
        let first_sent_ms = WALL_MS - 5000;
        replica.borrow_mut().behind_ms = 5000 - MARGIN_MS;
        with_attempt(scope, false, first_sent_ms).put_if(write, Condition::None).await.unwrap();
        (0..RECENT_MAX as u64).for_each(|seq| replica.borrow_mut().delete(seq));
        replica.borrow_mut().behind_ms = 0;
        let repeat = with_attempt(scope, true, first_sent_ms);
        assert_eq!(repeat.put_if(write, Condition::None).await.unwrap_err(), StoreError::Forgotten);
        assert_eq!(replica.borrow().register.entry(), None);
    });
}

#[test]
fn first_attempt_that_a_busy_key_has_refused_gets_a_new_timestamp() {
    after_delayed_attempt(async |replica, scope, write| {
        replica.borrow_mut().delays_next = true;
        with_attempt(scope, false, WALL_MS).put_if(write, Condition::None).await.unwrap();
        assert!(replica.borrow().register.entry().is_some());
    });
}

#[test]
fn first_attempt_of_a_put_has_a_timestamp_in_its_period() {
    for first_sent_ms in [WALL_MS - 5000, WALL_MS + 5000] {
        after_delayed_attempt(async |replica, scope, write| {
            with_attempt(scope, false, first_sent_ms).put(write, &ContextArg::Blind).await.unwrap_err();
            let issued_ms = replica.borrow().put_issued.unwrap().ms();
            assert!(issued_ms.abs_diff(first_sent_ms) < MARGIN_MS, "{issued_ms}");
        });
    }
}

#[test]
fn repeat_does_not_follow_a_first_attempt_at_a_node_whose_clock_has_stepped_back() {
    after_delayed_attempt(async |replica, scope, write| {
        let first_sent_ms = WALL_MS + MARGIN_MS + 500;
        with_attempt(scope, false, first_sent_ms).put_if(write, Condition::None).await.unwrap();
        (0..RECENT_MAX as u64).for_each(|seq| replica.borrow_mut().delete(seq));
        let mut request = replica.borrow_mut().delayed.take().unwrap();
        request.issued = Hlc::from_ms(first_sent_ms);
        DatedAttempt { is_repeat: true, first_sent_ms }.mark(&mut request);
        let verdict = replica.borrow_mut().propose(request);
        assert_eq!(replica.borrow().register.entry(), None, "{verdict:?}");
    });
}

#[test]
fn only_a_repeat_may_be_old_and_no_attempt_may_be_ahead() {
    for (first_sent_ms, fits_as_first, fits_as_repeat) in [
        (0, false, true),
        (WALL_MS - 501, false, true),
        (WALL_MS - 500, true, true),
        (WALL_MS + 500, true, true),
        (WALL_MS + 501, false, false),
        (u64::MAX, false, false),
    ] {
        let fits = |is_repeat| DatedAttempt { is_repeat, first_sent_ms }.fits_arrival(WALL_MS);
        assert_eq!([fits(false), fits(true)], [fits_as_first, fits_as_repeat], "{first_sent_ms}");
    }
}

#[test]
fn early_repeat_waits_for_the_time_under_which_it_is_recorded() {
    for (age_ms, wait_ms) in [(20, 980), (1500, 0)] {
        after_delayed_attempt(async |_, scope, write| {
            let sent = tokio::time::Instant::now();
            with_attempt(scope, true, WALL_MS - age_ms).put_if(write, Condition::None).await.unwrap();
            assert!((wait_ms..wait_ms + 20).contains(&sent.elapsed().as_millis()), "{:?}", sent.elapsed());
        });
    }
}

#[test]
fn early_repeat_gets_the_result_of_its_first_attempt_at_once() {
    after_delayed_attempt(async |replica, scope, write| {
        let first = replica.borrow_mut().propose_delayed();
        let sent = tokio::time::Instant::now();
        let repeated = scope.put_if(write, Condition::None).await.unwrap();
        assert_eq!(Verdict::Replied(repeated.replies), first);
        assert!(sent.elapsed() < Duration::from_millis(20), "{:?}", sent.elapsed());
    });
}

#[test]
fn repeat_only_asks_for_the_result_beside_a_member_without_extensions() {
    after_delayed_attempt(async |replica, scope, write| {
        replica.borrow_mut().refuses_extensions = true;
        assert!(scope.put_if(write, Condition::None).await.unwrap_err().is_unknown());
        assert_eq!(replica.borrow().register.entry(), None);

        let first = replica.borrow_mut().propose_delayed();
        let repeated = scope.put_if(write, Condition::None).await.unwrap();
        assert_eq!(Verdict::Replied(repeated.replies), first);
    });
}
