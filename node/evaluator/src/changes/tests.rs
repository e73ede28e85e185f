//! Replays the writes of every short program at replicas with other clocks, in both modes.

use crate::tests::{ENVIRONMENT, command, key, step};
use crate::{LoadedKeys, Workspace, WorkspaceLimits};
use anser_model::state::ExecutingReplica;
use anser_model::types::operation::{
    Claimant, Command, Entry, Environment, GroupCommand, NewStreamId, Reply, StreamCommand, StreamId, execute,
};
use anser_model::{DotAuthor, Hlc, InstanceId, KeyState, NodeId};
use bytes::Bytes;

/// The evaluation is at 1000. The first clock is behind it, and each further one has passed more of the
/// expiry times below.
const REPLICA_TIMES_MS: [u64; 4] = [900, 1000, 1015, 1035];
const DEFAULT_TTL_MS: u64 = 30;
/// The time at which the key gets its first content.
const SETUP_MS: u64 = 800;

const STRING_COMMANDS: [&str; 12] = [
    "INCR a",
    "SET a 5",
    "SET a 6 KEEPTTL",
    "SET a 7 NX PX 10",
    "SET a 8 PXAT 950",
    "GETEX a PX 20",
    "GETEX a PXAT 950",
    "GETEX a PERSIST",
    "PEXPIREAT a 1010",
    "PEXPIRE a 50 GT",
    "PERSIST a",
    "DEL a",
];
const SET_COMMANDS: [&str; 9] = [
    "SADD a x y z",
    "SPOP a",
    "SPOP a 9",
    "PEXPIRE a 10",
    "PEXPIRE a 50 XX",
    "PEXPIREAT a 950",
    "PERSIST a",
    "COPY b a REPLACE",
    "RENAME b a",
];

/// One replica of the key `a`, in each mode.
#[derive(Clone, Default)]
struct Replicas {
    default_ttl_ms: Option<u64>,
    plain: Option<Entry>,
    merged: KeyState,
    /// See [`ExecutingReplica::counter`].
    counter: u64,
}

impl Replicas {
    fn run(&mut self, writes: &[Command], now_ms: u64) {
        let default_ttl_ms = self.default_ttl_ms;
        let environment = Environment { now_ms, default_ttl_ms, writer: 99, ..ENVIRONMENT };
        let mut replies: Vec<Reply> =
            writes.iter().map(|write| execute(write, &mut self.plain, &environment).0).collect();
        let executor = ExecutingReplica {
            writer: 99,
            author: DotAuthor { node: NodeId([1; 16]), life: InstanceId(1) },
            counter: self.counter,
            now_ms,
            clock: Hlc::from_ms(now_ms),
            floor: Hlc::default(),
            default_ttl_ms,
            value_bytes_max: ENVIRONMENT.value_bytes_max,
        };
        let updated = self.merged.update(&executor, [writes]);
        self.counter = updated.counter;
        replies.extend(updated.replies.concat());
        assert!(!replies.iter().any(|reply| matches!(reply, Reply::Rejected(_))), "{writes:?}: {replies:?}");
    }
}

/// The value and the expiry time that a client sees.
fn visible(entry: Option<&Entry>, now_ms: u64) -> Option<(Bytes, Option<u64>)> {
    entry.filter(|entry| !entry.is_expired(now_ms)).map(|entry| (entry.value.render(), entry.expires_at_ms))
}

/// The key `a` with this content, and a set `b` that expires at 1010.
fn snapshot(loaded: Option<Entry>) -> LoadedKeys {
    let mut source = None;
    for line in ["SADD b p q", "PEXPIREAT b 1010"] {
        execute(&command(line).1, &mut source, &ENVIRONMENT);
    }
    let mut snapshot = LoadedKeys::default();
    snapshot.add_copy(key("a"), loaded);
    snapshot.add_copy(key("b"), source);
    snapshot
}

/// Returns the evaluated content of `a`, and its writes.
fn evaluate(before: &Replicas, lines: &[&str]) -> (Option<Entry>, Vec<Command>) {
    let environment = Environment { default_ttl_ms: before.default_ttl_ms, ..ENVIRONMENT };
    let mut workspace =
        Workspace::new(&snapshot(before.plain.clone()), environment, WorkspaceLimits::default());
    for line in lines {
        workspace.run(&step(line)).unwrap();
    }
    let Ok(Reply::Value(evaluated)) = workspace.execute(&key("a"), Command::Get) else { panic!("{lines:?}") };
    let mut writes = workspace.finish().writes;
    writes.retain(|(written, _)| *written == key("a"));
    (evaluated, writes.into_iter().map(|(_, write)| write).collect())
}

fn check_program(before: &Replicas, lines: &[&str]) {
    let (evaluated, writes) = evaluate(before, lines);
    for now_ms in REPLICA_TIMES_MS {
        // The replica refuses the writes if the loaded value has expired there.
        if before.plain.as_ref().is_some_and(|loaded| loaded.is_expired(now_ms)) {
            continue;
        }
        let mut after = before.clone();
        after.run(&writes, now_ms);
        let expected = visible(evaluated.as_ref(), now_ms);
        for committed in [after.plain, after.merged.view(now_ms)] {
            let loaded = &before.plain;
            let found = visible(committed.as_ref(), now_ms);
            assert_eq!(found, expected, "{lines:?} on {loaded:?}, replayed at {now_ms} as {writes:?}");
        }
    }
}

