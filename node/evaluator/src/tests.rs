//! Tests of single evaluations.

use crate::{Halt, KeyStep, LoadedKeys, Refusal, Workspace, WorkspaceChanges, WorkspaceLimits};
use anser_model::Key;
use anser_model::types::operation::{
    Command, Entry, Environment, Expiry, KeyCommand, Rejection, Revision, SetCommand, Value,
};
use anser_resp::Frame;
use bytes::Bytes;

pub(crate) const ENVIRONMENT: Environment = Environment {
    next_revision: Revision(1),
    now_ms: 1000,
    default_ttl_ms: None,
    writer: 1,
    value_bytes_max: 1000,
    can_page: true,
};

pub(crate) fn key(name: &str) -> Key {
    Key::new(name.to_owned()).unwrap()
}

pub(crate) fn step(line: &str) -> KeyStep {
    let arguments: Vec<Bytes> = line.split(' ').map(|word| word.to_owned().into()).collect();
    anser_resp::parse(&arguments, ENVIRONMENT.now_ms).unwrap().try_into().unwrap()
}

/// The key and the command of a request on one key.
pub(crate) fn command(line: &str) -> (Key, Command) {
    let KeyStep::Key { key, command, .. } = step(line) else { panic!("{line}") };
    (key, command)
}

fn string(text: &'static str, expires_at_ms: Option<u64>) -> Option<Entry> {
    Some(Entry { value: Value::Bytes(text.into()), revision: Revision(1), expires_at_ms })
}

/// The string `text`, and the absent keys `a` and `b`.
fn snapshot() -> LoadedKeys {
    let mut snapshot = LoadedKeys::default();
    snapshot.add_copy(key("text"), string("0123456789", None));
    snapshot.add_copy(key("a"), None);
    snapshot.add_copy(key("b"), None);
    snapshot
}

fn evaluate_within(
    limits: WorkspaceLimits,
    snapshot: &LoadedKeys,
    lines: &[&str],
) -> Result<(Vec<Frame>, WorkspaceChanges), Halt> {
    let mut workspace = Workspace::new(snapshot, ENVIRONMENT, limits);
    let frames = lines.iter().map(|line| workspace.run(&step(line))).collect::<Result<_, _>>()?;
    Ok((frames, workspace.finish()))
}

fn evaluate(snapshot: &LoadedKeys, lines: &[&str]) -> Result<(Vec<Frame>, WorkspaceChanges), Halt> {
    evaluate_within(WorkspaceLimits::default(), snapshot, lines)
}

fn writes(lines: &[&str]) -> Vec<(Key, Command)> {
    evaluate(&snapshot(), lines).unwrap().1.writes
}

#[test]
fn steps_see_earlier_writes_and_only_changes_are_recorded() {
    let lines = ["INCR a", "GET a", "LPOP a", "SREM b x", "INCR a"];
    let (frames, changes) = evaluate(&snapshot(), &lines).unwrap();
    let wrong_type = Rejection::WrongType.into();
    assert_eq!(
        frames,
        [Frame::Integer(1), Frame::bulk("1"), wrong_type, Frame::Integer(0), Frame::Integer(2)]
    );
    assert_eq!(changes, WorkspaceChanges { writes: vec![command("INCR a"); 2], has_written: true });
    assert!(!evaluate(&snapshot(), &["GET text", "SREM b x"]).unwrap().1.has_written);
}

#[test]
fn limit_of_a_copy_refuses_the_evaluation() {
    let too_long = Refusal::Rejected(Rejection::ValueTooLarge { limit: 1000 });
    assert_eq!(evaluate(&snapshot(), &["INCR a", "SETRANGE text 1000 x"]), Err(too_long.into()));
}

#[test]
fn limit_of_a_set_operation_refuses_the_evaluation() {
    let fill = format!("SADD a{}", String::from_iter((0..10_000).map(|member| format!(" {member}"))));
    for operation in ["SUNION", "SUNIONSTORE b"] {
        let line = format!("{operation}{}", " a".repeat(30));
        let halt = evaluate(&snapshot(), &[&fill, &line]).unwrap_err();
        assert!(matches!(halt, Halt::Refused(Refusal::Request(_))), "{line}: {halt:?}");
    }
}

#[test]
fn replies_and_writes_are_bounded() {
    let limits = WorkspaceLimits {
        reply_bytes_max: 25,
        written_bytes_max: 2 * size_of::<Command>(),
        ..WorkspaceLimits::default()
    };
    let halt = |lines: &[&str]| evaluate_within(limits, &snapshot(), lines).err();
    assert_eq!(halt(&["MGET text text", "INCR a", "INCR b"]), None);
    assert_eq!(halt(&["MGET text text text"]), Some(Refusal::Replies.into()));
    assert_eq!(halt(&["INCR a", "INCR b", "INCR a"]), Some(Refusal::Writes.into()));
    let mut workspace = Workspace::new(&snapshot(), ENVIRONMENT, limits);
    assert_eq!(workspace.count_reply(25), Ok(()));
    assert_eq!(workspace.count_reply(1), Err(Refusal::Replies.into()));
}

