//! Tables and properties of the client's clock. Times are true milliseconds unless their names say otherwise.

use super::*;
use proptest::prelude::*;

const START_MS: u64 = 1_700_000_000_000;
const HOUR_MS: i64 = 3_600_000;

/// A client machine in a world with a true time.
struct Machine {
    clock: ClientClock,
    true_ms: u64,
    elapsed_ms: u64,
    /// The error of the system clock.
    error_ms: i64,
}

/// The one-way delays of a request and its reply.
#[derive(Clone, Copy, Debug)]
struct Delays {
    up_ms: u64,
    down_ms: u64,
}

const INSTANT: Delays = Delays { up_ms: 0, down_ms: 0 };
const RIGHT: [i64; 3] = [0; 3];

impl Machine {
    fn new(error_ms: i64) -> Machine {
        let now = Reading::new(START_MS.saturating_add_signed(error_ms), 0);
        Machine { clock: ClientClock::new(now), true_ms: START_MS, elapsed_ms: 0, error_ms }
    }

    fn read(&self) -> Reading {
        Reading::new(self.true_ms.saturating_add_signed(self.error_ms), self.elapsed_ms)
    }

    fn wait(&mut self, ms: u64) {
        self.true_ms += ms;
        self.elapsed_ms += ms;
    }

    fn stamp(&mut self) -> Timestamp {
        self.clock.stamp(self.read())
    }

    /// The error of the corrected clock.
    fn off_ms(&mut self) -> i64 {
        self.clock.now_ms(self.read()).cast_signed() - self.true_ms.cast_signed()
    }

    fn sample(&mut self, node_error_ms: i64, delays: Delays) -> ClockSample {
        let sent_ms = self.clock.local_ms(self.read());
        self.wait(delays.up_ms);
        let node_ms = self.true_ms.saturating_add_signed(node_error_ms);
        self.wait(delays.down_ms);
        ClockSample::new(sent_ms, node_ms, self.clock.local_ms(self.read()))
    }

    /// Samples the first of the nodes with these errors, and the others if the clock needs witnesses.
    fn check(&mut self, node_errors_ms: &[i64], delays: Delays) {
        let mut samples = vec![self.sample(node_errors_ms[0], delays)];
        if self.clock.needs_witnesses(samples[0]) {
            samples.extend(node_errors_ms[1..].iter().map(|error_ms| self.sample(*error_ms, delays)));
        }
        self.clock.adopt(&samples, self.read());
    }

    fn receive(&mut self, issued: Timestamp, attempt: &Attempt, seen_ms: u64) {
        let now = self.read();
        self.clock.on_reply(issued, attempt, Hlc::from_ms(seen_ms), || now);
    }

    /// Receives a reply that carries a node's hybrid logical clock.
    fn follow(&mut self, seen_ms: u64) {
        self.receive(Timestamp::default(), &Attempt::NotReady, seen_ms);
    }

    /// Sends a write that a node rejects with its time. Returns the reissue.
    fn be_rejected(&mut self, node_error_ms: i64, delays: Delays) -> (Timestamp, Duration) {
        let issued = self.stamp();
        self.wait(delays.up_ms);
        let node_ms = self.true_ms.saturating_add_signed(node_error_ms);
        self.wait(delays.down_ms);
        self.receive(issued, &Attempt::Denied(Failure::BadClock { node_ms }), node_ms);
        self.clock.reissue(issued.hlc, Some(node_ms), self.read())
    }
}