/// Checks every program of up to three commands. The key is absent or is made by `creation`, and then never
/// expires, has expired only at the gateway, or expires soon.
fn check_programs(creation: &str, commands: &[&str]) {
    let setups: [&[&str]; 4] =
        [&[], &[creation, "PERSIST a"], &[creation, "PEXPIREAT a 990"], &[creation, "PEXPIREAT a 1025"]];
    for default_ttl_ms in [None, Some(DEFAULT_TTL_MS)] {
        for setup in setups {
            let mut before = Replicas { default_ttl_ms, ..Replicas::default() };
            before.run(&Vec::from_iter(setup.iter().map(|line| command(line).1)), SETUP_MS);
            for first in commands {
                check_program(&before, &[first]);
                for second in commands {
                    check_program(&before, &[first, second]);
                    commands.iter().for_each(|third| check_program(&before, &[first, second, third]));
                }
            }
        }
    }
}

#[test]
fn string_commits_as_evaluated_at_any_time() {
    check_programs("SET a 1", &STRING_COMMANDS);
}

#[test]
fn collection_commits_as_evaluated_at_any_time() {
    check_programs("SADD a u v w", &SET_COMMANDS);
}

#[test]
fn only_the_last_write_sets_an_expiry_time_and_a_single_one_stays_single() {
    let writes = |lines: &[&str]| evaluate(&Replicas::default(), lines).1;
    let commands = |lines: &[&str]| Vec::from_iter(lines.iter().map(|line| command(line).1));
    assert_eq!(writes(&["SET a 1 NX PX 10"]), commands(&["SET a 1 NX PXAT 1010"]));
    assert_eq!(writes(&["INCR a", "PEXPIRE a 10 NX"]), commands(&["INCR a", "PEXPIREAT a 1010"]));
    assert_eq!(writes(&["SET a 1 PX 10", "INCR a"])[1..], commands(&["INCR a", "PEXPIREAT a 1010"]));
}

/// I-263: a command's result depends only on the stream and the time, so a replica repeats an evaluated write
/// exactly. Also checked by `paged_collection_equals_an_unpaged_one`.
#[test]
fn stream_writes_repeat_their_ids_deliveries_and_claims() {
    let fields = vec![("f".into(), "v".into())];
    let add = Command::from(StreamCommand::Add {
        id: NewStreamId::Generated,
        fields,
        creates_key: true,
        trim: None,
    });
    let group = |command: GroupCommand| Command::from(command.on("g".into()));
    let create = group(GroupCommand::Create { after: None, entries_read: None, creates_key: true });
    let read = group(GroupCommand::ReadNew { consumer: "c".into(), count: 1, needs_ack: true });
    let mut loaded = None;
    for command in [&create, &add, &read] {
        execute(command, &mut loaded, &Environment { now_ms: SETUP_MS, ..ENVIRONMENT });
    }
    // The delivery has been idle for 200 ms, but for less or more at the replicas. With a limit of one write,
    // they get the whole stream.
    for (idle_ms_min, key_writes_max) in [(150, 9), (210, 9), (150, 1)] {
        let claimant = Claimant { consumer: "heir".into(), idle_ms_min, ids_only: false };
        let claim = group(GroupCommand::AutoClaim { claimant, first: StreamId::MIN, count: 9 });
        let limits = WorkspaceLimits { key_writes_max, ..WorkspaceLimits::default() };
        let mut workspace = Workspace::new(&snapshot(loaded.clone()), ENVIRONMENT, limits);
        for command in [&add, &add, &read, &claim] {
            assert!(matches!(workspace.execute(&key("a"), command.clone()), Ok(Reply::Stream(_))));
        }
        let Ok(Reply::Value(evaluated)) = workspace.execute(&key("a"), Command::Get) else {
            panic!("no value")
        };
        let writes = workspace.finish().writes;
        for now_ms in REPLICA_TIMES_MS {
            let mut committed = loaded.clone();
            for (_, write) in &writes {
                execute(write, &mut committed, &Environment { now_ms, ..ENVIRONMENT });
            }
            assert_eq!(visible(committed.as_ref(), now_ms), visible(evaluated.as_ref(), now_ms));
        }
    }
}

#[test]
fn large_sorted_set_is_written_again_in_few_commands() {
    use anser_model::types::operation::{Comparison, KeyCommand, Presence, Score, SortedSetCommand};
    let environment = Environment { value_bytes_max: 1 << 20, default_ttl_ms: Some(5), ..ENVIRONMENT };
    let snapshot = LoadedKeys { is_open: true, ..LoadedKeys::default() };
    let mut workspace = Workspace::new(&snapshot, environment, WorkspaceLimits::default());
    let mut expected = None;
    let addition = |number: u32| SortedSetCommand::Increment {
        member: format!("{number:0500}").into(),
        by: Score::new(number.into()).unwrap(),
        presence: Presence::Any,
        comparison: Comparison::Any,
    };
    let additions = (0..9000).map(addition).map(Command::SortedSet);
    for write in additions.chain([Command::Key(KeyCommand::Persist)]) {
        execute(&write, &mut expected, &environment);
        workspace.execute(&key("k"), write).unwrap();
    }
    let writes = workspace.finish().writes;
    assert!(writes.len() < 10 && writes.iter().all(|(_, write)| write.payload_bytes() <= 1 << 20));
    let mut replicated = None;
    writes.iter().for_each(|(_, write)| _ = execute(write, &mut replicated, &environment));
    assert!(replicated == expected);
}
