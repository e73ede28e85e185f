//! Sockets that fail on every read.

use super::{Faults, Simulation, advance, ms, simulate, until_answered};

#[test]
fn network_reports_an_endpoint_whose_socket_has_failed() {
    for socket in [0, 1] {
        simulate(1, Faults::NONE, async |sim: Simulation| {
            let (a, b) = sim.start_pair();
            until_answered(&a, &b, 0).await;
            assert!(!a.handle.is_unresponsive());
            a.sockets[socket].fail_reads();
            advance(ms(10)).await;
            assert!(a.handle.is_unresponsive() && !b.handle.is_unresponsive());
        });
    }
}
