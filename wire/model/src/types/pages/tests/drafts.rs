//! I-356: the additions of a transaction, which may exceed those of a command.

use super::trims::add_members;
use super::*;
use crate::state::register::{Keeping, RequestExtension};
use crate::types::operation::*;

const TOO_MANY: Reply = Reply::Rejected(Rejection::TooManyElements);
const ID: TransactionId = TransactionId([1; 16]);
const REGISTER_BYTES_MAX: usize = 260 << 20;

fn stage(commands: impl Iterator<Item = Command>) -> Vec<Command> {
    let claim = Claim { id: ID, age: Age { began: Hlc(1), tiebreak: 0 }, primary: None, lease_ms: 0 };
    [TransactionCommand::Stage { claim, is_first: true }.into()].into_iter().chain(commands).collect()
}

/// Stages this many pushes of 4 MB, and returns the number of those before the first rejection.
fn fill_draft(store: &mut Store, pushes: usize) -> usize {
    let push = push(0..40, 100_000);
    let Verdict::Replied(replies) = store.propose(stage(std::iter::repeat_n(push, pushes))) else {
        panic!("the transaction must wait")
    };
    assert!(KeyState::from(store.register.clone()).encode().len() < REGISTER_BYTES_MAX);
    replies.iter().skip(1).take_while(|reply| **reply != TOO_MANY).count()
}

#[test]
fn transaction_adds_68_mb_and_further_writes_wait_for_their_flush() {
    for (old_items, pushes) in [(1, 17), (100, 17)] {
        let mut store = Store::new(PageSizes::default());
        store.run(push(0..old_items, 1_000));
        store.settle();
        assert_eq!(fill_draft(&mut store, pushes), pushes);
        store.run(TransactionCommand::Commit { id: ID, secondaries: Vec::new() });
        assert_eq!(store.propose(vec![push(0..1, 1)]), Verdict::Withheld);
        store.settle();
        let length = old_items + 40 * pushes;
        assert_eq!(store.run(Command::List(ListCommand::Length)), Reply::Integer(length as i64));
        let last = store.run(Command::List(ListCommand::Get(-1)));
        assert!(matches!(last, Reply::Bytes(item) if item.starts_with(b"39 ") && item.len() == 100_000));
    }
}

#[test]
fn draft_leaves_room_for_a_pending_flush() {
    let mut store = Store::new(PageSizes::default());
    store.run(push(0..160, 100_000));
    assert_eq!(fill_draft(&mut store, 60), 58);
}

/// I-431: a draft of over 20 MiB extends its lease in proportion to its size.
#[test]
fn large_draft_extends_its_lease() {
    for (pushes, reply) in [(1, Reply::Done), (6, Reply::Skipped)] {
        let mut store = Store::new(PageSizes::default());
        fill_draft(&mut store, pushes);
        store.proposer.clock = Hlc::from_ms(NOW_MS + 2000);
        assert_eq!(store.run(TransactionCommand::Expire { id: ID }), reply);
    }
}

/// I-430: the retry of a long step gets its verdict, and never loses a rejection. Only a caller that needs no
/// other reply sends one. Also checked by `long_step_takes_no_further_commands_that_return_data`.
#[test]
fn retry_of_a_long_step_gets_its_verdict_and_is_not_applied_again() {
    let mut store = Store::new(PageSizes::default());
    let by = i64::MAX / STEP_COMMANDS_MAX as i64;
    let increments =
        (1..STEP_COMMANDS_MAX).map(|_| Command::Map(MapCommand::Increment { field: "f".into(), by }));
    let rid = RequestId { writer: 2, seq: 0 };
    let issued = store.proposer.clock;
    let request = Request { rid, issued, retry: false, commands: stage(increments), extension: None };
    store.propose_request(request.clone());
    let Verdict::Replied(replies) = store.propose_request(Request { retry: true, ..request }) else {
        panic!()
    };
    assert_eq!((replies.len(), &replies[0], &replies[1]), (STEP_COMMANDS_MAX, &Reply::Done, &Reply::Skipped));
}

