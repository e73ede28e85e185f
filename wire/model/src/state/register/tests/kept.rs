//! Tests of kept replies, and of requests while disk space is low.

mod clocks;

use super::*;
use crate::types::operation::End;
use crate::types::pages::PageSizes;

const POP: Command = Command::List(ListCommand::Pop { from: End::Front, count: 1 });
const SILENCE_MS: u64 = 300_000;
const DAY_MS: u64 = 24 * 3_600_000;

/// A list of jobs, and its only replica.
struct Queue {
    register: Register,
    replica: ProposingReplica,
    requests: u64,
}

impl Queue {
    /// The jobs are numbered from 0, and are never paged.
    fn new(jobs: u8, job_bytes: usize) -> Queue {
        let jobs = (0..jobs).map(|job| Bytes::from(vec![job; job_bytes]));
        let mut register = holding(Collection::list([Bytes::new()]), Expiry::Never);
        let entry = register.accepted.as_mut().unwrap().entry.as_mut().unwrap();
        entry.value = Value::Collection(Collection::list(jobs));
        Queue { register, replica: proposer(1, NOW_MS), requests: 1 }
    }

    fn wait(&mut self, ms: u64) {
        self.replica.tick_ms += ms;
        self.set_clock(self.replica.clock.ms() + ms);
    }

    /// Sets the wall clock and the confirmed time. No time passes.
    fn set_clock(&mut self, now_ms: u64) {
        let ProposingReplica { clock, issued_max, confirmed_ms, .. } = proposer(1, now_ms);
        self.replica = ProposingReplica { clock, issued_max, confirmed_ms, ..self.replica };
    }

    fn plain(&mut self, command: Command) -> Request {
        self.requests += 1;
        Request { issued: Hlc(self.replica.clock.0 + self.requests), ..request(self.requests, command) }
    }

    /// The first attempt of a pop whose receiver asks for this long.
    fn pop_for(&mut self, receiver: u128, asking_ms: u64) -> Request {
        let mut pop = self.plain(POP);
        pop.rid.writer = receiver;
        let keeping = Keeping { first: pop.issued, until: Hlc::from_ms(pop.issued.ms() + asking_ms) };
        pop.extension.get_or_insert_default().keeping = Some(keeping);
        pop
    }

    fn pop(&mut self, receiver: u128) -> Request {
        self.pop_for(receiver, ASKING_MS_MAX)
    }

    fn run(&mut self, request: &Request) -> Verdict {
        run(&mut self.register, &self.replica, request.clone())
    }

    /// A retry with a timestamp of the present.
    fn restamped(&self, request: &Request) -> Request {
        Request { retry: true, issued: Hlc::from_ms(self.replica.clock.ms() + 1), ..request.clone() }
    }

    fn confirm(&mut self, request: &Request) {
        let confirmation = ReplyConfirmation { hash: request.rid.sequential_hash(), latest: request.issued };
        assert_eq!(self.run(&Request::confirming(vec![confirmation])), Verdict::Replied(vec![]));
    }

    fn read(&mut self) -> Verdict {
        self.run(&request(0, Command::List(ListCommand::Length)))
    }

    /// Evicts every recent result.
    fn crowd_out(&mut self) {
        for _ in 0..=RECENT_MAX {
            let persist = self.plain(Command::Key(KeyCommand::Persist));
            self.run(&persist);
        }
    }

    fn kept(&self) -> usize {
        self.register.accepted().unwrap().kept_replies()
    }

    /// Lets a silent receiver's replies be found overdue until they are dropped.
    fn drop_replies(&mut self, silence_ms: u64) {
        for _ in 0..OVERDUE_MAX {
            assert!(self.kept() > 0);
            self.wait(silence_ms);
            self.read();
        }
        assert_eq!(self.kept(), 0);
    }
}

fn again(request: &Request) -> Request {
    Request { retry: true, ..request.clone() }
}

fn job(verdict: &Verdict) -> u8 {
    let Verdict::Replied(replies) = verdict else { panic!("{verdict:?}") };
    let [Reply::Items(items)] = &replies[..] else { panic!("{verdict:?}") };
    items[0][0]
}

/// A register with two kept replies, and one that has also dropped a reply.
pub(super) fn samples() -> [Register; 2] {
    let mut queue = Queue::new(4, 1);
    for pop in [queue.pop(1), again(&queue.pop(2))] {
        queue.run(&pop);
    }
    let keeping = queue.register.clone();
    queue.drop_replies(SILENCE_MS);
    let pop = queue.pop(1);
    queue.run(&pop);
    [keeping, queue.register]
}

#[test]
fn reply_survives_its_size_other_results_an_outage_and_the_gc_floor() {
    let mut queue = Queue::new(3, 2 * RECENT_BYTES_MAX);
    let pop = queue.pop(1);
    assert_eq!(job(&queue.run(&pop)), 0);
    queue.crowd_out();
    queue.wait(20 * DAY_MS);
    queue.read();
    queue.replica.floor = queue.replica.clock;
    assert_eq!(job(&queue.run(&again(&pop))), 0);
    assert_eq!(queue.read(), Verdict::Replied(vec![Reply::Integer(2)]));
}

