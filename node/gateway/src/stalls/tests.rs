//! Tests of the stall rule, with real sockets and both protocols. A stall is a jump of the detector's clock.
//!
//! I-365: after a stall, a Redis command that has waited starts, or one without effect runs again, only if
//! the stall was brief, the input of its connection has not ended, and its library is known to close that at
//! a timeout. Also checked by `node/gateway/src/redis/transaction/tests/outages/stalls.rs`.

use super::StallDetector;
use crate::http::{self, AllowedHosts, ApiConfig, ConnectionSource};
use crate::redis;
use crate::store::Store;
use crate::store::fake::{self, FakeNode};
use anser_model::KeyspaceId;
use anser_proto::Tick;
use anser_proto::client::{Failure, Outcome};
use std::io::Write;
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;
use tokio::io::AsyncReadExt;
use tokio::task::spawn_local;
use tokio_util::sync::CancellationToken;

const STALL: Duration = Duration::from_millis(2001);
const LONG_STALL: Duration = Duration::from_millis(30_001);
const HANDSHAKE: &str = "CLIENT SETINFO LIB-NAME redis-py\r\n";
const SET: &str = "SET a 1\r\n";
const PUT_HEAD: &str = "PUT /v1/kv/default/a HTTP/1.1\r\nHost: localhost\r\nContent-Length: 2\r\n\r\n";
const GET: &str = "GET /v1/none HTTP/1.1\r\nHost: localhost\r\n\r\n";

/// A client that sends without letting the gateway run.
struct Client(TcpStream);

impl Client {
    fn connect(address: SocketAddr) -> Client {
        let stream = TcpStream::connect(address).unwrap();
        stream.set_nodelay(true).unwrap();
        stream.set_nonblocking(true).unwrap();
        Client(stream)
    }

    fn send(&mut self, input: &str) {
        self.0.write_all(input.as_bytes()).unwrap();
    }

    /// The next output; empty once the gateway has closed the connection.
    async fn receive(&mut self) -> String {
        let mut stream = tokio::net::TcpStream::from_std(self.0.try_clone().unwrap()).unwrap();
        let mut output = Vec::with_capacity(4096);
        stream.read_buf(&mut output).await.unwrap();
        String::from_utf8(output).unwrap()
    }

    async fn ask(&mut self, input: &str) -> String {
        self.send(input);
        self.receive().await
    }

    /// The next `count` lines of output.
    async fn lines(&mut self, count: usize) -> Vec<String> {
        let mut output = String::new();
        while output.lines().count() < count {
            let more = self.receive().await;
            assert_ne!(more, "", "the connection was closed after {output:?}");
            output += &more;
        }
        output.lines().map(str::to_owned).collect()
    }

    async fn expect_refusal(&mut self) {
        let response = self.receive().await;
        assert!(response.starts_with("HTTP/1.1 503") && response.contains("connection: close"), "{response}");
    }
}

fn listen() -> (TcpListener, SocketAddr) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    listener.set_nonblocking(true).unwrap();
    let address = listener.local_addr().unwrap();
    (listener, address)
}

fn serve_redis(store: &Store) -> SocketAddr {
    let (listener, address) = listen();
    let shared = redis::SharedRedis::new(store.shared(), 1);
    spawn_local(redis::serve(shared, Some(listener), store.clone(), std::future::pending()));
    address
}

fn serve_http(store: &Store) -> SocketAddr {
    let (listener, address) = listen();
    let hosts = AllowedHosts::new(address, &address.to_string().parse().unwrap(), None);
    let config = ApiConfig {
        address,
        shares_console: false,
        connections_max: 10,
        hosts,
        idle_timeout: Duration::from_secs(60),
    };
    spawn_local(http::serve(
        http::SharedHttp::new(config, store.config(), 1),
        Some(ConnectionSource::Listener(listener)),
        store.clone(),
        CancellationToken::new(),
    ));
    address
}

fn requests(fake: &FakeNode) -> usize {
    fake.batches.borrow().iter().map(Vec::len).sum()
}

/// Runs a test in real time, since virtual time would skip ahead while the kernel delivers.
fn run(test: impl AsyncFnOnce(&Store, &FakeNode)) {
    fake::run(
        |_| fake::done(),
        async |store, _, fake| {
            tokio::time::resume();
            tokio::time::timeout(Duration::from_secs(60), test(store, fake)).await.unwrap();
        },
    );
}