#[test]
fn key_outside_the_snapshot_halts_the_evaluation() {
    assert_eq!(evaluate(&snapshot(), &["INCR a", "MGET a other"]), Err(Halt::Missing));
}

#[test]
fn many_writes_become_one() {
    let overwrite = |text: &'static str| {
        let write = KeyCommand::Write { value: Value::Bytes(text.into()), expiry: Expiry::Never };
        vec![(key("a"), Command::Key(write))]
    };
    assert_eq!(writes(&["INCR a"; 255]).len(), 255);
    assert_eq!(writes(&["INCR a"; 256]), overwrite("256"));
    let long = format!("SET a {}", "x".repeat(1000));
    assert_eq!(writes(&[&long, "SET a short"]), overwrite("short"));
}

#[test]
fn random_choice_is_resolved_and_repeated() {
    let lines = ["SADD a 1 2 3 4 5 6 7 8 9", "SPOP a"];
    let (frames, changes) = evaluate(&snapshot(), &lines).unwrap();
    let Frame::Bulk(member) = &frames[1] else { panic!("{frames:?}") };
    assert_eq!(changes.writes[1].1, Command::Set(SetCommand::Remove(vec![member.clone()])));
    assert_eq!(evaluate(&snapshot(), &lines).unwrap().0, frames);
}

#[test]
fn delete_of_an_absent_key_is_recorded_once() {
    assert_eq!(writes(&["DEL a"; 3]), [(key("a"), Command::Key(KeyCommand::Delete))]);
}

#[test]
fn expired_value_is_absent_and_is_deleted_before_its_writes() {
    let mut snapshot = snapshot();
    snapshot.add_copy(key("a"), string("7", Some(ENVIRONMENT.now_ms)));
    let delete = (key("a"), Command::Key(KeyCommand::Delete));
    let changes = WorkspaceChanges { writes: vec![delete.clone()], has_written: false };
    assert_eq!(evaluate(&snapshot, &["GET a"]), Ok((vec![Frame::Null], changes)));
    assert_eq!(evaluate(&snapshot, &["INCR a"]).unwrap().1.writes, [delete, command("INCR a")]);
}

/// I-432: a gateway refuses a call, before any write, if one of its drafts exceeds the size that the node's
/// memory target allows. Also checked by `small_node_refuses_a_large_draft_without_effect`.
#[test]
fn draft_beyond_the_memory_is_refused() {
    let limits = WorkspaceLimits { draft_bytes_max: 1000, ..WorkspaceLimits::default() };
    let open = LoadedKeys { is_open: true, ..LoadedKeys::default() };
    let halt = |lines: &[&str]| evaluate_within(limits, &open, lines).err();
    let refused = Some(Refusal::Memory { mib: 0 }.into());
    let element = "x".repeat(600);
    let push = format!("RPUSH list {element}");
    assert_eq!(halt(&[&push, &format!("RPUSH other {element}")]), None);
    assert_eq!(halt(&[&push, "LPOP list", &push]), None);
    assert_eq!(halt(&[&push, &push]), refused);
    assert_eq!(halt(&[&format!("ZADD ranks 1 {element}")]), refused);
}

#[test]
fn fork_counts_only_once_it_is_joined() {
    let limits =
        WorkspaceLimits { written_bytes_max: 2 * size_of::<Command>(), ..WorkspaceLimits::default() };
    let mut workspace = Workspace::new(&snapshot(), ENVIRONMENT, limits);
    let increment = step("INCR a");
    workspace.run(&increment).unwrap();
    let mut dropped = workspace.fork();
    let mut joined = workspace.fork();
    assert_ne!(dropped.seed(), joined.seed());
    assert_eq!(dropped.call(&increment), Ok(Frame::Integer(2)));
    assert_eq!(joined.call(&increment), Ok(Frame::Integer(2)));
    workspace.join(joined);
    assert_eq!(workspace.run(&step("GET a")), Ok(Frame::bulk("2")));
    assert_eq!(workspace.clone().run(&increment), Err(Refusal::Writes.into()));
    assert_eq!(workspace.finish().writes, vec![command("INCR a"); 2]);
}

#[test]
fn listing_can_be_interrupted_between_keys() {
    let mut listing = crate::PatternMatches::default();
    for name in [b"a", b"b", b"c"] {
        listing.add_key(name, anser_model::types::operation::Kind::String);
    }
    let snapshot = LoadedKeys { is_open: true, ..LoadedKeys::default() };
    let mut workspace = Workspace::new(&snapshot, ENVIRONMENT, WorkspaceLimits::default());
    workspace.set_listing(listing.into());
    let pattern = anser_resp::Pattern::new(b"*c").unwrap();
    assert_eq!(workspace.list(&pattern, &|| true).unwrap().len(), 1);
    let is_first = std::cell::Cell::new(true);
    assert_eq!(workspace.list(&pattern, &|| is_first.take()), Err(Halt::Missing));
}
