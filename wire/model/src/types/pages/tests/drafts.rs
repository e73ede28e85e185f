//! I-356: the additions of a transaction, which may exceed those of a command.

use super::trims::add_members;
use super::*;
use crate::state::register::{Keeping, RequestExtension};
use crate::types::operation::*;

const TOO_MANY: Reply = Reply::Rejected(Rejection::TooManyElements);
const ID: TransactionId = TransactionId([1; 16]);
const FRAME_BYTES_MAX: usize = 64 << 20;

/// Stages pushes of 4 MB until one is rejected, and returns the number of the others.
fn fill_draft(store: &mut Store) -> usize {
    let claim = Claim { id: ID, age: Age { began: Hlc(1), tiebreak: 0 }, primary: None, lease_ms: 0 };
    let stage = TransactionCommand::Stage { claim, is_first: true };
    let pushes = (0..12).map(|_| push(0..40, 100_000));
    let Verdict::Replied(replies) = store.propose([stage.into()].into_iter().chain(pushes).collect()) else {
        panic!("the transaction must wait")
    };
    assert!(KeyState::from(store.register.clone()).encode().len() < FRAME_BYTES_MAX);
    replies.iter().skip(1).take_while(|reply| **reply != TOO_MANY).count()
}

#[test]
fn transaction_adds_40_mb_and_further_writes_wait_for_their_flush() {
    for (old_items, pushes) in [(1, 10), (100, 11)] {
        let mut store = Store::new(PageSizes::default());
        store.run(push(0..old_items, 1_000));
        store.settle();
        assert_eq!(fill_draft(&mut store), pushes);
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
    assert_eq!(fill_draft(&mut store), 7);
}

#[test]
fn draft_keeps_the_usual_limit_until_every_member_waits_for_large_flushes() {
    assert_eq!(fill_draft(&mut Store::new(PageSizes { extensions: None, ..PageSizes::default() })), 4);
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

#[test]
fn key_with_a_lost_page_under_a_large_flush_can_be_deleted_or_restored() {
    let mut damaged = Store::new(PageSizes::default());
    damaged.proposer.value_bytes_max = 16 << 20;
    damaged.run(push(0..100, 1_000));
    damaged.settle();
    fill_draft(&mut damaged);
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
        assert!(KeyState::from(store.register.clone()).encode().len() < FRAME_BYTES_MAX);
        store.run(abandon.clone());
        store.settle();
        assert_eq!(store.run(push(0..1, 1)), Reply::Integer(length));
    }
}