#[test]
fn clock_is_corrected_only_by_what_the_round_trip_cannot_explain() {
    for (error_ms, up_ms, down_ms, correction_ms) in [
        (0, 0, 600, 0),
        (0, 600, 0, 0),
        (0, 5000, 9000, 0),
        (99, 0, 0, 0),
        (-99, 0, 0, 0),
        (100, 0, 0, -100),
        (-100, 0, 0, 100),
        (500, 600, 0, 0),
        (500, 0, 600, -500),
        (-500, 0, 600, 0),
        (-500, 600, 0, 500),
        (HOUR_MS, 20, 600, 20 - HOUR_MS),
        (-HOUR_MS, 20, 600, HOUR_MS - 600),
    ] {
        let mut machine = Machine::new(error_ms);
        machine.check(&RIGHT, Delays { up_ms, down_ms });
        assert_eq!(machine.clock.correction_ms(), correction_ms, "{error_ms}, {up_ms} up, {down_ms} down");
    }
}

#[test]
fn fast_sample_improves_a_correction_and_slow_one_keeps_it() {
    let slow = Delays { up_ms: 0, down_ms: 600 };
    let mut machine = Machine::new(-800);
    machine.check(&RIGHT, slow);
    assert_eq!(machine.off_ms(), -600);
    machine.check(&RIGHT, INSTANT);
    assert_eq!(machine.off_ms(), 0);
    machine.check(&RIGHT, slow);
    assert_eq!(machine.off_ms(), -1);
}

#[test]
fn one_wrong_node_is_outvoted() {
    let table: [(i64, &[i64], i64); 9] = [
        (0, &[HOUR_MS, 0, 0], 0),
        (0, &[-800, 0, 0], 0),
        (0, &[-800, 0], 0),
        (0, &[-800, 800], 0),
        (HOUR_MS, &[HOUR_MS - 800, 0, 0], 0),
        (HOUR_MS, &[0, -HOUR_MS, 0], 0),
        (-HOUR_MS, &[0, 0, HOUR_MS], 0),
        // Nodes that agree define the time, and so does the only node that answers.
        (0, &[800, 800, 0], 800),
        (0, &[800], 800),
    ];
    for (error_ms, node_errors_ms, off_ms) in table {
        let mut machine = Machine::new(error_ms);
        machine.check(node_errors_ms, INSTANT);
        assert_eq!(machine.off_ms(), off_ms, "{error_ms} against {node_errors_ms:?}");
    }
}

#[test]
fn clock_that_agrees_needs_no_witnesses() {
    for error_ms in [0, HOUR_MS] {
        let mut machine = Machine::new(error_ms);
        machine.check(&RIGHT, INSTANT);
        let sample = machine.sample(30, Delays { up_ms: 5, down_ms: 5 });
        assert!(!machine.clock.needs_witnesses(sample));
    }
}

#[test]
fn correction_from_a_lone_wrong_node_ends_when_another_answers() {
    let mut machine = Machine::new(0);
    machine.check(&[-800], INSTANT);
    machine.check(&[0, -800], INSTANT);
    assert_eq!(machine.clock.correction_ms(), 0);
}

#[test]
fn lone_wrong_node_does_not_confirm_its_own_time() {
    let mut machine = Machine::new(0);
    machine.check(&[-800], INSTANT);
    machine.check(&[-800, 0, 0], INSTANT);
    assert_eq!(machine.off_ms(), 0);
}

#[test]
fn node_whose_witnesses_are_silent_does_not_set_a_checked_clock() {
    for (was_checked, off_ms) in [(true, 0), (false, -900)] {
        let mut machine = Machine::new(0);
        if was_checked {
            machine.check(&RIGHT, INSTANT);
        }
        let sample = machine.sample(-900, INSTANT);
        machine.clock.adopt_unwitnessed(sample, machine.read());
        assert_eq!(machine.off_ms(), off_ms);
        assert_eq!(machine.clock.is_unconfirmed(), !was_checked);
    }
}

#[test]
fn rejection_is_timed_from_its_own_attempt() {
    let mut machine = Machine::new(HOUR_MS);
    let issued = machine.stamp();
    machine.wait(700);
    let node_ms = machine.true_ms;
    let rejection = Attempt::Denied(Failure::BadClock { node_ms });
    machine.receive(issued.sent_at(machine.elapsed_ms), &rejection, node_ms);
    assert_eq!(machine.off_ms(), 0);
}