#[test]
fn long_copy_is_layered_and_keeps_its_elements() {
    let mut layered = DecodedImage::default();
    let mut plain = DecodedImage::default();
    let removal = Command::SortedSet(SortedSetCommand::RemoveRange(MemberRange::Ranks(10, 19)));
    for command in [add_members(0..9000, 10), add_members(8990..9010, 10), removal] {
        let (reply, ..) = layered.execute(&command, &Pages::default(), &ENVIRONMENT, EditLimits::Largest);
        assert_eq!(reply, plain.execute(&command, &Pages::default(), &ENVIRONMENT, EditLimits::Certain).0);
    }
    assert!(layered.entry.as_ref().unwrap().value.is_paged());
    assert!(layered.replicated_entry().as_deref() == plain.entry.as_ref());
}

#[test]
fn long_pushes_to_both_ends_of_an_unpaged_list_keep_their_order() {
    let mut store = Store::new(None);
    store.run(push(20..40, 1));
    store.run(push(40..60, 1));
    let items = (0..20).rev().map(|number: u32| number.to_string().into()).collect();
    store.run(Command::List(ListCommand::Push { end: End::Front, items, needs_key: false }));
    let expected = (0..60).map(|number: u32| number.to_string().into()).collect();
    assert_eq!(store.run(Command::List(ListCommand::Range(0, -1))), Reply::Items(expected));
}

#[test]
fn draft_keeps_the_usual_limit_until_every_member_waits_for_large_flushes() {
    assert_eq!(fill_draft(&mut Store::new(PageSizes { extensions: None, ..PageSizes::default() }), 6), 4);
}

#[test]
fn image_reads_more_than_a_replica_returns() {
    let mut store = Store::new(PageSizes::default());
    for first in [0, 130, 260] {
        store.run(add_members(first..first + 130, 50_000));
        store.settle();
    }
    let range = MemberRange::Ranks(0, -1);
    let all = Command::SortedSet(SortedSetCommand::Range { range, from: End::Front, skip: 0, limit: None });
    assert!(store.run(all.clone()) == TOO_MANY);
    let content = store.register.guess().decode().unwrap();
    let (reply, faults) = content.read(&all, &store.load_all(), &ENVIRONMENT);
    assert!(faults.is_empty() && matches!(reply, Reply::Scored(members) if members.len() == 390));
}

/// I-356: a draft exceeds 20 MiB only if the register's layers together stay within 240 MiB. While frozen
/// edits exceed 20 MiB, no write starts except a delete or restore of the key. Also checked by
/// `transaction_adds_68_mb_and_further_writes_wait_for_their_flush`, `draft_leaves_room_for_a_pending_flush`
/// and `script_writes_64_mib_to_one_collection`.
#[test]
fn key_with_a_lost_page_under_a_large_flush_can_be_deleted_or_restored() {
    let mut damaged = Store::new(PageSizes::default());
    damaged.proposer.value_bytes_max = 16 << 20;
    damaged.run(push(0..100, 1_000));
    damaged.settle();
    fill_draft(&mut damaged, 11);
    damaged.run(TransactionCommand::Commit { id: ID, secondaries: Vec::new() });
    damaged.pages.clear();
    let abandon = PageCommand::Abandon(damaged.backing().frozen.unwrap().flush);
    damaged.run(abandon.clone());
    let delete = Command::Key(KeyCommand::Delete);
    assert_eq!(damaged.propose(vec![delete.clone(), push(0..1, 1)]), Verdict::Withheld);

    let guard = Command::Key(KeyCommand::Require(damaged.register.entry().map(|entry| entry.revision)));
    let value = Value::Collection(Collection::list([Bytes::from(vec![0; 16_000_000])]));
    let restore = Command::Restore { value, expiry: Expiry::Never, above: Revision(1) };
    let issued = damaged.proposer.clock;
    let keeping = Some(Keeping { first: issued, until: issued });
    let kept = Some(Box::new(RequestExtension { keeping, ..RequestExtension::default() }));
    for (commands, extension, length) in
        [(vec![delete.clone()], None, 1), (vec![guard, delete], kept, 1), (vec![restore], None, 2)]
    {
        let mut store = damaged.clone();
        let rid = RequestId { writer: 2, seq: 0 };
        let verdict = store.propose_request(Request { rid, issued, retry: false, commands, extension });
        assert!(matches!(verdict, Verdict::Replied(_)), "{verdict:?}");
        assert!(KeyState::from(store.register.clone()).encode().len() < REGISTER_BYTES_MAX);
        store.run(abandon.clone());
        store.settle();
        assert_eq!(store.run(push(0..1, 1)), Reply::Integer(length));
    }
}
