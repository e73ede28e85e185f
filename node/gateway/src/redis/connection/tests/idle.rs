//! Tests of the idle timeout. Time is virtual.

use super::conversations::{Client, start_with};
use crate::config::Config;
use crate::store::fake::{self, FakeNode};
use std::time::Duration;
use tokio::io::AsyncReadExt;
use tokio::time::{Instant, sleep, timeout};

const IDLE_TIMEOUT: Duration = Duration::from_secs(1);
const MINUTE: Duration = Duration::from_secs(60);

fn run(idle_timeout: Option<Duration>, test: impl AsyncFnOnce(&mut Client, &FakeNode)) {
    start_with(
        Config { idle_timeout, ..fake::config() },
        |_, _| None,
        async |connect, fake| {
            fake.join(fake::record());
            test(&mut connect(), fake).await;
        },
    );
}

/// Asserts that the connection closes one timeout from now, without further output.
async fn expect_closure(client: &mut Client) {
    let started = Instant::now();
    assert_eq!(client.line().await, "");
    assert_eq!(started.elapsed(), IDLE_TIMEOUT);
}

#[test]
fn idle_connection_stays_open_by_default() {
    run(Config::default().idle_timeout, async |client, _| {
        sleep(60 * MINUTE).await;
        client.expect("CONFIG GET timeout\n", "*2 $7 timeout $1 0").await;
    });
}

#[test]
fn connection_that_never_sends_a_command_is_closed() {
    run(Some(IDLE_TIMEOUT), async |client, _| expect_closure(client).await);
}

#[test]
fn any_input_starts_the_idle_time_again() {
    run(Some(IDLE_TIMEOUT), async |client, _| {
        for part in ["*1\r\n", "$4\r\n", "PI"] {
            sleep(IDLE_TIMEOUT * 3 / 4).await;
            client.send(part).await;
        }
        client.expect("NG\r\n", "+PONG").await;
        sleep(IDLE_TIMEOUT * 3 / 4).await;
        client.expect("CONFIG GET timeout\n", "*2 $7 timeout $1 1").await;
        expect_closure(client).await;
    });
}

#[test]
fn idle_time_starts_after_the_reply_to_a_slow_or_blocking_command() {
    run(Some(IDLE_TIMEOUT), async |client, fake| {
        fake.delay.set(IDLE_TIMEOUT * 3 / 2);
        client.expect("INCR a\n", ":1").await;
        fake.delay.set(Duration::ZERO);
        client.expect("BLPOP jobs 3\n", "*-1").await;
        expect_closure(client).await;
    });
}

#[test]
fn subscriber_is_idle_only_after_its_last_subscription() {
    run(Some(IDLE_TIMEOUT), async |client, _| {
        client.expect("SUBSCRIBE +switch-master\n", "*3 $9 subscribe $14 +switch-master :1").await;
        sleep(MINUTE).await;
        client.expect("UNSUBSCRIBE\n", "*3 $11 unsubscribe $14 +switch-master :0").await;
        expect_closure(client).await;
    });
}

#[test]
fn connection_with_an_unsent_reply_is_not_idle() {
    run(Some(IDLE_TIMEOUT), async |client, _| {
        let value = format!("$2000000\r\n{}\r\n", "x".repeat(2_000_000));
        client.send(&format!("*2\r\n$4\r\nECHO\r\n{value}")).await;
        sleep(MINUTE).await;
        let mut reply = String::new();
        timeout(MINUTE, client.stream.read_to_string(&mut reply)).await.unwrap().unwrap();
        assert!(reply == value, "{} bytes", reply.len());
    });
}
