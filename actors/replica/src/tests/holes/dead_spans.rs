//! A shard has no dead spans while it has a hole.

use super::*;
use crate::tests::dead_spans::tombstone;
use crate::tests::groups::{ask, whole_group};
use anser_proto::queries::range::KeyBounds;

#[test]
fn hole_ends_all_spans_until_it_closes() {
    let mut ring = ring();
    ring.grouped.insert(KEYSPACE);
    let mut node = Node::filled(ring, SMALL_BYTES);
    node.put("{g}1", tombstone());
    node.put("{g}2", tombstone());
    let has_span_after_listing = |node: &mut Node| {
        ask(&mut node.bench, KeyBounds { listed_max: 1, ..whole_group() });
        node.bench.serve_disk();
        !node.bench.replica.shard.dead_spans.is_empty()
    };
    assert!(has_span_after_listing(&mut node));
    node.open_hole(&name(7));
    assert!(!has_span_after_listing(&mut node));
    node.heal();
    node.bench.run_until_idle();
    assert!(has_span_after_listing(&mut node));
}