#[test]
fn attempt_that_was_never_applied_passes_the_horizon_with_a_new_timestamp() {
    let mut queue = Queue::new(3, 1);
    let pop = queue.pop(1);
    queue.crowd_out();
    assert!(matches!(queue.run(&again(&pop)), Verdict::TooOld { .. }));
    assert_eq!(job(&queue.run(&queue.restamped(&pop))), 0);
    assert_eq!(job(&queue.run(&pop)), 0, "the first attempt arrives last");
}

#[test]
fn confirmation_removes_the_reply_and_no_delayed_attempt_pops_again() {
    let mut queue = Queue::new(3, 1000);
    let first = queue.pop(1);
    let restamped = queue.restamped(&first);
    queue.run(&restamped);
    let bytes = |queue: &Queue| KeyState::from(queue.register.clone()).encode().len();
    let with_reply = bytes(&queue);
    queue.confirm(&restamped);
    assert!(bytes(&queue) + 1000 < with_reply);
    for is_evicted in [false, true] {
        if is_evicted {
            queue.crowd_out();
        }
        for delayed in [&first, &again(&first), &restamped] {
            assert!(matches!(queue.run(delayed), Verdict::Forgotten | Verdict::TooOld { .. }));
        }
    }
    assert_eq!(queue.read(), Verdict::Replied(vec![Reply::Integer(2)]));
}

#[test]
fn confirmation_of_an_abandoned_request_keeps_its_first_attempt_from_popping() {
    let mut queue = Queue::new(1, 1);
    let pop = queue.pop(1);
    queue.confirm(&pop);
    assert_eq!(queue.run(&pop), Verdict::Forgotten);
    queue.crowd_out();
    assert!(matches!(queue.run(&pop), Verdict::TooOld { .. }));
}

#[test]
fn full_share_withholds_only_its_receivers_pops_until_a_confirmation() {
    let mut queue = Queue::new(4, KEPT_BYTES_PER_RECEIVER_MAX);
    let [first, second, foreign] = [1, 1, 2].map(|receiver| queue.pop(receiver));
    assert_eq!(job(&queue.run(&first)), 0);
    assert_eq!(queue.run(&second), Verdict::Withheld);
    assert_eq!(job(&queue.run(&foreign)), 1);
    assert_eq!(job(&queue.run(&again(&first))), 0);
    queue.confirm(&first);
    assert_eq!(job(&queue.run(&second)), 2);
}

#[test]
fn reply_of_any_size_fits_alone_and_withholds_writes_but_no_read() {
    let mut queue = Queue::new(2, KEPT_BYTES_MAX);
    let [first, second] = [1, 2].map(|receiver| queue.pop(receiver));
    let delete = queue.plain(Command::Key(KeyCommand::Delete));
    assert_eq!(job(&queue.run(&first)), 0);
    assert_eq!([queue.run(&second), queue.run(&delete)], [Verdict::Withheld, Verdict::Withheld]);
    assert_eq!(queue.read(), Verdict::Replied(vec![Reply::Integer(1)]));
    queue.drop_replies(CROWDED_SILENCE_MS);
    let later = queue.pop(2);
    assert_eq!(job(&queue.run(&later)), 1);
}

#[test]
fn pop_waits_for_the_flush_of_large_edits() {
    let mut queue = Queue::new(2, KEPT_BYTES_MAX / 2);
    let paging = Paging { sizes: Some(PageSizes::default()), pages: &Pages::default() };
    let requests = [queue.pop(1)];
    let step = queue.register.propose_paged(&queue.replica, None, &requests, paging);
    assert_eq!(step, ProposeStep::Proposed(vec![Verdict::Withheld]));
}

#[test]
fn only_proposals_with_a_quorums_promise_count_a_reply_as_overdue() {
    let mut queue = Queue::new(1, 1);
    let pop = queue.pop(1);
    queue.run(&pop);
    for _ in 0..2 * OVERDUE_MAX {
        queue.wait(SILENCE_MS);
        assert!(matches!(queue.register.propose(&queue.replica, None, &[]), ProposeStep::Preparing(_)));
    }
    queue.read();
    assert_eq!(job(&queue.run(&again(&pop))), 0);
}

#[test]
fn reply_stays_while_its_receiver_asks() {
    let mut queue = Queue::new(1, 1);
    let pop = queue.pop(1);
    queue.run(&pop);
    for _ in 0..3 {
        for _ in 1..OVERDUE_MAX {
            queue.wait(SILENCE_MS);
            queue.read();
        }
        assert_eq!(job(&queue.run(&again(&pop))), 0);
    }
}

#[test]
fn large_reply_outlasts_three_failed_attempts_of_a_minute() {
    let mut queue = Queue::new(1, KEPT_BYTES_PER_RECEIVER_MAX);
    let pop = queue.pop(1);
    queue.run(&pop);
    for _ in 0..4 * 60 {
        queue.wait(1_000);
        queue.read();
    }
    assert_eq!(job(&queue.run(&again(&pop))), 0);
}

