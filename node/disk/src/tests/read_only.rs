//! Tests of a store whose disk has become unwritable.

use super::*;

#[test]
fn unwritable_disk_still_serves_reads() {
    let (_guard, dir) = directory();
    let node = open(&dir);
    node.append(0, 1, Bytes::from_static(b"one"));
    node.answers.durable(0, 1);
    node.save(SlotName::Peers, Bytes::from_static(b"peers"));
    let listed = node.flush(0, &[("k".to_owned(), Bytes::from_static(b"v"))], 1);

    node.opened.disk.port.stop_writes(&"injected error");
    let wait = |client, is_expected: fn(&Feedback) -> bool| {
        node.answers.wait(client, |feedback| is_expected(feedback).then_some(()));
    };
    // Each actor is notified when writes stop, and again for each write that it submits.
    for lsn in [2, 3] {
        wait(DiskClient::Shard(0), |feedback| matches!(feedback, Feedback::ReadOnly));
        wait(DiskClient::Control, |feedback| matches!(feedback, Feedback::DiskFailed));
        node.append(0, lsn, Bytes::from_static(b"two"));
        let save = DiskRequest::Save { slot: SlotName::Peers, bytes: Bytes::new() };
        node.handle.submit(DiskClient::Control, 1, vec![save]);
    }
    let table = TableMeta::open(listed.id, listed.meta.clone()).unwrap();
    assert_eq!(node.lookup(&table, "k").as_deref(), Some(&b"v"[..]));
    assert!(node.handle.is_read_only());

    node.handle.stop_for_reopen();
    wait(DiskClient::Shard(0), |feedback| matches!(feedback, Feedback::DiskFailed));
    node.close();
    // After a failed write, sled keeps its file open until the process exits.
    let (_guard, again) = directory();
    copy(&dir, &again);
    let node = open(&again);
    let (tables, records, next) = node.recover(0);
    assert_eq!((tables, records.len(), next), (vec![listed], 0, Lsn(2)));
    assert_eq!(node.load(SlotName::Peers).as_deref(), Some(&b"peers"[..]));
    node.close();
}
