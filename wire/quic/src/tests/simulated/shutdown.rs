//! A graceful shutdown. It has a fixed time limit, which a busy machine could miss on real sockets.

use super::network::Faults;
use super::simulate;
use crate::tests::harness::TIMEOUT;

#[test]
fn close_sends_queued_messages_and_notifies_peers() {
    simulate(1, Faults::NONE, async |sim| {
        let (a, b) = sim.start_pair();
        a.round_trips(b.id, 1).await;
        // The control connection may take longer than the one for data.
        b.sink.until(|events| events.up == [a.id]).await;
        a.handle.send((0..5000).map(|seq| a.request(b.id, seq, 200)).collect());
        tokio::time::timeout(TIMEOUT, a.network.close()).await.unwrap();
        b.sink.until(|events| events.requests == 5001).await;
        b.sink.until(|events| events.down == [a.id]).await;
    });
}
