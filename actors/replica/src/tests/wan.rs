//! Transfers between two data centres: nodes 1 to 3, which include this one, and nodes 4 to 6.

use super::rebuild::{page, replacement_config};
use super::repair::{range, request_repair_from};
use super::*;
use core::num::NonZeroU64;

fn in_two_dcs(config: ReplicaConfig) -> Bench {
    let mut bench = Bench::cold(config, FakeDisk::default());
    bench.ring = Arc::new(ring_in(&["dc1", "dc1", "dc1", "dc2", "dc2", "dc2"]));
    bench.adopt_ring();
    bench.timeout();
    bench.recover();
    bench
}

/// Rebuilds the shard from peers that all hold key "k". Returns the nodes that sent it, in order.
fn senders_of_a_rebuilt_key() -> Vec<u8> {
    let mut bench = in_two_dcs(replacement_config(1));
    let slot = u32::from(bench.place(&key("k")).partition.0);
    let entry = bench.entry("k", &foreign(1, "v"));
    let mut senders = Vec::new();
    let mut sources = Vec::new();
    for _ in 0..100 {
        bench.pass_ms(1);
        bench.run_until_idle();
        for request in bench.asked() {
            let entries = Vec::from_iter((request.to.slot == slot).then(|| entry.clone()));
            sources.extend(entries.iter().map(|_| request.to.node));
            let reply = match &request.body {
                Body::Replicate(ReplicaRequest::ReadPage { .. }) => page(entries, false),
                Body::Replicate(ReplicaRequest::ReadRange { except, .. }) if except.is_empty() => {
                    range(entries, None)
                }
                Body::Replicate(ReplicaRequest::ReadRange { .. }) => range(Vec::new(), None),
                other => panic!("{other:?}"),
            };
            senders.extend((reply.payload_bytes() > 0).then_some(request.to.node.0[0]));
            bench.answer(&request, reply);
        }
    }
    assert_eq!((sources.len(), bench.summary.joining.len()), (5, 0), "every replica is read");
    senders
}

#[test]
fn a_rebuild_reads_every_replica_but_fetches_a_key_only_from_one_local_source() {
    assert!(matches!(senders_of_a_rebuilt_key()[..], [2 | 3]));
}

#[test]
fn a_lost_replica_lists_its_keys_only_to_itself() {
    let mut bench = in_two_dcs(replacement_config(1));
    let range = anser_proto::quorum::sync::KeyRange {
        keyspace: KEYSPACE,
        from: 0,
        to: u32::MAX,
        after: None,
        until: None,
    };
    let KeyLocation { partition, gc_generation, .. } = bench.place(&key("k"));
    let request =
        ReplicaRequest::ReadRange { partition, gc_generation, range: Box::new(range), except: Vec::new() };
    let (seq, answers) = bench.ask(Header { from: 4, role: Role::Replica, ..Header::default() }, request);
    assert_eq!(answers, [(seq, refused(Refusal::Lost))]);
}

#[test]
fn a_tree_is_fetched_from_one_remote_source_at_a_time() {
    let mut bench = in_two_dcs(config(1));
    assert_eq!(request_repair_from(&mut bench, "k", 1, 4), []);
    assert_eq!(request_repair_from(&mut bench, "k", 1, 5), [(99, refused(Refusal::Busy))]);
    assert_eq!(request_repair_from(&mut bench, "k", 1, 2), []);
}

#[test]
fn the_wan_cap_delays_the_next_page_from_a_remote_source_only() {
    for (source, is_delayed) in [(4, true), (2, false)] {
        let limits = ShardLimits { wan_bytes_per_second: NonZeroU64::new(100_000), ..ShardLimits::default() };
        let mut bench = in_two_dcs(ReplicaConfig { limits, ..config(1) });
        request_repair_from(&mut bench, "k", 1, source);
        bench.run_until_idle();
        let request = bench.asked().remove(0);
        let entry = bench.entry("k", &foreign(1, &"v".repeat(50_000)));
        bench.answer(&request, range(vec![entry], Some(key("k"))));
        bench.run_until_idle();
        bench.pass_ms(490);
        assert_eq!(bench.asked().is_empty(), is_delayed);
        bench.pass_ms(20);
        assert_eq!(bench.asked().len(), usize::from(is_delayed));
    }
}

#[test]
fn a_pause_for_the_wan_cap_does_not_count_towards_the_deadline() {
    let limits = ShardLimits { wan_bytes_per_second: NonZeroU64::new(1_000), ..ShardLimits::default() };
    let mut bench = in_two_dcs(ReplicaConfig { limits, ..config(1) });
    request_repair_from(&mut bench, "k", 1, 4);
    bench.run_until_idle();
    let request = bench.asked().remove(0);
    let entry = bench.entry("k", &foreign(1, &"v".repeat(100_000)));
    bench.answer(&request, range(vec![entry], Some(key("k"))));
    bench.run_until_idle();
    bench.pass_ms(101_000);
    assert!(bench.now.tick > FAR_DEADLINE);
    assert_eq!(bench.asked().len(), 1);
}
