//! A register notifies its waiters only of a new revision or a removal, and not of the appends of a slow
//! read.

use super::*;
use crate::tests::waiters::arm;
use anser_proto::watch::Selection;

#[test]
fn only_a_new_revision_or_a_removal_notifies_a_waiter() {
    let steps = [
        (request(1, Command::Get), false),
        (put(2, "v"), true),
        (request(3, Command::Get), false),
        (put(4, "v"), true),
        (delete(5), true),
        (delete(6), false),
    ];
    let mut bench = empty();
    let mut register = Register::default();
    for (request, notifies) in steps {
        let seq = request.rid.seq;
        arm(&mut bench, Selection::Key(key("k")));
        register = successor(register, ballot(seq), request);
        bench.call(prepare(ballot(seq)));
        assert!(bench.replica.waiters() > 0, "the promise of request {seq}");
        bench.call(accept(&register));
        assert_eq!(bench.register(), register);
        assert_eq!(bench.replica.waiters() == 0, notifies, "request {seq}");
    }
}