#[test]
fn drifting_node_does_not_move_a_correction_in_small_steps() {
    let mut machine = Machine::new(HOUR_MS);
    machine.check(&RIGHT, INSTANT);
    for steps in 1..=20 {
        machine.check(&[-40 * steps, 0, 0], INSTANT);
        assert!(machine.off_ms().unsigned_abs() < TOLERANCE_MS, "after {steps} steps");
    }
}

#[test]
fn slow_sample_of_the_only_node_keeps_a_correction() {
    let mut machine = Machine::new(-800);
    machine.check(&[0], INSTANT);
    machine.check(&[0], Delays { up_ms: 0, down_ms: 600 });
    assert_eq!(machine.off_ms(), -1);
}

#[test]
fn one_node_does_not_confirm_a_step() {
    let mut machine = Machine::new(0);
    machine.check(&RIGHT, INSTANT);
    machine.error_ms = 800;
    machine.check(&[800, 0, 0], INSTANT);
    assert_eq!(machine.off_ms(), 0);
}

#[test]
fn rejection_by_a_wrong_node_lasts_only_until_the_next_samples() {
    let mut machine = Machine::new(0);
    machine.be_rejected(-5000, INSTANT);
    assert_eq!(machine.off_ms(), -5000);
    assert!(machine.clock.take_sample_request());
    assert!(!machine.clock.take_sample_request());
    machine.check(&[-5000, 0, 0], INSTANT);
    assert_eq!(machine.off_ms(), 0);
}

#[test]
fn reply_of_a_wrong_node_lasts_only_until_the_next_samples() {
    let mut machine = Machine::new(0);
    machine.follow(START_MS + 3_600_000);
    assert_eq!(machine.off_ms(), HOUR_MS, "expiry times follow nodes whose clocks were set forward");
    assert!(machine.clock.take_sample_request());
    machine.check(&[HOUR_MS, 0, 0], INSTANT);
    assert_eq!(machine.stamp().hlc.ms(), START_MS);
}

#[test]
fn timestamps_follow_a_node_that_is_slightly_ahead_without_a_correction() {
    let mut machine = Machine::new(0);
    machine.follow(START_MS + 1000);
    assert!(machine.stamp().hlc > Hlc::from_ms(START_MS + 1000));
    assert_eq!(machine.clock.correction_ms(), 0);
}

#[test]
fn slow_rejection_corrects_only_what_its_round_trip_cannot_explain() {
    let slow = Delays { up_ms: 0, down_ms: 600 };
    let mut fast = Machine::new(HOUR_MS);
    assert_eq!(fast.be_rejected(0, slow).0.hlc.ms(), fast.true_ms);

    // The timestamp is ahead only because it has followed a reply.
    let mut exact = Machine::new(0);
    exact.follow(START_MS + 1400);
    assert_eq!(exact.be_rejected(0, slow).0.hlc.ms(), exact.true_ms);
    assert!(!exact.clock.take_sample_request());
}

#[test]
fn step_that_repairs_the_clock_ends_the_correction_on_a_slow_link() {
    let slow = Delays { up_ms: 300, down_ms: 300 };
    for error_ms in [-200, -HOUR_MS, HOUR_MS] {
        let mut machine = Machine::new(error_ms);
        machine.check(&RIGHT, INSTANT);
        machine.error_ms = 0;
        machine.check(&RIGHT, slow);
        assert_eq!(machine.off_ms(), 0, "{error_ms}");
        assert_eq!(machine.clock.correction_ms(), 0, "{error_ms}");
    }
}

#[test]
fn old_sample_gives_way_to_slow_ones_as_the_clock_is_slewed() {
    let mut machine = Machine::new(-200);
    machine.check(&RIGHT, INSTANT);
    while machine.error_ms < 0 {
        machine.wait(5000);
        machine.error_ms += 2;
        machine.check(&RIGHT, Delays { up_ms: 300, down_ms: 300 });
    }
    assert_eq!(machine.off_ms(), 0);
}

