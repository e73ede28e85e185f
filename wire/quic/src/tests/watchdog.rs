//! The watchdog that detects unresponsive endpoints.

use super::harness::{TIMEOUT, TestCa};
use crate::connection::receive_delay::ReceiveDelay;
use crate::server::watchdog::NetworkWatchdog;
use std::time::Duration;
use tokio::net::UdpSocket;
use tokio::time::timeout;

/// Long enough for several probes.
const SEVERAL_PROBES: Duration = Duration::from_secs(8);

#[tokio::test]
async fn responsive_endpoint_does_not_fail() {
    let node = TestCa::new("prod").node("n1");
    assert!(timeout(SEVERAL_PROBES, node.handle.failed()).await.is_err());
    assert!(!node.handle.is_unresponsive());
}

#[tokio::test]
async fn endpoint_fails_only_if_it_has_replied_before() {
    let [silent, mute] =
        [UdpSocket::bind("127.0.0.1:0").await.unwrap(), UdpSocket::bind("127.0.0.1:0").await.unwrap()];
    let delay = ReceiveDelay::new([]);
    let addresses = [&silent, &mute].map(|socket| (socket.local_addr().unwrap(), &delay));
    let answers_once = async {
        let (_, from) = silent.recv_from(&mut [0; 2000]).await.unwrap();
        silent.send_to(b"yes", from).await.unwrap();
        std::future::pending::<()>().await;
    };
    let watchdog = NetworkWatchdog::default();
    let noticed = async {
        tokio::select! {
            () = watchdog.failed(addresses) => {}
            () = answers_once => {}
        }
    };
    timeout(TIMEOUT, noticed).await.unwrap();
    assert!(watchdog.is_unresponsive());

    let watchdog = NetworkWatchdog::default();
    assert!(timeout(SEVERAL_PROBES, watchdog.failed([addresses[1]; 2])).await.is_err());
    assert!(!watchdog.is_unresponsive());
}

#[tokio::test]
async fn endpoint_that_reads_a_backlog_is_responsive() {
    let socket = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    let delay = ReceiveDelay::new([]);
    let answers_once_then_lags = async {
        let (_, from) = socket.recv_from(&mut [0; 2000]).await.unwrap();
        socket.send_to(b"yes", from).await.unwrap();
        for _ in 0..80 {
            tokio::time::sleep(SEVERAL_PROBES / 80).await;
            delay.count_batch();
        }
    };
    let watchdog = NetworkWatchdog::default();
    tokio::select! {
        () = watchdog.failed([(socket.local_addr().unwrap(), &delay); 2]) => panic!("the endpoint has failed"),
        () = answers_once_then_lags => assert!(!watchdog.is_unresponsive()),
    }
}
