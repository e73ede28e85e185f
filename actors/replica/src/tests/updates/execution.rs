//! A batch is executed in one step, and a refused one leaves no trace.

use super::*;
use anser_model::ring::QuorumKind;
use anser_model::state::register::{Ballot, Register};
use anser_model::types::operation::StringCommand;

fn refusal(answers: &[Answer]) -> Option<Refusal> {
    answers.iter().find_map(|(_, body)| if let Body::Refused(refusal) = body { Some(*refusal) } else { None })
}

#[test]
fn a_batch_builds_on_the_learned_state_and_is_appended_once() {
    let mut bench = empty();
    bench.update("k", &[add(&["own"])]);
    let learned = Some(updated_elsewhere(KeyState::default(), &[add(&["missed", "kept"])]).encode());
    let request = ApplyCommands { learned, ..bench.batch("k", &[remove(&["missed"]), add(&["own", "new"])]) };
    assert_eq!((bench.submit(request), bench.disk.unsynced.len()), (vec![], 1));
    let applied = applied(&bench.sync());
    assert_eq!((applied.replies, applied.is_edited), (vec![vec![Reply::Integer(1)]; 2], true));
    assert_eq!(members(&decoded(&applied.state)), items(&["kept", "new", "own"]));
    assert_eq!(bench.state_of("k"), decoded(&applied.state));
}

#[test]
fn a_batch_without_edits_stores_only_the_learned_state() {
    let mut bench = empty();
    let learned = updated_elsewhere(KeyState::default(), &[add(&["a"])]);
    for appends in [1, 0] {
        let request =
            ApplyCommands { learned: Some(learned.encode()), ..bench.batch("k", &[remove(&["b"])]) };
        let immediate = bench.submit(request);
        assert_eq!(bench.disk.unsynced.len(), appends);
        let applied = applied(&[immediate, bench.sync()].concat());
        assert_eq!((applied.is_edited, decoded(&applied.state)), (false, learned.clone()));
    }
    assert_eq!(bench.writer("k"), None);
}

#[test]
fn timestamps_exceed_the_clock_the_floor_and_the_state() {
    let mut bench = empty();
    let [clock, floor] = [10, 20].map(|ms| Hlc::from_ms(WALL_MS + ms));
    assert!(bench.execute(ApplyCommands { clock, ..bench.batch("k", &[add(&["a"])]) }).newest > clock);
    let before = bench.state_of("k").newest();
    assert!(bench.update("k", &[add(&["b"])]).newest() > before);
    bench.replica.shard.status.raise_fence(Fence { floor, ..Fence::default() });
    assert!(bench.update("other", &[add(&["a"])]).newest() > floor);
}

#[test]
fn plain_strings_and_puts_share_the_counter_of_dots() {
    let mut bench = empty();
    let set = StringCommand::Set {
        value: "a".into(),
        expiry: None,
        presence: Default::default(),
        returns_old: false,
    };
    let state = bench.update("k", &[Command::String(set)]);
    assert_eq!((state.context().get(&actor(1, 1)), bench.writer("k")), (TIMED_COUNTER_MIN + 1, None));
    let (_, put) = bench.minted("other", write(1, "b", Supersedes::Nothing));
    assert_eq!(decoded(&put).context().get(&actor(1, 1)), TIMED_COUNTER_MIN + 2);
}

#[test]
fn a_refused_batch_is_not_executed() {
    type Spoil = fn(&mut Bench, &mut Header, &mut ApplyCommands);
    let register = |_: &mut Bench, _: &mut Header, request: &mut ApplyCommands| {
        request.learned = Some(KeyState::from(Register::promise(Ballot { time: Hlc(1), owner: 2 })).encode());
    };
    let newer_fence = |bench: &mut Bench, _: &mut Header, _: &mut ApplyCommands| {
        bench.replica.shard.status.raise_fence(Fence { gc_generation: GcGeneration(1), ..Fence::default() });
    };
    let table: [(Spoil, Refusal); 8] = [
        (|_, header, _| header.from = 2, Refusal::NotAllowed),
        (|_, header, _| header.ring_version = RingVersion(0), Refusal::StaleStep(RingVersion(1))),
        (newer_fence, Refusal::StaleGcGeneration(GcGeneration(1))),
        (register, Refusal::NotAllowed),
        (|_, _, request| request.learned = Some("garbage".into()), Refusal::NotAllowed),
        (|_, _, it| it.batch = Batch::Requests(vec![vec![add(&["a"]), Command::Get]]), Refusal::NotAllowed),
        (|bench, _, _| bench.set_space(SpaceLevel::Low), Refusal::DiskFull),
        (|bench, _, _| bench.replica.shard.log.budget.acquire(usize::MAX / 2), Refusal::Busy),
    ];
    for (spoil, expected) in table {
        let mut config = config(1);
        config.limits.pending_max = 1;
        let mut bench = started(config, FakeDisk::default(), ring());
        let mut header = Header::default();
        let mut request = bench.batch("k", &[add(&["a"])]);
        spoil(&mut bench, &mut header, &mut request);
        let (_, answers) = bench.ask(header, ReplicaRequest::ApplyCommands(Box::new(request)));
        assert_eq!(refusal(&answers), Some(expected));
        assert!(bench.disk.is_idle() && bench.replica.memtable_bytes() == 0, "{expected:?}");
    }
}

