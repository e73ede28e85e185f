//! Unreadable SSTables are kept until the peers have been read in full and a retry has failed.

use super::corruption::with_a_table;
use super::rebuild::{answer_with_empty_pages, page};
use super::*;
use anser_machine::{Damage, DamagedPart, TableId};

const FIRST_BLOCK: Damage = Damage { sstable: TableId(1), part: DamagedPart::Block(0) };

/// A shard in which a lookup has hit an unreadable block.
fn refused_once() -> Bench {
    let mut bench = with_a_table();
    bench.disk.refuses_blocks = true;
    let (read, _) = bench.read("k", ReadMode::Full);
    let answers: Vec<Answer> = bench.serve_disk();
    assert_eq!(answers, [(read, refused(Refusal::DiskFailed))]);
    assert_eq!(bench.summary.holes, 0, "nothing is given up");
    bench
}

/// Reads the key without a deadline.
fn read(bench: &mut Bench) -> Vec<Answer> {
    let place = bench.place(&key("k"));
    let ask = Header { deadline: Tick(u64::MAX), ..Header::default() };
    let (_, mut answers) =
        bench.ask(ask, ReplicaRequest::ReadState { place, key: key("k"), want: ReadMode::Full });
    answers.extend(bench.serve_disk());
    answers
}

fn reads_its_table(bench: &mut Bench) {
    let answers = read(bench);
    let state = read_state(&answers);
    assert_eq!(values(state), ["lost"]);
}

#[test]
fn a_block_that_becomes_readable_again_causes_no_loss() {
    let mut bench = refused_once();
    let instance = bench.replica.instance_id();
    let slot = u32::from(bench.place(&key("k")).partition.0);
    let asked = answer_with_empty_pages(&mut bench, |asked| asked.to.slot == slot);
    bench.disk.refuses_blocks = false;
    reads_its_table(&mut bench);
    // Verification merges nothing, and ends with a retry of the block.
    bench.answer(&asked[0], page(vec![bench.entry("other", &foreign(2, "shown"))], false));
    bench.run_until_idle();
    assert_eq!(answer_with_empty_pages(&mut bench, |_| false), []);
    assert_eq!(bench.summary.holes, 0);
    assert_eq!(bench.replica.instance_id(), instance);
    reads_its_table(&mut bench);
    // The next error starts a new verification.
    bench.own(Feedback::GroupUnreadable { group: 0, damage: FIRST_BLOCK });
    assert_eq!(bench.summary.holes, 0);
}

#[test]
fn a_permanently_unreadable_block_opens_a_hole_once_its_peers_are_verified() {
    let mut bench = refused_once();
    let slot = u32::from(bench.place(&key("k")).partition.0);
    let silent = answer_with_empty_pages(&mut bench, |asked| asked.to.slot == slot);
    for _ in 0..3 {
        read(&mut bench);
        bench.own(Feedback::GroupUnreadable { group: 0, damage: FIRST_BLOCK });
    }
    assert_eq!(bench.summary.holes, 0, "the peers are unverified");
    bench.answer(&silent[0], page(vec![], false));
    let second = bench.asked().remove(0);
    bench.answer(&second, page(vec![], false));
    bench.run_until_idle();
    assert!(!bench.summary.hole_partitions.is_empty());
    answer_with_empty_pages(&mut bench, |_| false);
    assert!(bench.summary.hole_partitions.is_empty(), "the hole is filled");
}

#[test]
fn replicas_on_a_shared_failing_disk_keep_their_data() {
    let mut bench = refused_once();
    for _ in 0..20 {
        for asked in bench.asked() {
            bench.answer(&asked, refused(Refusal::DiskFailed));
        }
        bench.pass_ms(10_000);
        read(&mut bench);
    }
    assert_eq!(bench.summary.holes, 0);
    bench.disk.refuses_blocks = false;
    reads_its_table(&mut bench);
}

#[test]
fn a_ring_change_cancels_running_and_queued_verifications() {
    let mut bench = with_a_table();
    bench.own(group_unreadable());
    let running = bench.asked();
    assert_eq!(running.len(), 4, "the other four partitions are queued");
    Arc::make_mut(&mut bench.ring).ring_version = RingVersion(2);
    bench.adopt_ring();
    running.iter().for_each(|request| assert_eq!(bench.answer(request, page(vec![], false)), []));
    assert_eq!((bench.asked(), bench.timer("transfer")), (vec![], None));
}
