//! Tables that the disk refuses to read: kept until the others have shown all, and still refused then.

use super::rebuild::{others_are_empty, page, with_a_table};
use super::*;

/// A look-up meets a block that the disk refuses.
fn refused_once() -> Bench {
    let mut bench = with_a_table();
    bench.disk.refuses_blocks = true;
    let (read, _) = bench.read("k", Want::Full);
    let answers: Vec<Answer> = bench.serve_disk();
    assert_eq!(answers, [(read, refused(Refusal::DiskFailed))]);
    assert!(bench.copies.joining.is_empty() && bench.disk.tables() == 1, "nothing is given up");
    bench
}

/// Reads the key, however late it is.
fn read(bench: &mut Bench) -> Vec<Answer> {
    let place = bench.place(&key("k"));
    let ask = Ask { deadline: Tick(u64::MAX), ..Ask::default() };
    let (_, mut answers) =
        bench.ask(ask, ReplicaRequest::ReadState { place, key: key("k"), want: Want::Full });
    answers.extend(bench.serve_disk());
    answers
}

fn reads_its_table(bench: &mut Bench) {
    let answers = read(bench);
    let Body::Replicated(ReplicaReply::State { state, .. }) = &answers[0].1 else { panic!("{answers:?}") };
    assert_eq!(values(state), ["lost"]);
}

#[test]
fn what_can_be_read_again_was_never_lost() {
    let mut bench = refused_once();
    let generation = bench.replica.instance_id();
    let asked = others_are_empty(&mut bench, |asked| asked.to.slot == 0);
    bench.disk.refuses_blocks = false;
    reads_its_table(&mut bench);
    // The last of the others shows what it has: that is not merged, and the block is read again.
    bench.answer(&asked[0], page(vec![bench.entry("other", &foreign(2, "shown"))], false));
    bench.settle();
    assert_eq!(others_are_empty(&mut bench, |_| false), []);
    assert!(bench.copies.joining.is_empty() && bench.disk.tables() == 1);
    assert_eq!(bench.replica.instance_id(), generation);
    reads_its_table(&mut bench);
    // The next refusal is a new one.
    bench.own(Feedback::GroupUnreadable { group: 0 });
    assert!(bench.copies.joining.is_empty());
}

#[test]
fn what_is_refused_for_good_is_given_up_once_the_others_were_read_whole() {
    let mut bench = refused_once();
    let silent = others_are_empty(&mut bench, |asked| asked.to.slot == 0);
    for _ in 0..3 {
        read(&mut bench);
        bench.own(Feedback::GroupUnreadable { group: 0 });
    }
    assert!(bench.copies.joining.is_empty() && bench.disk.tables() == 1, "one partition was not shown yet");
    bench.answer(&silent[0], page(vec![], false));
    let second = bench.asked().remove(0);
    bench.answer(&second, page(vec![], false));
    bench.settle();
    assert_eq!((bench.copies.joining.len(), bench.disk.tables()), (8, 0));
    others_are_empty(&mut bench, |_| false);
    assert!(bench.copies.joining.is_empty(), "refilled");
}

#[test]
fn replicas_on_one_disk_that_fails_keep_what_they_hold() {
    let mut bench = refused_once();
    for _ in 0..20 {
        for asked in bench.asked() {
            bench.answer(&asked, refused(Refusal::DiskFailed));
        }
        bench.pass_ms(10_000);
        read(&mut bench);
    }
    assert!(bench.copies.joining.is_empty() && bench.disk.tables() == 1);
    bench.disk.refuses_blocks = false;
    reads_its_table(&mut bench);
}
