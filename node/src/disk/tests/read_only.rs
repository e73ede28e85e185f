//! A store whose disk takes no writes any more.

use super::*;

#[test]
fn what_is_on_a_disk_that_takes_no_writes_is_still_read() {
    let (_guard, dir) = directory();
    let node = open(&dir);
    node.append(0, 1, Bytes::from_static(b"one"));
    node.answers.durable(0, 1);
    node.save(SlotName::Peers, Bytes::from_static(b"peers"));
    let listed = node.flush(0, &[("k".to_owned(), Bytes::from_static(b"v"))], 1);

    node.opened.disk.port.end_writes(&"a test says so");
    let wait = |asker, news: fn(&Feedback) -> bool| {
        node.answers.wait(asker, |feedback| news(feedback).then_some(()));
    };
    // Each is told once at the end, and again with whatever it wants to have written.
    for lsn in [2, 3] {
        wait(Asker::Shard(0), |feedback| matches!(feedback, Feedback::ReadOnly));
        wait(Asker::Control, |feedback| matches!(feedback, Feedback::DiskFailed));
        node.append(0, lsn, Bytes::from_static(b"two"));
        let save = DiskRequest::Save { slot: SlotName::Peers, bytes: Bytes::new() };
        node.handle.submit(Asker::Control, 1, vec![save]);
    }
    let table = Table::open(listed.id, listed.meta.clone()).unwrap();
    assert_eq!(node.lookup(&table, "k").as_deref(), Some(&b"v"[..]));
    assert!(node.handle.is_read_only());

    node.handle.end_reads();
    wait(Asker::Shard(0), |feedback| matches!(feedback, Feedback::DiskFailed));
    node.close();
    // What sled could not write keeps its file open until the process ends.
    let (_guard, again) = directory();
    copy(&dir, &again);
    let node = open(&again);
    let (tables, records, next) = node.recover(0);
    assert_eq!((tables, records.len(), next), (vec![listed], 0, Lsn(2)));
    assert_eq!(node.load(SlotName::Peers).as_deref(), Some(&b"peers"[..]));
    node.close();
}
