//! Tests of load shedding on a model of a server: one queue, a fixed capacity and a fixed delay.

use super::*;
use std::collections::VecDeque;

const WRITES: SheddingClass = SheddingClass { is_read: false, is_local: false };
const FLOOD: KeyspaceId = KeyspaceId(2);
const TIME_LIMIT_MS: u64 = 800;
const LIMIT_MIN: u32 = 32;

/// A server that works on every admitted request, even after its deadline.
struct Model {
    shedder: Shedder,
    now: Tick,
    /// When the server will have worked off its queue.
    free_at: Tick,
    /// The permit, the admission and the completion of each request in flight.
    in_flight: VecDeque<(Permit, Tick, Tick)>,
}

/// The offered load, and the server's properties.
#[derive(Clone, Copy)]
struct Load {
    per_second: u64,
    bytes: usize,
    capacity: u64,
    delay_ms: u64,
}

const HALF: Load = Load { per_second: 500, bytes: 100, capacity: 1000, delay_ms: 2 };

#[derive(Debug, Default)]
struct Outcomes {
    served: u64,
    timed_out: u64,
    refused: u64,
}

impl Model {
    fn new() -> Model {
        Model { shedder: Shedder::new(LIMIT_MIN), now: Tick(0), free_at: Tick(0), in_flight: VecDeque::new() }
    }

    fn run(&mut self, load: Load, seconds: u64) -> Outcomes {
        let mut outcomes = Outcomes::default();
        for _ in 0..load.per_second * seconds {
            self.now = self.now.plus_us(1_000_000 / load.per_second);
            self.finish_due(&mut outcomes);
            let Some(permit) = self.shedder.admit(WRITES, FLOOD, load.bytes, false) else {
                outcomes.refused += 1;
                continue;
            };
            self.free_at = self.free_at.max(self.now).plus_us(1_000_000 / load.capacity);
            self.in_flight.push_back((permit, self.now, self.free_at.plus_ms(load.delay_ms)));
        }
        outcomes
    }

    fn finish_due(&mut self, outcomes: &mut Outcomes) {
        while let Some(&(permit, since, done)) = self.in_flight.front() {
            let answer_by = since.plus_ms(TIME_LIMIT_MS);
            if done.min(answer_by) > self.now {
                return;
            }
            *if done <= answer_by { &mut outcomes.served } else { &mut outcomes.timed_out } += 1;
            self.shedder.finish(permit, since, answer_by, done.min(answer_by));
            self.in_flight.pop_front();
        }
    }

    fn finish_all(&mut self) {
        self.now = self.now.plus_ms(TIME_LIMIT_MS);
        self.finish_due(&mut Outcomes::default());
    }

    fn is_shedding(&mut self) -> bool {
        self.shedder.limiter(WRITES).limit.is_some()
    }
}

#[test]
fn overload_is_refused_and_the_capacity_is_served_in_time() {
    let large = Load { per_second: 0, bytes: 1 << 20, capacity: 40, delay_ms: 20 };
    let distant = Load { delay_ms: 300, ..HALF };
    for (server, factor) in [(HALF, 2), (HALF, 10), (large, 2), (distant, 2)] {
        let mut model = Model::new();
        let overload = Load { per_second: server.capacity * factor, ..server };
        model.run(overload, 20);
        let outcomes = model.run(overload, 20);
        assert_eq!(outcomes.timed_out, 0, "{outcomes:?}");
        assert!(outcomes.served > server.capacity * 20 * 8 / 10, "{outcomes:?}");
    }
}

#[test]
fn overload_is_refused_before_its_first_request_times_out() {
    for factor in [2, 3] {
        let mut model = Model::new();
        model.run(HALF, 2);
        let outcomes = model.run(Load { per_second: HALF.capacity * factor, ..HALF }, 5);
        assert!(outcomes.timed_out == 0 && outcomes.served > HALF.capacity * 4, "{factor}: {outcomes:?}");
    }
}

#[test]
fn burst_on_a_distant_path_is_not_refused() {
    let mut model = Model::new();
    let distant = Load { per_second: 100, delay_ms: 400, ..HALF };
    model.run(distant, 2);
    assert_eq!(model.run(Load { per_second: 950, ..distant }, 3).refused, 0);
}

