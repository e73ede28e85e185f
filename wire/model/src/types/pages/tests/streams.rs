//! The commands of streams, and their cost in pages.

mod copies;

use super::*;
use crate::types::operation::*;

const ALL: u64 = u64::MAX;
const SAMPLE: &str = concat!(
    r#"{"type":"stream","items":[{"group":"g","last_delivered_id":"1-0","entries_read":1},"#,
    r#"{"group":"g","consumer":"c","seen_ms":5,"active_ms":4},"#,
    r#"{"group":"g","consumer":"c","pending_id":"1-0","delivered_ms":4,"deliveries":"9007199254740993"},"#,
    r#"{"id":"1-0","fields":[["f","v"],["f",{"base64":"/w=="}]]},"#,
    r#"{"last_id":"3-0","max_deleted_id":"2-1","entries_added":2}]}"#
);

/// A stream with each type of element.
pub(super) fn sample() -> Collection {
    Collection::from_json(SAMPLE).unwrap()
}

pub(super) fn write(stream: Collection) -> Command {
    Command::Key(KeyCommand::Write { value: Value::Collection(stream), expiry: Expiry::Never })
}

pub(super) fn id(ms: u64) -> StreamId {
    StreamId { ms, seq: 0 }
}

pub(super) fn fields(bytes: usize) -> Vec<(Bytes, Bytes)> {
    vec![("f".into(), vec![b'v'; bytes].into())]
}

pub(super) fn add(id: NewStreamId, trim: Option<StreamTrim>) -> StreamCommand {
    StreamCommand::Add { id, fields: fields(1), creates_key: true, trim }
}

pub(super) fn keep(length: u64, approximate_limit: Option<u64>) -> StreamTrim {
    StreamTrim { keep: TrimThreshold::MaxLength(length), approximate_limit }
}

fn group(command: GroupCommand) -> StreamCommand {
    command.on("g".into())
}

fn read(consumer: &'static str, count: u64) -> StreamCommand {
    group(GroupCommand::ReadNew { consumer: consumer.into(), count, needs_ack: true })
}

fn history(consumer: &'static str) -> StreamCommand {
    group(GroupCommand::ReadPending { consumer: consumer.into(), after: StreamId::MIN, count: ALL })
}

fn claimant(idle_ms_min: u64) -> Claimant {
    Claimant { consumer: "heir".into(), idle_ms_min, ids_only: false }
}

fn claim_idle(idle_ms_min: u64, count: u64) -> StreamCommand {
    group(GroupCommand::AutoClaim { claimant: claimant(idle_ms_min), first: StreamId::MIN, count })
}

fn at(at_ms: u64, command: StreamCommand) -> Command {
    Command::Stream { command: Box::new(command), at_ms: Some(at_ms) }
}

/// A stream with the IDs from 1 to `length`, which are all new to the group `g`.
pub(super) fn filled(sizes: PageSizes, length: u64, bytes: usize) -> Store {
    let mut store = Store::new(sizes);
    let entries =
        (1..=length).map(|ms| StreamRecord::Entry(StreamEntry { id: id(ms), fields: fields(bytes) }));
    let create = GroupCommand::Create { after: None, entries_read: None, creates_key: true };
    assert_eq!(store.run(group(create)), Reply::Done);
    assert_eq!(store.run(StreamCommand::Extend(Collection::stream(entries))), Reply::Done);
    store.settle();
    store
}

impl Store {
    fn ask(&mut self, command: impl Into<Command>) -> StreamReply {
        match self.run(command) {
            Reply::Stream(reply) => *reply,
            other => panic!("{other:?}"),
        }
    }

    pub(super) fn entry_ids(&mut self, command: impl Into<Command>) -> Vec<u64> {
        match self.ask(command) {
            StreamReply::Entries(entries) | StreamReply::Claimed { entries, .. } => {
                entries.iter().map(|entry| entry.id.ms).collect()
            }
            other => panic!("{other:?}"),
        }
    }

    fn group_info(&mut self) -> GroupInfo {
        match self.ask(StreamCommand::Info { full: Some(ALL) }) {
            StreamReply::Info(mut info) => info.groups.remove(0),
            other => panic!("{other:?}"),
        }
    }
}

/// I-260: a new entry's ID exceeds the stream's last ID, whatever the clock shows. Only `XSETID` lowers that
/// ID.
#[test]
fn stream_ids_increase_whatever_the_clock_shows() {
    use NewStreamId::{Exact, Generated, InMs};
    let mut store = Store::new(TINY);
    for (now_ms, wanted, expected) in [
        (9, InMs(0), Ok("0-1")),
        (9, Generated, Ok("9-0")),
        (3, Generated, Ok("9-1")),
        (3, InMs(8), Err(StreamRejection::IdTooSmall)),
        (3, Exact(StreamId { ms: 9, seq: 1 }), Err(StreamRejection::IdTooSmall)),
        (3, Exact(StreamId { ms: 9, seq: u64::MAX }), Ok("9-18446744073709551615")),
        (3, InMs(9), Err(StreamRejection::IdTooSmall)),
        (3, Generated, Ok("10-0")),
        (3, Exact(StreamId::MAX), Ok("18446744073709551615-18446744073709551615")),
        (3, Generated, Err(StreamRejection::IdsExhausted)),
    ] {
        let expected = match expected {
            Ok(text) => StreamReply::Id(text.parse().unwrap()).into(),
            Err(why) => Reply::Rejected(why.into()),
        };
        // Each entry is trimmed at once, so only the header remembers its ID.
        assert_eq!(store.run(at(now_ms, add(wanted, Some(keep(0, None))))), expected);
        assert_eq!(store.run(StreamCommand::Length), Reply::Integer(0));
    }
}

