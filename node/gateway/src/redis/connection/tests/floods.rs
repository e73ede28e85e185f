//! Tests of floods of pipelines, on a node that serves 5,000 requests per second in virtual time.

use super::conversations::{Client, record_with, start_with};
use crate::config::Config;
use crate::store::fake::FakeNode;
use futures_util::future::{join, join_all};
use std::time::Duration;
use tokio::time::{Instant, sleep};

const SERVICE_TIME: Duration = Duration::from_micros(200);
const PIPELINE_COMMANDS: u32 = 500;
const MS: Duration = Duration::from_millis(1);

fn run(config: Config, test: impl AsyncFnOnce(&dyn Fn() -> Client, &FakeNode)) {
    start_with(
        config,
        |_, _| None,
        async |connect, fake| {
            fake.join(record_with("db1"));
            fake.service_time.set(SERVICE_TIME);
            test(connect, fake).await;
        },
    );
}

/// Sends pipelines to `db1`, one after another, and asserts that all their commands succeed.
async fn import(mut client: Client, command: &str, pipelines: u32) {
    client.expect("SELECT 1\n", "+OK").await;
    send_pipelines(&mut client, command, pipelines).await;
}

async fn send_pipelines(client: &mut Client, command: &str, pipelines: u32) {
    let pipeline = String::from_iter((0..PIPELINE_COMMANDS).map(|row| format!("{command} row:{row} 1\n")));
    for _ in 0..pipelines {
        client.send(&pipeline).await;
        for _ in 0..PIPELINE_COMMANDS {
            let reply = client.line().await;
            assert!(reply.starts_with(['+', ':']), "{reply}");
        }
    }
}

/// Imports on many connections. Returns the goodput, in percent of the node's capacity.
async fn flood(connect: &dyn Fn() -> Client, command: &str, connections: u32) -> u128 {
    let started = Instant::now();
    join_all((0..connections).map(|_| import(connect(), command, 1))).await;
    100 * (SERVICE_TIME * connections * PIPELINE_COMMANDS).as_micros() / started.elapsed().as_micros()
}

/// Sends a command to the default keyspace every 50 ms. Returns their latencies.
async fn shop(mut client: Client, commands: usize) -> Vec<Duration> {
    let mut latencies = Vec::new();
    for _ in 0..commands {
        let started = Instant::now();
        client.expect("SET session ada\n", "+OK").await;
        latencies.push(started.elapsed());
        sleep(50 * MS).await;
    }
    latencies
}

#[test]
fn flood_that_takes_longer_than_the_limit_on_waits_gets_no_error() {
    run(Config::default(), async |connect, _| {
        let goodput = flood(connect, "SET", 50).await;
        assert!(goodput >= 90, "{goodput} %");
    });
}

#[test]
fn client_in_another_keyspace_is_served_promptly_beside_a_flood() {
    // The second command starts only once its future is polled.
    for command in ["SET", "SADD"] {
        run(Config::default(), async |connect, _| {
            let (latencies, goodput) = join(shop(connect(), 40), flood(connect, command, 40)).await;
            assert!(latencies.iter().all(|latency| *latency < 100 * MS), "{command}: {latencies:?}");
            assert!(goodput >= 90, "{command}: {goodput} %");
        });
    }
}

#[test]
fn first_command_in_another_keyspace_passes_the_waiting_requests_of_a_flood() {
    run(Config { requests_max: 8, ..Config::default() }, async |connect, fake| {
        fake.service_time.set(10 * MS);
        let mut flood = Vec::from_iter((0..100).map(|_| connect()));
        for client in &mut flood {
            client.send("SELECT 1\nSET row 1\n").await;
        }
        sleep(MS).await;
        let latencies = shop(connect(), 1).await;
        assert!(latencies[0] < 150 * MS, "{latencies:?}");
    });
}

#[test]
fn more_pipelines_than_permits_all_advance() {
    run(Config { requests_max: 4, ..Config::default() }, async |connect, fake| {
        fake.service_time.set(Duration::ZERO);
        fake.delay.set(MS);
        join_all((0..6).map(|_| import(connect(), "SET", 1))).await;
        assert_eq!(fake.batches.borrow().iter().flatten().count(), 6 * PIPELINE_COMMANDS as usize);
    });
}

#[test]
fn late_pipeline_gets_its_share_from_an_earlier_one() {
    run(Config::default(), async |connect, _| {
        let late = async {
            sleep(500 * MS).await;
            let started = Instant::now();
            import(connect(), "SET", 1).await;
            started.elapsed()
        };
        let stream = async {
            let mut client = connect();
            let commands = String::from_iter((0..10_000).map(|row| format!("SET stream:{row} 1\n")));
            client.expect(&format!("SELECT 1\n{commands}"), &["+OK"; 10_001].join(" ")).await;
        };
        let (_, (time, ())) = join(shop(connect(), 1), join(late, stream)).await;
        assert!(time < 4 * SERVICE_TIME * PIPELINE_COMMANDS, "{time:?}");
    });
}

#[test]
fn limit_beside_a_neighbour_grows_to_fill_a_long_link() {
    run(Config::default(), async |connect, fake| {
        fake.service_time.set(Duration::ZERO);
        fake.delay.set(200 * MS);
        shop(connect(), 1).await;
        let started = Instant::now();
        import(connect(), "SET", 10).await;
        assert!(started.elapsed() <= 20 * fake.delay.get(), "{:?}", started.elapsed());
    });
}

#[test]
fn limit_beside_a_neighbour_gives_way_before_slow_replicas_make_held_commands_fail() {
    for delay_ms in [900, 1200, 1800] {
        run(Config::default(), async |connect, fake| {
            fake.service_time.set(Duration::ZERO);
            let mut client = connect();
            client.expect("SELECT 1\n", "+OK").await;
            // It opens the connection's window.
            send_pipelines(&mut client, "SET", 1).await;
            shop(connect(), 1).await;
            fake.delay.set(delay_ms * MS);
            send_pipelines(&mut client, "SET", 2).await;
        });
    }
}

#[test]
fn held_pipeline_counts_as_overload_only_if_permits_are_lacking() {
    for (requests_max, is_overloaded) in [(16, true), (2048, false)] {
        run(Config { requests_max, ..Config::default() }, async |connect, fake| {
            shop(connect(), 1).await;
            let client = connect();
            let store = client.session.store().clone();
            fake.delay.set(100 * MS);
            let observe = async {
                sleep(150 * MS).await;
                assert_eq!(store.has_admission_queue(), is_overloaded);
            };
            join(import(client, "SET", 1), observe).await;
            assert!(!store.has_admission_queue());
        });
    }
}
