//! The reports of the clients whose certificates expire soon.

use super::*;
use anser_proto::risk::ExpiringClient;

/// Returns the number of clients in each report that is sent.
fn sent_after(syncer: &mut Syncer, ms: u64, event: Event) -> Vec<usize> {
    let mut out = Outbox::new();
    syncer.handle(at(ms), event, &mut out);
    syncer.handle_timeout(at(ms), &mut out);
    let mut sent = Vec::new();
    for effect in out.drain() {
        if let Effect::Send(Envelope { body: Body::Synced(SyncReply::ExpiringClients(all)), .. }) = effect {
            sent.push(all.len());
        }
    }
    sent
}

#[test]
fn expiring_clients_are_sent_repeatedly_and_withdrawn_once() {
    let syncer = &mut Syncer::new(SyncerConfig { me: ME, shards: 1, gc_schedule: None }, 3);
    sent_after(syncer, 0, Event::Fact(Fact::RingAdopted(ring())));
    sent_after(syncer, 0, peers(PeerState::Alive));
    let changed = |clients: &[ExpiringClient]| Event::Fact(Fact::ExpiringClientsChanged(clients.into()));
    let client = ExpiringClient { expires_at_ms: 9, name: "web".into() };
    assert_eq!(sent_after(syncer, 0, changed(&[client])), [1]);
    assert_eq!(sent_after(syncer, 30_000, peers(PeerState::Alive)), [1]);
    assert_eq!(sent_after(syncer, 32_000, changed(&[])), [0]);
    assert!(sent_after(syncer, 90_000, peers(PeerState::Alive)).is_empty());
}