#[test]
fn a_linearizable_keyspace_refuses_batches_and_cells() {
    let mut ring = ring();
    ring.keyspaces[0].quorum = QuorumKind::Strict;
    ring.linearizable.insert(KEYSPACE);
    let mut bench = started(config(1), FakeDisk::default(), ring);
    assert_eq!(refusal(&bench.submit(bench.batch("k", &[add(&["a"])]))), Some(Refusal::NotAllowed));
    let cells = updated_elsewhere(KeyState::default(), &[add(&["a"])]);
    assert_eq!(refusal(&bench.store("k", &cells).1), Some(Refusal::NotAllowed));
}

#[test]
fn an_executed_batch_is_never_refused_as_having_no_effect() {
    let mut config = config(1);
    config.limits.pending_bytes_max = 1000;
    let mut bench = started(config.clone(), FakeDisk::default(), ring());
    bench.store("other", &foreign(1, "v"));
    assert_eq!(bench.submit(bench.batch("k", &[add(&[&"x".repeat(400)])])), []);
    assert_eq!(bench.submit(bench.batch("k", &[add(&[&"y".repeat(5000)])])), [], "exceeds the budget");
    assert_eq!(refusal(&bench.sync()), None);

    for (failure, expected) in [
        (Event::Own(Feedback::ReadOnly), Refusal::DiskFailed),
        (Event::Own(group_corrupt()), Refusal::Crashed),
        (Event::Fact(Fact::DirectoryChecked(DirectoryTrust::Removed)), Refusal::Crashed),
    ] {
        let mut bench = empty();
        bench.store("other", &foreign(1, "v"));
        bench.flush();
        assert_eq!(bench.submit(bench.batch("k", &[add(&["a"])])), []);
        assert_eq!(refusal(&bench.step(failure)), Some(expected));
    }
}

#[test]
fn low_disk_space_admits_removals_at_the_executor_and_at_the_other_replicas() {
    let held = updated_elsewhere(KeyState::default(), &[add(&["a", "b"])]);
    for (command, expected) in [
        (remove(&["a"]), None),
        (expire_in(1000), None),
        (Command::Key(KeyCommand::Delete), None),
        (add(&["c"]), Some(Refusal::DiskFull)),
    ] {
        let [mut executor, mut replica] = [empty(), empty()].map(|mut bench| {
            bench.store("k", &held);
            bench.set_space(SpaceLevel::Low);
            bench
        });
        let commands = [command];
        assert_eq!(refusal(&executor.submit(executor.batch("k", &commands))), expected, "{commands:?}");
        let state = updated_elsewhere(held.clone(), &commands);
        assert_eq!(refusal(&replica.store("k", &state).1), expected, "{commands:?}");
    }
}

#[test]
fn batches_that_wait_for_a_block_run_in_order() {
    let mut bench = started(flushing_config(), FakeDisk::default(), ring());
    bench.update("k", &[add(&["a"])]);
    let mut bench = bench.after_power_cut();
    for command in [add(&["b"]), remove(&["a", "b"])] {
        assert_eq!(bench.submit(bench.batch("k", &[command])), []);
    }
    assert!(matches!(bench.disk.asked.make_contiguous(), [DiskRequest::Fetch { .. }]));
    let answers = [bench.serve_disk(), bench.sync()].concat();
    let replies = [&answers[..1], &answers[1..]].map(|answer| applied(answer).replies.concat());
    assert_eq!(replies, [[Reply::Integer(1)], [Reply::Integer(2)]]);
}

#[test]
fn set_that_a_command_has_overtaken_is_refused_unless_it_is_a_retry() {
    let mut bench = empty();
    let newest = bench.update("k", &[add(&["x"])]).newest();
    let early = write(1, "v", Supersedes::Ordered);
    let (_, answers) = bench.mint("k", early.clone());
    assert_eq!((refusal(&answers), bench.disk.unsynced.len()), (Some(Refusal::ClockBehind(newest)), 0));
    assert_eq!(refusal(&bench.mint("k", Write { retry: true, ..early }).1), None);

    let late = Write { issued: newest.tick(0), ..write(2, "late", Supersedes::Ordered) };
    assert_eq!(refusal(&bench.mint("k", late).1), None);
    assert_eq!(refusal(&bench.mint("k", write(3, "concurrent", Supersedes::Ordered)).1), None);
    bench.sync();
    assert_eq!(values(&bench.state_of("k").encode()), ["late"]);
}
