//! Compactions on their own threads: how many run, and what ends them.

use super::conformance::reported_damage;
use super::volumes::{assert_has, volume_files};
use super::*;
use anser_machine::CompactionInputs;

/// At this duty cycle, a compaction pauses for far longer than it works.
const SLOW: u8 = 1;

fn open_with_shards(dir: &Path, shards: u32) -> Node {
    open_with(dir, &DiskConfig { shards, ..config() }).unwrap()
}

fn request(shard: u32, table: TableId, duty: u8) -> DiskRequest {
    DiskRequest::Compaction {
        shard,
        inputs: CompactionInputs::Single(table),
        plain: Default::default(),
        horizons: Default::default(),
        duty,
    }
}

/// The shard of the next compaction that ends, and whether it has succeeded.
fn next_end(node: &Node) -> (u32, bool) {
    node.answers.wait(DiskClient::Compactor, |feedback| match feedback {
        Feedback::Compacted { shard, bytes } => Some((*shard, bytes.is_some())),
        _ => None,
    })
}

#[test]
fn four_shards_run_two_compactions_of_different_shards() {
    let (_guard, dir) = directory();
    let node = open_with_shards(&dir, 4);
    let written = entries(1, 300, 4000);
    let tables = [0, 1, 2].map(|shard| node.flush(shard, &written, 0).id);
    let requests = [0, 0, 1, 2].map(|shard| request(shard, tables[shard as usize], 100));
    node.handle.submit(DiskClient::Compactor, 1, requests.into());
    assert_eq!([next_end(&node), next_end(&node)], [(0, false), (2, false)]);
    let mut ends = [next_end(&node), next_end(&node)];
    ends.sort();
    assert_eq!(ends, [(0, true), (1, true)]);
    (0..3).for_each(|shard| assert_holds(&node, shard, &written));
    node.close();
    assert_eq!(reported_damage(&dir), Vec::<String>::new());
}

#[test]
fn wipe_cancels_the_compaction_of_its_group() {
    let (_guard, dir) = directory();
    let node = open_with_shards(&dir, 1);
    let kept = entries_in(1, 7, 25, 4000);
    node.flush(0, &kept, 0);
    let table = node.flush(0, &entries(1, 1000, 4000), 0).id;
    // Both jobs are queued before the compaction can end.
    node.handle.submit(
        DiskClient::Shard(0),
        1,
        vec![request(0, table, SLOW), DiskRequest::Wipe { group: 0 }],
    );
    node.answers.wait(DiskClient::Shard(0), |feedback| match feedback {
        Feedback::Compacted { bytes: None, .. } => Some(()),
        Feedback::Compacted { .. } | Feedback::GroupCorrupt { .. } => panic!("{feedback:?}"),
        _ => None,
    });
    assert_eq!((node.recover(0).0.len(), volume_files(&dir).len()), (1, 1));
    assert_has(&node, &kept);
    node.close();
}