#[test]
fn local_time_ignores_backward_jumps() {
    let mut clock = ClientClock::new(Reading::new(50_000, 0));
    for (system_ms, elapsed_ms, expected_ms) in [
        (50_900, 1000, 50_900),
        (10_000, 2000, 52_000),
        (53_000, 3000, 53_000),
        (94_000, 4000, 94_000),
        (55_000, 5000, 95_000),
    ] {
        assert_eq!(clock.local_ms(Reading::new(system_ms, elapsed_ms)), expected_ms);
    }
}

#[test]
fn wrong_backward_jump_stays_ignored() {
    let mut machine = Machine::new(0);
    machine.error_ms = -HOUR_MS;
    assert_eq!(machine.off_ms(), 0);
    machine.check(&RIGHT, Delays { up_ms: 0, down_ms: 600 });
    assert_eq!(machine.off_ms(), 0);
}

#[test]
fn suspension_within_a_round_trip_causes_no_correction() {
    let mut machine = Machine::new(0);
    let sent_ms = machine.clock.local_ms(machine.read());
    machine.true_ms += 60_000;
    let sample = ClockSample::new(sent_ms, sent_ms + 1, machine.clock.local_ms(machine.read()));
    machine.clock.adopt(&[sample], machine.read());
    assert_eq!(machine.off_ms(), 0);
}

#[test]
fn suspension_that_stops_both_clocks_is_corrected() {
    let mut machine = Machine::new(0);
    machine.check(&RIGHT, INSTANT);
    machine.true_ms += 900;
    machine.error_ms = -900;
    machine.check(&RIGHT, INSTANT);
    assert_eq!(machine.off_ms(), 0);
}

#[test]
fn timestamps_increase_even_if_the_system_clock_does_not() {
    let mut machine = Machine::new(0);
    let first = machine.stamp().hlc;
    assert_eq!(first, Hlc::from_ms(START_MS));
    let second = machine.stamp().hlc;
    machine.error_ms = -400;
    assert!(first < second && second < machine.stamp().hlc);
}

#[test]
fn correction_never_goes_below_an_accepted_timestamp() {
    let mut machine = Machine::new(900);
    let accepted = machine.stamp().hlc;
    machine.clock.note_accepted(accepted);
    machine.check(&RIGHT, INSTANT);
    assert!(machine.stamp().hlc > accepted);
    assert_eq!(machine.off_ms(), 0, "expiry times use the corrected clock");
}

#[test]
fn superseding_a_future_version_advances_only_that_write() {
    let mut machine = Machine::new(0);
    let refused = machine.stamp();
    let node_ms = START_MS + 3_600_000;
    machine.receive(refused, &Attempt::Denied(Failure::BadClock { node_ms }), START_MS);
    let (stamp, wait) = machine.clock.reissue(refused.hlc, Some(node_ms), machine.read());
    assert_eq!((stamp.hlc.ms(), wait), (node_ms, Duration::ZERO));
    assert_eq!(machine.stamp().hlc.ms(), START_MS);
}

#[test]
fn reissued_write_waits_until_nodes_accept_its_timestamp() {
    let mut machine = Machine::new(0);
    let accepted = Hlc::from_ms(START_MS + 1400);
    machine.clock.note_accepted(accepted);
    let (stamp, wait) = machine.be_rejected(0, INSTANT);
    assert!(stamp.hlc > accepted);
    assert_eq!(wait, Duration::from_millis(1400 - NODE_DRIFT_MS + TOLERANCE_MS));
}

/// Something that happens to a client.
#[derive(Clone, Debug)]
enum Event {
    Wait(u64),
    /// The monotonic clock stops for this long.
    Suspend(u64),
    Check([i64; 3], Delays),
    /// A node with this error rejects a write.
    Reject(i64, Delays),
    /// A reply carries a clock that is this far ahead.
    Follow(i64),
    /// The system clock gets this error.
    Step(i64),
}