async fn until(condition: impl Fn() -> bool) {
    while !condition() {
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
}

#[test]
fn only_a_gap_between_heartbeats_is_a_stall() {
    let now = Arc::new(AtomicU64::new(1));
    let clock = now.clone();
    let detector = StallDetector::new(move || Tick(clock.load(Relaxed)));
    for _ in 0..5 {
        now.fetch_add(2_000_000, Relaxed);
        detector.heartbeat();
    }
    assert!(!detector.has_ended_within_ms(60_000));

    now.fetch_add(2_000_001, Relaxed);
    let end = Tick(now.load(Relaxed));
    assert_eq!(detector.last_end(), end, "no heartbeat is needed to report it");
    now.fetch_add(1_000_000, Relaxed);
    assert_eq!(detector.last_end(), end);
    assert_eq!([1000, 1001].map(|ms| detector.has_ended_within_ms(ms)), [false, true]);
}

#[test]
fn stalls_in_close_succession_count_as_one() {
    for (running_us, is_brief) in [(999_999, false), (1_000_000, true)] {
        let now = Arc::new(AtomicU64::new(1));
        let clock = now.clone();
        let detector = StallDetector::new(move || Tick(clock.load(Relaxed)));
        for elapsed_us in [20_000_000, running_us, 20_000_000] {
            assert!(detector.was_brief());
            now.fetch_add(elapsed_us, Relaxed);
            detector.heartbeat();
        }
        assert_eq!(detector.was_brief(), is_brief, "{running_us}");
    }
}

#[test]
fn redis_input_that_waited_long_closes_its_connection_and_idle_ones_stay_open() {
    run(async |store, fake| {
        let address = serve_redis(store);
        let mut clients = [(); 3].map(|()| Client::connect(address));
        for client in &mut clients {
            assert_eq!(client.ask("PING\r\n").await, "+PONG\r\n");
        }
        let [first, second, idle] = &mut clients;
        assert_eq!(first.ask(HANDSHAKE).await, "+OK\r\n");
        let mut queued = [(); 2].map(|()| Client::connect(address));
        let mut waiting: Vec<&mut Client> = queued.iter_mut().chain([first, second]).collect();
        waiting.iter_mut().for_each(|client| client.send(SET));
        fake.stall(LONG_STALL);
        for client in waiting {
            assert_eq!(client.receive().await, "");
        }
        assert_eq!(requests(fake), 0);
        assert_eq!(idle.ask(SET).await, "+OK\r\n");
        assert_eq!(Client::connect(address).ask(SET).await, "+OK\r\n");
    });
}

#[test]
fn redis_input_that_waited_briefly_runs_only_if_its_client_is_connected() {
    run(async |store, fake| {
        let address = serve_redis(store);
        let [mut patient, mut gone] = [(); 2].map(|()| Client::connect(address));
        for client in [&mut patient, &mut gone] {
            assert_eq!(client.ask(HANDSHAKE).await, "+OK\r\n");
        }
        let [mut queued, mut queued_gone, mut hasty] = [(); 3].map(|()| Client::connect(address));
        patient.send(SET);
        queued.send(HANDSHAKE);
        hasty.send(&format!("{HANDSHAKE}{SET}"));
        // The end lies behind more input than one read takes.
        for client in [&mut gone, &mut queued_gone] {
            client.send(&SET.repeat(2000));
            client.0.shutdown(Shutdown::Write).unwrap();
        }
        fake.stall(STALL);
        for client in [&mut gone, &mut queued_gone, &mut hasty] {
            assert_eq!(client.receive().await, "");
        }
        for client in [&mut patient, &mut queued] {
            assert_eq!(client.receive().await, "+OK\r\n");
            assert_eq!(client.ask("PING\r\n").await, "+PONG\r\n");
        }
        assert_eq!(requests(fake), 1);
    });
}

#[test]
fn redis_input_that_waited_never_runs_if_its_library_may_have_given_up_silently() {
    run(async |store, fake| {
        let address = serve_redis(store);
        for (library, expected) in [("SE.Redis", ""), ("unknown", ""), ("redis-py(rq)", "+OK\r\n")] {
            let mut client = Client::connect(address);
            assert_eq!(client.ask(&format!("CLIENT SETINFO LIB-NAME {library}\r\n")).await, "+OK\r\n");
            client.send(SET);
            fake.stall(STALL);
            assert_eq!(client.receive().await, expected, "{library}");
        }
        assert_eq!(requests(fake), 1);
    });
}

#[test]
fn enqueue_of_a_worker_that_has_waited_runs_although_its_client_has_left() {
    // Its traceback exceeds the first read.
    let retry = &format!(r#"{{"traceback":"{}","requeue_timestamp":1}}"#, "line".repeat(5000))[..];
    for (message, stall, further_input, expected) in [
        (retry, STALL, "", ":1\r\n"),
        (retry, LONG_STALL, "", ":1\r\n"),
        (retry, STALL, SET, ""),
        ("new", STALL, "", ""),
    ] {
        run(async |store, fake| {
            let mut record = fake::record();
            record.linearizable.insert(KeyspaceId(1));
            fake.join(record);
            let mut worker = Client::connect(serve_redis(store));
            worker.ask(HANDSHAKE).await;
            let arguments = "enqueue 5 default 1b4e28ba-2fa1-41d2-883f-0016d3cca427 60 60 0 99";
            worker.send(&format!("EVAL 'return 1' 0 {arguments} '{message}'\r\n{further_input}"));
            worker.0.shutdown(Shutdown::Write).unwrap();
            fake.stall(stall);
            assert_eq!(worker.receive().await, expected, "{} bytes, {stall:?}", message.len());
        });
    }
}

#[test]
fn first_input_long_after_a_stall_is_fresh() {
    run(async |store, fake| {
        let address = serve_redis(store);
        let mut idle = Client::connect(address);
        assert_eq!(idle.ask("PING\r\n").await, "+PONG\r\n");
        fake.stall(STALL);
        store.sockets().detector().heartbeat();
        // The woken tasks run before this timer.
        tokio::time::sleep(Duration::from_millis(1)).await;
        assert_eq!(idle.ask(SET).await, "+OK\r\n");
        assert_eq!(Client::connect(address).ask(SET).await, "+OK\r\n");
    });
}

#[test]
fn running_command_is_answered_after_a_long_stall_and_those_behind_it_never_start() {
    for waiting in ["", "SET a 2\r\n", "MULTI\r\nSET c 1\r\nEXEC\r\n"] {
        run(async |store, fake| {
            let mut client = Client::connect(serve_redis(store));
            fake.is_holding.set(true);
            client.send(SET);
            until(|| requests(fake) == 1).await;
            client.send("SET b 1\r\n");
            until(|| requests(fake) == 2).await;
            client.send(waiting);
            let sent_bytes = (2 * SET.len() + waiting.len()) as u64;
            until(|| store.metrics().total(|totals| &totals.input_bytes) == sent_bytes).await;
            fake.stall(LONG_STALL);
            store.sockets().detector().heartbeat();
            // The first key becomes free while the connection still awaits the second.
            for _ in 0..2 {
                fake.release_oldest();
                assert_eq!(client.receive().await, "+OK\r\n");
            }
            assert_eq!(requests(fake), 2, "{waiting:?}");
            if waiting.is_empty() {
                assert_eq!(client.ask("PING\r\n").await, "+PONG\r\n");
            } else {
                assert_eq!(client.receive().await, "");
            }
        });
    }
}

#[test]
fn request_that_waited_for_admission_starts_only_after_a_brief_stall_for_a_connected_client() {
    for (stall, has_left, starts) in [(STALL, false, true), (STALL, true, false), (LONG_STALL, false, false)]
    {
        run(async |store, fake| {
            let address = serve_redis(store);
            let [mut other, mut client] = [address; 2].map(Client::connect);
            assert_eq!(client.ask(HANDSHAKE).await, "+OK\r\n");
            fake.is_holding.set(true);
            other.send("SET a 1\r\nSET b 1\r\nSET c 1\r\nSET d 1\r\n");
            until(|| requests(fake) == store.config().requests_max).await;
            client.send("SET e 1\r\n");
            until(|| store.has_admission_queue()).await;
            if has_left {
                client.0.shutdown(Shutdown::Write).unwrap();
            }
            fake.stall(stall);
            fake.release();
            assert_eq!(other.lines(4).await, ["+OK"; 4]);
            assert_eq!(client.lines(1).await == ["+OK"], starts, "{stall:?} {has_left}");
            assert_eq!(requests(fake), store.config().requests_max + usize::from(starts));
        });
    }
}

#[test]
fn update_in_doubt_is_not_repeated_after_a_stall() {
    fake::run(
        |_| fake::reply(Outcome::Failed(Failure::Unknown { acked: 1, needed: 2 })),
        async |store, _, fake| {
            tokio::time::resume();
            let mut client = Client::connect(serve_redis(store));
            fake.is_holding.set(true);
            client.send("HSET a field 1\r\n");
            until(|| requests(fake) == 1).await;
            fake.stall(STALL);
            fake.release();
            let reply = client.receive().await;
            assert!(reply.starts_with("-UNKNOWN"), "{reply}");
            assert_eq!(requests(fake), 1);
        },
    );
}

#[test]
fn http_request_that_waited_is_refused_and_idle_connections_stay_open() {
    run(async |store, fake| {
        let address = serve_http(store);
        let mut clients = [(); 4].map(|()| Client::connect(address));
        let [sending, open, bodiless, idle] = &mut clients;
        sending.send(PUT_HEAD);
        for client in [&mut *open, &mut *bodiless, &mut *idle] {
            assert!(client.ask(GET).await.starts_with("HTTP/1.1 404"));
        }
        let mut queued = Client::connect(address);
        sending.send("xy");
        open.send(&format!("{PUT_HEAD}xy"));
        queued.send(&format!("{PUT_HEAD}xy"));
        bodiless.send("DELETE /v1/kv/default/a HTTP/1.1\r\nHost: localhost\r\n\r\n");
        fake.stall(STALL);
        for client in [sending, open, bodiless, &mut queued] {
            client.expect_refusal().await;
        }
        assert_eq!(requests(fake), 0);
        assert!(idle.ask(GET).await.starts_with("HTTP/1.1 404"));
    });
}
