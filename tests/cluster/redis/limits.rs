//! A client that floods the gateway, or never reads, affects only its own connection.

use super::{AVAILABLE, Connection, Gateways, Reply, encode};
use anser_testkit::{SOON, Setup, Signal, resident_bytes, signal, wait_for};
use std::io::Write;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

const MIB: usize = 1 << 20;
const CONNECTIONS_MAX: usize = 12;
/// Generous, since the nodes are unoptimised. A blocked gateway would not answer at all.
const ANSWERED_WITHIN: Duration = Duration::from_secs(2);

#[test]
fn client_past_a_limit_delays_no_other_client() {
    let settings = &[("ANSER_REDIS_MAX_CONNECTIONS", "12"), ("ANSER_LIMITS_MEMORY", "512MiB")];
    let gateways = Gateways::start_as(Setup { words: &["--nodes", "1"], settings, ..Setup::default() });
    let other = &mut gateways.connect(0, AVAILABLE);
    assert_eq!(other.call(&["SET", "large", &"x".repeat(MIB)]), "OK");
    reading_client_gets_more_than_the_unread_limit(other);
    client_that_never_reads_is_closed(&gateways, other);
    flooding_client_delays_no_other(&gateways, other);
    largest_connections_are_closed_at_the_shared_limit(&gateways, other);
    transaction_queue_is_bounded(other);
    excess_connection_gets_an_error(&gateways, other);
    shutdown_answers_every_command_that_ran(&gateways);
}

#[track_caller]
fn is_served_promptly(other: &mut Connection) {
    let sent = Instant::now();
    other.expect("STRLEN nothing", "0");
    assert!(sent.elapsed() < ANSWERED_WITHIN, "answered after {:?}", sent.elapsed());
}

fn closed_for_buffers(gateways: &Gateways) -> f64 {
    gateways.cluster.nodes[0].metric("anser_redis_connections_closed_total", &[("reason", "buffers")])
}

fn reading_client_gets_more_than_the_unread_limit(connection: &mut Connection) {
    let mut lines = ["GET large"; 120];
    lines[60] = "PERSIST large";
    for (index, reply) in connection.pipeline(&lines).into_iter().enumerate() {
        assert!(index == 60 || matches!(&reply, Reply::Bulk(value) if value.len() == MIB), "{reply}");
    }
    connection.run(&format!("MGET{}", " large".repeat(100))).is_error("ERR", "80 MiB");
}

fn client_that_never_reads_is_closed(gateways: &Gateways, other: &mut Connection) {
    let mut silent = gateways.connect(0, AVAILABLE);
    silent.send(&["GET large"; 2000]);
    wait_for("the connection is closed", SOON, || {
        is_served_promptly(other);
        closed_for_buffers(gateways) == 1.0
    });
    if cfg!(target_os = "linux") {
        assert!(resident_bytes(gateways.cluster.nodes[0].pid()) < 512 << 20);
    }
    assert!(std::iter::from_fn(|| silent.try_reply()).count() < 64);
}

fn flooding_client_delays_no_other(gateways: &Gateways, other: &mut Connection) {
    let flooding = gateways.connect(0, AVAILABLE);
    let has_filled_the_socket = AtomicBool::new(false);
    std::thread::scope(|scope| {
        scope.spawn(|| std::io::copy(&mut flooding.stream(), &mut std::io::sink()));
        scope.spawn(|| {
            let commands = b"PING\r\n".repeat(100_000);
            while flooding.stream().write_all(&commands).is_ok() {
                has_filled_the_socket.store(true, Ordering::Relaxed);
            }
        });
        // Ends the two threads, also after a failure.
        let _closing = Closing(&flooding);
        wait_for("the flood has begun", SOON, || has_filled_the_socket.load(Ordering::Relaxed));
        (0..20).for_each(|_| is_served_promptly(other));
    });
}

struct Closing<'a>(&'a Connection);

impl Drop for Closing<'_> {
    fn drop(&mut self) {
        let _ = self.0.stream().shutdown(std::net::Shutdown::Both);
    }
}

fn largest_connections_are_closed_at_the_shared_limit(gateways: &Gateways, other: &mut Connection) {
    let request = encode(&["SET", "unfinished", &"x".repeat(15 * MIB)]);
    let connections: Vec<_> = (0..8).map(|_| gateways.connect(0, AVAILABLE)).collect();
    for connection in &connections {
        // The write fails if this connection is the one that is closed.
        let _ = connection.stream().write_all(&request[..request.len() - 1]);
    }
    wait_for("only 96 MiB of the requests remain", SOON, || closed_for_buffers(gateways) == 3.0);
    is_served_promptly(other);
    drop(connections);
    wait_for("the buffers are released", SOON, || {
        gateways.cluster.nodes[0].metric("anser_redis_buffer_bytes", &[]) < MIB as f64
    });
}

fn transaction_queue_is_bounded(connection: &mut Connection) {
    connection.expect("MULTI", "OK");
    let value = "x".repeat(8 * MIB);
    let replies: Vec<_> = (0..10).map(|key| connection.call(&["SET", &key.to_string(), &value])).collect();
    assert_eq!(replies[8], "QUEUED");
    replies[9].is_error("ERR", "80 MiB");
    connection.run("EXEC").is_error("EXECABORT", "80 MiB");
    connection.expect("EXISTS 0", "0");
}

fn excess_connection_gets_an_error(gateways: &Gateways, other: &mut Connection) {
    let mut wait_until_alone =
        || wait_for("one client remains", SOON, || other.run("INFO").to_string().contains("_clients:1\r"));
    wait_until_alone();
    let admitted: Vec<_> = (1..CONNECTIONS_MAX).map(|_| gateways.connect(0, AVAILABLE)).collect();
    let mut excess = Connection::open(gateways.address(0));
    assert_eq!(excess.reply(), "-ERR max number of clients reached");
    assert_eq!(excess.try_reply(), None);
    drop(admitted);
    wait_until_alone();
}

fn shutdown_answers_every_command_that_ran(gateways: &Gateways) {
    let mut blocked = gateways.connect(0, AVAILABLE);
    let mut counting = gateways.connect(0, AVAILABLE);
    blocked.send(&["PING", "BLPOP nothing 0"]);
    assert_eq!(blocked.reply(), "PONG");
    counting.write(&b"INCR sum\r\n".repeat(50_000));
    assert_eq!(counting.reply(), "1");
    let node = &gateways.cluster.nodes[0];
    let pid = node.pid();
    signal(pid, Signal::TERM);
    let last = std::iter::from_fn(|| counting.try_reply()).last().unwrap_or(Reply::Integer(1));
    assert_eq!((blocked.try_reply(), blocked.try_reply()), (Some(Reply::Nil), None));
    drop((blocked, counting));
    wait_for("the node has restarted", SOON, || node.pid() != pid);
    gateways.wait_serving(0);
    gateways.connect(0, AVAILABLE).expect("GET sum", &format!("\"{last}\""));
}
