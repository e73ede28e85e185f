//! Sockets that fail on every read.

use super::{Stage, Weather, ms, pass, until_answered, virtually};

#[test]
fn network_reports_an_endpoint_whose_socket_has_failed() {
    for socket in [0, 1] {
        virtually(1, Weather::FINE, async |stage: Stage| {
            let (a, b) = stage.two();
            until_answered(&a, &b, 0).await;
            assert!(!a.handle.is_deaf());
            a.sockets[socket].break_down();
            pass(ms(10)).await;
            assert!(a.handle.is_deaf() && !b.handle.is_deaf());
        });
    }
}
