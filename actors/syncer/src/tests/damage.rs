//! The exchange of the members' damage reports.

use super::*;
use anser_machine::ReplicaSummary;

/// Returns the number of entries in each report that is sent.
fn sent_after(syncer: &mut Syncer, ms: u64, event: Event) -> Vec<usize> {
    let mut out = Outbox::new();
    syncer.handle(at(ms), event, &mut out);
    syncer.handle_timeout(at(ms), &mut out);
    let mut sent = Vec::new();
    for effect in out.drain() {
        if let Effect::Send(Envelope { body: Body::Synced(SyncReply::Damage(report)), .. }) = effect {
            sent.push(report.holes.len());
        }
    }
    sent
}

#[test]
fn damage_is_sent_at_once_and_its_end_is_reported_once() {
    let syncer = &mut Syncer::new(SyncerConfig { me: ME, shards: 1, gc_schedule: None }, 3);
    sent_after(syncer, 0, Event::Fact(Fact::RingAdopted(ring())));
    sent_after(syncer, 0, peers(PeerState::Alive));
    let summary = |copies| Event::Fact(Fact::ReplicasChanged { shard: 0, copies: Arc::new(copies) });
    let damaged_sole_replicas = [TreeId { partition: PartitionId(0), keyspace: KeyspaceId(1) }].into();
    let damaged = ReplicaSummary { damaged_sole_replicas, ..ReplicaSummary::default() };
    assert_eq!(sent_after(syncer, 0, summary(damaged)), [1]);
    assert_eq!(sent_after(syncer, 4_000, summary(ReplicaSummary::default())), [0]);
    assert!(sent_after(syncer, 60_000, summary(ReplicaSummary::default())).is_empty());
}
