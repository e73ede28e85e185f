//! Early flushes of busy lists.

use super::*;
use crate::types::operation::SetCommand;

const JOB_BYTES: usize = 300;

/// Runs a command whose result stays among the recent ones, and returns the size of the register.
fn write(store: &mut Store, command: Command) -> usize {
    store.requests += 1;
    let rid = RequestId { writer: 1, seq: store.requests };
    let issued = store.proposer.clock;
    let request = Request { rid, issued, retry: false, commands: vec![command], extension: None };
    assert!(matches!(store.propose_request(request), Verdict::Replied(_)));
    KeyState::from(store.register.clone()).encode().len()
}

/// Pushes and pops jobs behind a backlog, with a pause after each. Returns the average size of the registers
/// and the pages that a job writes.
fn pass_jobs(store: &mut Store, backlog: usize, pause_ms: u64) -> usize {
    const JOBS: usize = 300;
    store.run(push(0..backlog, JOB_BYTES));
    let mut bytes = 0;
    for job in 0..JOBS {
        bytes += write(store, push(job..job + 1, JOB_BYTES)) + write(store, pop(1));
        let before = BTreeSet::from_iter(store.pages.keys().copied());
        store.settle();
        let written = store.pages.iter().filter(|(id, _)| !before.contains(id));
        bytes += written.map(|(_, page)| page.encoded().len()).sum::<usize>();
        store.proposer.clock = Hlc::from_ms(store.proposer.clock.ms() + pause_ms);
    }
    bytes / JOBS
}

#[test]
fn busy_queue_writes_a_fraction_of_its_backlog_for_each_job() {
    let mut store = Store::new(PageSizes::default());
    pass_jobs(&mut store, 80, 1);
    assert!(store.is_paged());
    store.run(pop(80));
    let early_bytes = pass_jobs(&mut store, 200, 1);
    let usual_bytes =
        pass_jobs(&mut Store::new(PageSizes { extensions: None, ..PageSizes::default() }), 200, 1);
    assert!(early_bytes + 1_500 < usual_bytes, "{early_bytes} and {usual_bytes}");
}

#[test]
fn queue_stays_unpaged_if_it_is_slow_or_short() {
    for (backlog, pause_ms) in [(80, 1_000), (10, 1)] {
        let mut store = Store::new(PageSizes::default());
        pass_jobs(&mut store, backlog, pause_ms);
        assert!(!store.is_paged());
    }
}

#[test]
fn busy_queue_stays_unpaged_without_disk_space_or_the_extensions() {
    let mut old = Store::new(PageSizes { extensions: None, ..PageSizes::default() });
    pass_jobs(&mut old, 80, 1);
    assert!(!old.is_paged());

    let mut full = Store::new(PageSizes::default());
    full.run(push(0..200, 100));
    full.proposer.room = Room::QuorumShortage;
    for _ in 0..100 {
        write(&mut full, pop(1));
    }
    assert!(!full.is_paged());
}

/// I-377: only lists and streams are flushed early, and only from protocol 7 and while there is disk space.
/// Also checked by `busy_queue_stays_unpaged_without_disk_space_or_the_extensions`.
#[test]
fn busy_set_stays_unpaged_so_that_one_scan_returns_it() {
    let mut store = Store::new(PageSizes::default());
    for member in 0..200 {
        write(&mut store, Command::Set(SetCommand::Add(vec![format!("{member:0100}").into()])));
    }
    assert!(!store.is_paged());
}
