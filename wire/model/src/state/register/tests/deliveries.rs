//! Tests of retried deliveries from a stream.

use super::*;
use crate::types::operation::{GroupCommand, NewStreamId, StreamCommand, StreamId};

const ENTRIES: u64 = 20;
const ENTRY_BYTES: usize = 10 << 10;

fn on_group(command: GroupCommand) -> Command {
    StreamCommand::Group { group: "g".into(), command }.into()
}

fn read_two() -> Command {
    on_group(GroupCommand::ReadNew { consumer: "c".into(), count: 2, needs_ack: true })
}

/// A request that replaces the key with a stream, whose entries have fixed IDs and consist of `byte`.
fn fill(seq: u64, byte: u8) -> Request {
    let mut request = request(seq, Command::Delete { condition: Condition::None });
    let create = GroupCommand::Create { after: Some(StreamId::MIN), entries_read: None, creates_key: true };
    request.commands.push(on_group(create));
    for ms in 1..=ENTRIES {
        let fields = vec![("f".into(), vec![byte; ENTRY_BYTES].into())];
        let add = StreamCommand::Add { id: NewStreamId::InMs(ms), fields, creates_key: true, trim: None };
        request.commands.push(add.into());
    }
    request
}

#[test]
fn retried_deliveries_get_their_entries_beyond_the_size_of_the_records() {
    let proposer = proposer(1, NOW_MS);
    let mut register = Register::default();
    run(&mut register, &proposer, fill(1, b'a'));
    let deliver = |seq| (seq, run(&mut register, &proposer, request(seq, read_two())));
    let deliveries: Vec<_> = (2..2 + ENTRIES / 2).map(deliver).collect();
    for (seq, verdict) in deliveries {
        assert!(
            matches!(&verdict, Verdict::Replied(replies) if replies[0].payload_bytes() > 2 * ENTRY_BYTES)
        );
        assert!(run(&mut register, &proposer, retry(seq, read_two())) == verdict, "request {seq}");
    }
}

#[test]
fn retried_delivery_never_gets_other_entries_with_the_same_ids() {
    let proposer = proposer(1, NOW_MS);
    let mut register = Register::default();
    for request in [fill(1, b'a'), request(2, read_two()), fill(3, b'b')] {
        run(&mut register, &proposer, request);
    }
    assert!(matches!(run(&mut register, &proposer, retry(2, read_two())), Verdict::TooOld { .. }));
}