#[test]
fn small_replies_are_not_dropped_as_early_as_crowded_ones() {
    let mut queue = Queue::new(1, 1);
    let pop = queue.pop(1);
    queue.run(&pop);
    for _ in 0..2 * OVERDUE_MAX {
        queue.wait(CROWDED_SILENCE_MS);
        queue.read();
    }
    assert_eq!(job(&queue.run(&again(&pop))), 0);
}

#[test]
fn dropped_reply_is_unknown_under_every_timestamp_and_outlives_its_key() {
    let mut queue = Queue::new(1, 1);
    let pop = queue.pop(1);
    queue.run(&pop);
    assert!(!queue.register.is_collectable(Hlc(u64::MAX)));
    assert_eq!(queue.register.dead_from_ms(), Some(NOW_MS), "tombstone GC reads the key");
    queue.drop_replies(SILENCE_MS);
    assert_eq!(queue.run(&queue.restamped(&pop)), Verdict::Forgotten);
    assert!(!queue.register.is_collectable(Hlc(u64::MAX)));
    assert!(queue.register.dead_from_ms() > Some(NOW_MS + ASKING_MS_MAX));

    queue.wait(ASKING_MS_MAX);
    queue.read();
    assert!(queue.register.is_collectable(Hlc::from_ms(queue.replica.clock.ms() + 1)));
    queue.register = Register::default();
    assert_eq!(queue.run(&queue.restamped(&pop)), Verdict::Forgotten);
}

#[test]
fn reply_outlives_its_period_and_no_attempt_pops_again_after_its_drop() {
    let mut queue = Queue::new(2, 2 * RECENT_BYTES_MAX);
    let pop = queue.pop_for(1, 2_000);
    queue.run(&pop);
    queue.wait(1_900);
    let last = queue.restamped(&pop);
    queue.wait(DAY_MS);
    queue.read();
    assert_eq!(job(&queue.run(&last)), 0);
    queue.drop_replies(SILENCE_MS);
    assert!(matches!(queue.run(&last), Verdict::TooOld { .. }));
    assert_eq!(queue.run(&queue.restamped(&pop)), Verdict::Forgotten);
}

#[test]
fn lack_of_room_refuses_only_new_data() {
    let mut queue = Queue::new(2, 1);
    let push = Command::List(ListCommand::Push { end: End::Back, items: vec!["x".into()], needs_key: false });
    let [applied, refused, mut moved] = [(); 3].map(|()| queue.plain(push.clone()));
    moved.extension.get_or_insert_default().is_move = true;
    let length = |length| Verdict::Replied(vec![Reply::Integer(length)]);
    assert_eq!(queue.run(&applied), length(3));
    queue.replica.room = Room::QuorumShortage;
    assert_eq!(queue.run(&refused), Verdict::NoRoom);
    assert_eq!(queue.run(&again(&applied)), length(3));
    assert_eq!(queue.run(&moved), length(4));
    let pop = queue.pop(1);
    assert_eq!(job(&queue.run(&pop)), 0);
    queue.replica.room = Room::Enough;
    assert_eq!(queue.run(&refused), length(4));
}

#[test]
fn refusal_of_a_retry_for_lack_of_room_holds_for_its_delayed_first_attempt() {
    let mut queue = Queue::new(1, 1);
    let first = Request { commands: vec![put(Expiry::Never, Condition::None)], ..queue.pop(1) };
    queue.replica.room = Room::QuorumShortage;
    assert_eq!(queue.run(&first), Verdict::NoRoom);
    assert_eq!(queue.run(&again(&first)), Verdict::NoRoomForAnyAttempt);
    let state = KeyState::from(queue.register.clone());
    assert_eq!(KeyState::decode(&state.encode()), Ok(state));
    queue.replica.room = Room::Enough;
    assert_eq!(queue.run(&first), Verdict::NoRoomForAnyAttempt);
    queue.confirm(&first);
    assert_eq!(queue.run(&first), Verdict::Forgotten);
}

#[test]
fn retry_that_only_its_proposer_has_no_room_for_succeeds_at_another() {
    let mut queue = Queue::new(1, 1);
    let first = Request { commands: vec![put(Expiry::Never, Condition::None)], ..queue.pop(1) };
    queue.replica.room = Room::LocalShortage;
    assert_eq!(queue.run(&again(&first)), Verdict::NoRoom);
    queue.replica.room = Room::Enough;
    assert!(matches!(queue.run(&again(&first)), Verdict::Replied(_)));
}

#[test]
fn read_hands_over_data_if_a_write_follows_it() {
    let delete = Command::Delete { condition: Condition::None };
    assert!(hands_over_data(&[POP]));
    assert!(hands_over_data(&[Command::Get, delete.clone()]));
    assert!(!hands_over_data(&[delete, Command::Get]));
    assert!(!hands_over_data(&[Command::Get, Command::Get]));
}

#[test]
fn receiver_cannot_ask_for_longer_than_the_limit() {
    let mut queue = Queue::new(1, 1);
    let pop = queue.pop_for(1, ASKING_MS_MAX + DAY_MS);
    assert_eq!(queue.run(&pop), Verdict::TooNew);
}