#[test]
fn ranges_include_both_ends() {
    let mut store = filled(TINY, 9, 1);
    let range =
        |first, last, from, count| StreamCommand::Range { first: id(first), last: id(last), from, count };
    assert_eq!(store.entry_ids(range(3, 5, End::Front, ALL)), [3, 4, 5]);
    assert_eq!(store.entry_ids(range(0, 99, End::Back, 2)), [9, 8]);
    assert!(store.entry_ids(range(7, 3, End::Back, ALL)).is_empty());
    assert_eq!(store.run(StreamCommand::Delete(vec![id(9), id(9), id(10)])), Reply::Integer(1));
    assert_eq!(store.entry_ids(StreamCommand::Read { after: id(6), count: ALL }), [7, 8]);
    assert_eq!(store.ask(StreamCommand::LastId), StreamReply::Id(id(9)));
    assert_eq!(store.ask(StreamCommand::LastEntryId), StreamReply::Id(id(8)));
}

#[test]
fn approximate_trims_take_bounded_steps() {
    let mut store = filled(PageSizes::default(), 10_350, 1);
    let older = StreamTrim { keep: TrimThreshold::MinId(id(10_305)), approximate_limit: None };
    for (trim, removed) in [
        (keep(9, Some(100)), 100),
        (keep(9, Some(ALL)), 10_000),
        (keep(9, Some(ALL)), 200),
        (keep(9, Some(ALL)), 0),
        (older, 4),
        (keep(0, Some(ALL)), 46),
    ] {
        assert_eq!(store.run(StreamCommand::Trim(trim)), Reply::Integer(removed));
    }
}

/// I-261: a read of new entries moves its group past exactly the entries of its reply, in the step that makes
/// them pending. Also checked by `streams_match_the_model`.
#[test]
fn cut_deliveries_skip_and_repeat_no_entry() {
    let mut store = filled(PageSizes::default(), 5, 10_000);
    assert_eq!(store.entry_ids(read("a", ALL)), [1, 2, 3]);
    assert_eq!(store.run(group(GroupCommand::Undelivered)), Reply::Integer(2));
    assert_eq!(store.entry_ids(read("b", ALL)), [4, 5]);
    assert_eq!(store.entry_ids(history("b")), [4, 5]);
    let revision = store.register.entry().unwrap().revision;
    assert!(store.entry_ids(at(NOW_MS + 9, read("a", ALL))).is_empty());
    assert_eq!(store.register.entry().unwrap().revision, revision);
    assert!(matches!(store.ask(claim_idle(0, 9)), StreamReply::Claimed { next, .. } if next == id(4)));
}

#[test]
fn pending_entries_outlive_their_entries_until_a_claim() {
    let mut store = filled(TINY, 4, 1);
    store.run(at(100, read("a", 1)));
    store.run(StreamCommand::Trim(keep(3, None)));
    assert_eq!(
        store.ask(history("a")),
        StreamReply::Entries(vec![StreamEntry { id: id(1), fields: Vec::new() }])
    );
    store.run(at(100, read("a", 2)));
    // This clock is behind the deliveries, which are therefore not idle.
    let dropped = StreamReply::Claimed { next: StreamId::MIN, entries: Vec::new(), deleted: vec![id(1)] };
    assert_eq!(store.ask(at(90, claim_idle(10, 9))), dropped);
    assert_eq!(store.entry_ids(at(110, claim_idle(10, 1))), [2]);
    let options = ClaimOptions { forces: true, ..ClaimOptions::default() };
    let forced = GroupCommand::Claim { claimant: claimant(0), ids: vec![id(4), id(4), id(5)], options };
    assert_eq!(store.entry_ids(at(110, group(forced))), [4, 4]);
    assert_eq!(store.run(group(GroupCommand::DeleteConsumer("a".into()))), Reply::Integer(1));
    let claimed =
        |ms, deliveries| PendingEntry { id: id(ms), consumer: "heir".into(), delivered_ms: 110, deliveries };
    assert_eq!(store.group_info().pending, [claimed(2, 2), claimed(4, 3)]);
    assert_eq!(store.run(group(GroupCommand::Acknowledge(vec![id(2), id(2), id(3)]))), Reply::Integer(1));
}