#[test]
fn batches_between_idle_times_are_not_refused() {
    let mut model = Model::new();
    model.run(HALF, 2);
    model.finish_all();
    for batch in 0..10 {
        let since = model.now.plus_ms(10_000);
        model.now = since.plus_ms(TIME_LIMIT_MS / 2);
        let permits: Vec<Permit> =
            (0..200).filter_map(|_| model.shedder.admit(WRITES, FLOOD, 0, false)).collect();
        assert_eq!(permits.len(), 200, "batch {batch}");
        for permit in permits {
            model.shedder.finish(permit, since, since.plus_ms(TIME_LIMIT_MS), model.now);
        }
    }
}

#[test]
fn path_that_becomes_distant_under_a_steady_load_is_not_limited() {
    let mut model = Model::new();
    model.run(HALF, 2);
    assert_eq!(model.run(Load { delay_ms: 400, ..HALF }, 3).refused, 0);
}

#[test]
fn shedding_ends_soon_after_the_overload() {
    let mut model = Model::new();
    assert!(model.run(Load { per_second: 2000, ..HALF }, 10).refused > 0);
    model.run(HALF, 2);
    assert!(!model.is_shedding());
}

#[test]
fn slow_requests_that_meet_their_deadlines_are_never_refused() {
    let outcomes = Model::new().run(Load { per_second: 950, delay_ms: 450, ..HALF }, 10);
    assert_eq!((outcomes.refused, outcomes.timed_out), (0, 0));
}

#[test]
fn path_that_is_slow_even_under_light_load_is_not_limited() {
    let mut model = Model::new();
    let slow = Load { delay_ms: 650, ..HALF };
    model.run(Load { per_second: 20, ..slow }, 3);
    assert_eq!(model.run(slow, 10).refused, 0);
}

#[test]
fn limit_recovers_after_an_outage_even_on_a_distant_path() {
    for (delay_ms, seconds) in [(2, 1), (300, 3), (650, 10)] {
        let mut model = Model::new();
        let outage = model.run(Load { delay_ms: 60_000, ..HALF }, 10);
        assert!(outage.refused > outage.timed_out, "{outage:?}");
        model.run(Load { delay_ms, ..HALF }, seconds + 1);
        assert!(!model.is_shedding(), "{delay_ms} ms");
    }
}

#[test]
fn few_requests_are_never_refused_even_if_all_time_out() {
    let outcomes = Model::new().run(Load { per_second: 30, delay_ms: 60_000, ..HALF }, 30);
    assert!(outcomes.refused == 0 && outcomes.timed_out > 800, "{outcomes:?}");
}

#[test]
fn other_classes_are_not_limited() {
    let mut model = Model::new();
    model.run(Load { delay_ms: 60_000, ..HALF }, 10);
    let mut admitted = |kind, level| {
        (0..1000).filter_map(|_| model.shedder.admit(SheddingClass::of(kind, level), FLOOD, 0, false)).count()
    };
    assert!(admitted(Op::Delete, Level::EachQuorum) <= LIMIT_MIN as usize);
    assert_eq!(admitted(Op::Put, Level::LocalQuorum), 1000);
    assert_eq!(admitted(Op::Get, Level::Quorum), 1000);
}

#[test]
fn writes_in_doubt_have_a_bounded_reserve() {
    let mut shedder = Shedder::new(LIMIT_MIN);
    shedder.limiter(WRITES).limit = Some(40);
    let admitted =
        |is_in_doubt| (0..1000).filter_map(|_| shedder.admit(WRITES, FLOOD, 0, is_in_doubt)).count();
    assert_eq!([false, true, false].map(admitted), [40, 40, 0]);
}

#[test]
fn keyspace_is_not_shed_below_an_equal_share_of_the_limit() {
    let mut shedder = Shedder::new(LIMIT_MIN);
    shedder.limiter(WRITES).limit = Some(60);
    let fill = |shedder: &mut Shedder, keyspace| -> Vec<Permit> {
        (0..1000).filter_map(|_| shedder.admit(WRITES, keyspace, 0, false)).collect()
    };
    let permits = [FLOOD, KeyspaceId(3), KeyspaceId(1), FLOOD].map(|keyspace| fill(&mut shedder, keyspace));
    assert_eq!(permits.each_ref().map(Vec::len), [60, 30, 20, 0]);
    // A keyspace without requests no longer lowers the shares.
    for permit in permits[1].iter().chain(&permits[2]) {
        shedder.finish(*permit, Tick(0), Tick(1), Tick(0));
    }
    assert_eq!(fill(&mut shedder, KeyspaceId(4)).len(), 30);
}