fn delays() -> impl Strategy<Value = Delays> {
    let delay_ms = || prop_oneof![0..3_u64, 0..1000_u64, 0..100_000_u64];
    (delay_ms(), delay_ms()).prop_map(|(up_ms, down_ms)| Delays { up_ms, down_ms })
}

fn errors_ms() -> impl Strategy<Value = i64> {
    prop_oneof![Just(0), -2000..2000_i64, -HOUR_MS..HOUR_MS]
}

/// The errors of three nodes, of which at most one is wrong.
fn one_wrong_node() -> impl Strategy<Value = [i64; 3]> {
    (errors_ms(), 0..3_usize).prop_map(|(error_ms, at)| {
        let mut errors_ms = RIGHT;
        errors_ms[at] = error_ms;
        errors_ms
    })
}

/// Events while the client's clock is exact, and the clocks of its coordinators too.
fn exact_events() -> impl Strategy<Value = Event> {
    prop_oneof![
        (0..100_000_u64).prop_map(Event::Wait),
        (0..10_000_000_u64).prop_map(Event::Suspend),
        (one_wrong_node(), delays()).prop_map(|(errors_ms, delays)| Event::Check(errors_ms, delays)),
        delays().prop_map(|delays| Event::Reject(0, delays)),
        (-100_000..=1000_i64).prop_map(Event::Follow),
    ]
}

fn any_events() -> impl Strategy<Value = Event> {
    prop_oneof![
        exact_events(),
        ([errors_ms(), errors_ms(), errors_ms()], delays())
            .prop_map(|(errors_ms, delays)| Event::Check(errors_ms, delays)),
        (errors_ms(), delays()).prop_map(|(error_ms, delays)| Event::Reject(error_ms, delays)),
        errors_ms().prop_map(Event::Follow),
        errors_ms().prop_map(Event::Step),
    ]
}

fn apply(machine: &mut Machine, event: &Event) {
    match *event {
        Event::Wait(ms) => machine.wait(ms),
        Event::Suspend(ms) => machine.true_ms += ms,
        Event::Check(errors_ms, delays) => machine.check(&errors_ms, delays),
        Event::Reject(error_ms, delays) => {
            machine.be_rejected(error_ms, delays);
        }
        Event::Follow(ahead_ms) => machine.follow(machine.true_ms.saturating_add_signed(ahead_ms)),
        Event::Step(error_ms) => machine.error_ms = error_ms,
    }
}

proptest! {
    #[test]
    fn exact_clock_is_never_corrected(events in prop::collection::vec(exact_events(), 0..40)) {
        let mut machine = Machine::new(0);
        for event in &events {
            apply(&mut machine, event);
            prop_assert_eq!(machine.off_ms(), 0);
            prop_assert!(machine.stamp().hlc.ms() >= machine.true_ms);
        }
    }

    #[test]
    fn correction_leaves_at_most_a_delay_and_never_overshoots(error_ms in errors_ms(), delays in delays()) {
        let mut machine = Machine::new(error_ms);
        machine.check(&RIGHT, delays);
        let off_ms = machine.off_ms();
        prop_assert!((error_ms.min(0)..=error_ms.max(0)).contains(&off_ms));
        prop_assert!(off_ms.unsigned_abs() < delays.up_ms.max(delays.down_ms) + TOLERANCE_MS);
    }

    #[test]
    fn no_history_outlasts_a_fast_sample_of_a_right_node(
        error_ms in errors_ms(),
        events in prop::collection::vec(any_events(), 0..40),
        witness_error_ms in errors_ms(),
    ) {
        let mut machine = Machine::new(error_ms);
        for event in &events {
            apply(&mut machine, event);
        }
        machine.check(&[0, witness_error_ms, 0], INSTANT);
        prop_assert!(machine.off_ms().unsigned_abs() < TOLERANCE_MS);
    }
}