#[test]
fn lag_is_unknown_while_a_deleted_entry_is_ahead() {
    let mut store = filled(TINY, 5, 1);
    for (command, entries_read, lag) in [
        (StreamCommand::Length, None, Some(5)),
        (read("a", 2), Some(2), Some(3)),
        (StreamCommand::Delete(vec![id(4)]), Some(2), None),
        (read("a", 1), None, None),
        (StreamCommand::Trim(keep(1, None)), None, Some(1)),
        (read("a", 1), Some(5), Some(0)),
    ] {
        store.run(command);
        let info = store.group_info();
        assert_eq!((info.position.entries_read, info.lag), (entries_read, lag));
    }
}

#[test]
fn consumers_can_drain_a_full_disk() {
    let acknowledge = group(GroupCommand::Acknowledge(vec![id(1)]));
    let draining =
        [read("a", 1), history("a"), claim_idle(0, 1), acknowledge, StreamCommand::Trim(keep(0, None))];
    assert!(draining.map(Command::from).iter().all(|command| !command.stores_data() && !command.is_read()));
    assert!(Command::from(add(NewStreamId::Generated, None)).stores_data());
}

#[test]
fn only_new_entries_raise_the_last_unflushed_id() {
    for sizes in [TINY, PageSizes { edits_bytes: 1000, ..TINY }, PageSizes::default()] {
        let mut store = filled(sizes, 9, 1);
        let before = store.register.last_unflushed_id().unwrap();
        for command in [read("a", 2), StreamCommand::Delete(vec![id(9)]), claim_idle(0, 1)] {
            store.run(command);
            assert!(store.register.last_unflushed_id().unwrap() <= before);
        }
        store.settle();
        store.run(add(NewStreamId::Exact(id(10)), None));
        assert_eq!(store.register.last_unflushed_id(), Some(id(10)));
    }
}

#[test]
fn commands_on_a_long_stream_load_few_paths() {
    let mut store = filled(PageSizes { page_bytes: 1000, ..TINY }, 20_000, 10);
    (0..4).for_each(|_| drop(store.run(read("a", 500))));
    for command in [
        add(NewStreamId::Generated, Some(keep(20_000, None))),
        read("b", 1),
        history("b"),
        group(GroupCommand::Acknowledge(vec![id(900)])),
        group(GroupCommand::Undelivered),
        claim_idle(0, 2),
        StreamCommand::Read { after: id(19_999), count: ALL },
    ] {
        store.settle();
        let path = usize::from(store.backing().tree.unwrap().height) + 1;
        assert!(!matches!(store.run(command.clone()), Reply::Rejected(_)));
        assert!(store.loaded <= 8 * path, "{command:?} loaded {} pages", store.loaded);
    }
}

#[test]
fn searches_among_large_entries_load_few_of_them() {
    let mut store = filled(PageSizes::default(), 30, 400_000);
    (1..=30).for_each(|ms| assert_eq!(store.entry_ids(read("a", ALL)), [ms]));
    for (command, entries) in [(history("a"), 10_usize), (claim_idle(0, 100), 1)] {
        assert_eq!(store.entry_ids(command), Vec::from_iter(1..=entries as u64));
        assert!(store.loaded < entries + 11, "{} pages", store.loaded);
    }
}

#[test]
fn one_read_recovers_the_pending_entries_of_many_deliveries() {
    for (length, bytes, recovered) in [(200, 1000, 200), (4100, 1, 4096)] {
        let mut store = filled(PageSizes::default(), length, bytes);
        while !store.entry_ids(read("a", ALL)).is_empty() {
            store.settle();
        }
        assert_eq!(store.entry_ids(history("a")), Vec::from_iter(1..=recovered));
    }
}

#[test]
fn empty_polls_keep_only_owners_of_pending_entries_fresh() {
    let mut store = filled(TINY, 1, 1);
    for (now_ms, seen_ms) in [(100, 100), (5100, 100), (5101, 5101), (9000, 5101), (50, 5101)] {
        store.run(at(now_ms, read("a", 1)));
        store.run(at(now_ms, read("b", 1)));
        let consumers = store.group_info().consumers;
        assert_eq!(consumers[0].times, ConsumerTimes { seen_ms, active_ms: Some(100) });
        assert_eq!(consumers[1].times, ConsumerTimes { seen_ms: 100, active_ms: None });
    }
}

#[test]
fn approximate_trims_catch_up_with_entries_too_large_for_an_exact_trim() {
    let mut store = Store::new(PageSizes { extensions: None, ..PageSizes::default() });
    let large = |trim| StreamCommand::Add {
        id: NewStreamId::Generated,
        fields: fields(9 << 20),
        creates_key: true,
        trim,
    };
    for _ in 0..3 {
        store.ask(large(None));
        store.settle();
    }
    assert_eq!(store.run(StreamCommand::Trim(keep(1, None))), Reply::Rejected(Rejection::TooManyElements));
    for length in [2, 1] {
        store.ask(large(Some(keep(1, Some(ALL)))));
        store.settle();
        assert_eq!(store.run(StreamCommand::Length), Reply::Integer(length));
    }
}
