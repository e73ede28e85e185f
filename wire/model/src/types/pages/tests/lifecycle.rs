//! The rules by which pages and trees are created and removed.

use super::*;
use crate::state::register::{RECENT_MS, RETIRED_MAX};
use crate::types::operation::{Comparison, Expiry, KeyCommand, Presence};

const DELETE: Command = Command::Key(KeyCommand::Delete);

fn write(pending_at: u64) -> PageCommand {
    PageCommand::Write { content: "page".into(), pending_at: Hlc(pending_at) }
}

fn list(sizes: PageSizes) -> Store {
    let mut store = Store::new(sizes);
    store.run(push(0..40, 1));
    store.settle();
    store
}

fn dead_from_ms(store: &Store) -> Option<u64> {
    KeyState::encoded_dead_from_ms(&KeyState::from(store.register.clone()).encode())
}

#[test]
fn page_write_never_follows_its_delete() {
    let mut page = Store::new(TINY);
    page.proposer.default_ttl_ms = Some(1);
    assert_eq!(page.run(Command::Get), Reply::Value(None));
    assert_eq!([page.run(write(9)), page.run(write(9))], [Reply::Done, Reply::Done]);
    assert_eq!(page.register.entry().unwrap().expires_at_ms, None);
    for mut page in [page, Store::new(TINY)] {
        page.run(PageCommand::Delete);
        assert_eq!((page.run(write(9)), page.register.entry()), (Reply::Aborted, None));
    }
    let mut collected = Store::new(TINY);
    collected.proposer.floor = Hlc(9);
    assert_eq!([collected.run(write(9)), collected.run(write(10))], [Reply::Aborted, Reply::Done]);
}

#[test]
fn paging_starts_with_the_capability_at_the_next_write() {
    let mut store = Store::new(None);
    store.run(push(0..1000, 1024));
    assert!(matches!(store.run(push(0..10, 1024)), Reply::Rejected(_)));
    store.sizes = Some(PageSizes::default());
    store.run(Command::Get);
    assert!(!store.is_paged());
    assert_eq!(store.run(push(0..10, 1024)), Reply::Integer(1010));
    let revision = store.register.entry().unwrap().revision;
    store.settle();
    assert!(store.is_paged() && store.register.entry().unwrap().revision == revision);
}

#[test]
fn recreated_value_stays_unpaged_until_the_old_flush_ends() {
    let mut store = list(TINY);
    store.run(push(40..50, 1));
    store.run(DELETE);
    assert_eq!(store.loaded, 0);
    store.run(push(100..120, 1));
    assert!(!store.is_paged());
    store.settle();
    assert!(store.is_paged());
    assert_eq!(store.run(pop(1)), Reply::Items(vec!["100".into()]));
}

#[test]
fn register_with_pending_work_is_dead_but_not_collectable() {
    let mut store = list(TINY);
    assert_eq!(dead_from_ms(&store), None);
    store.run(push(40..50, 1));
    assert_eq!(dead_from_ms(&store), Some(NOW_MS));
    store.settle();
    let expiry = Expiry::AfterMs(5);
    store.run(Command::Key(KeyCommand::Expire {
        expiry,
        presence: Presence::Any,
        comparison: Comparison::Any,
    }));
    assert_eq!(dead_from_ms(&store), Some(NOW_MS + 5));
    store.proposer.clock = Hlc::from_ms(NOW_MS + 5);
    assert_eq!(store.run(Command::Get), Reply::Value(None));
    assert!(!store.register.is_collectable(Hlc(u64::MAX)));
    store.settle();
    assert!(store.pages.is_empty() && store.register.is_collectable(Hlc(u64::MAX)));
}

#[test]
fn writes_wait_beyond_the_bounds_on_edits_and_retired_trees() {
    let mut store = list(PageSizes { backlog_bytes: 100, page_bytes: 400, ..TINY });
    for _ in 0..=RETIRED_MAX {
        store.run(push(0..1, 100));
        store.flush();
    }
    assert_eq!(store.backing().retired.len(), RETIRED_MAX);
    assert_eq!(store.propose(vec![pop(1)]), Verdict::Backlogged);
    store.sweep(&store.backing(), usize::MAX);
    store.run(push(0..1, 100));
    assert_eq!(store.propose(vec![push(0..1, 1)]), Verdict::Backlogged);
    assert_eq!(store.run(Command::List(ListCommand::Length)), Reply::Integer(298));
    assert_eq!(store.run(DELETE), Reply::Integer(1));
}

#[test]
fn write_that_waited_for_a_slow_flush_keeps_its_result() {
    let mut store = list(PageSizes { backlog_bytes: 100, ..TINY });
    store.run(push(0..1, 100));
    store.run(push(0..1, 100));
    let issued = store.proposer.clock;
    let commands = vec![push(0..1, 1)];
    let retry =
        Request { rid: RequestId { writer: 2, seq: 0 }, issued, retry: true, commands, extension: None };
    assert_eq!(store.propose_request(retry.clone()), Verdict::Backlogged);

    store.proposer.clock = Hlc::from_ms(NOW_MS + 3 * RECENT_MS);
    store.flush();
    let applied = Verdict::Replied(vec![Reply::Integer(43)]);
    assert_eq!(store.propose_request(retry.clone()), applied);
    assert_eq!(store.propose_request(retry.clone()), applied);

    store.settle();
    // A batch with a retry keeps old results, so a new request must evict them.
    store.propose(vec![push(0..1, 1)]);
    assert_eq!(store.propose_request(retry), Verdict::TooOld { after: issued });
}

#[test]
fn flush_of_a_lost_tree_is_abandoned_only_after_a_delete() {
    let mut store = list(TINY);
    store.run(push(40..50, 1));
    store.pages.clear();
    let abandon = PageCommand::Abandon(store.backing().frozen.unwrap().flush);
    store.run(abandon.clone());
    assert!(store.backing().frozen.is_some());
    store.run(DELETE);
    store.run(abandon);
    store.settle();
    assert_eq!(store.register.backing(), None);
}

#[test]
fn popping_a_few_large_items_frees_their_pages() {
    let mut store = Store::new(PageSizes::default());
    store.run(push(0..6, 600_000));
    store.settle();
    store.run(pop(2));
    store.settle();
    assert_eq!(store.pages.len(), 4 + 1);
}

#[test]
fn outdated_sweep_with_cached_branches_deletes_nothing() {
    let mut store = list(TINY);
    let cached = store.load(&Vec::from_iter(store.pages.values().map(Page::reference)));
    store.run(push(40..80, 1));
    store.flush();
    let outdated = store.backing();
    store.run(push(80..120, 1));
    store.settle();

    let (_, mut sweep) = outdated.next_sweep().unwrap();
    let successor = outdated.tree.unwrap();
    assert!(matches!(sweep.advance(&cached), SweepStep::Load(wanted) if wanted == [successor]));
    sweep.on_missing(successor.id);
    assert!(matches!(sweep.advance(&cached), SweepStep::Done));
}
