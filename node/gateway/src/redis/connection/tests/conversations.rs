//! Tests with a client that reads replies before it sends more: the state that errors leave, the codes that
//! libraries retry on, and the time limits. Time is virtual.

use super::{Fault, RedisConnection, coordinator};
use crate::config::{Conditional, Config};
use crate::redis::session::{RedisService, Session};
use crate::store::fake::{self, FakeNode};
use anser_model::ring::{Change, ChangeId, Properties, Record};
use anser_model::{Key, KeyspaceId, KeyspaceName};
use anser_proto::client::{ClientRequest, Failure};
use std::rc::Rc;
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader, DuplexStream};
use tokio::time::{Instant, sleep, timeout};

/// The default timeout of redis-py and go-redis.
const CLIENT_TIMEOUT: Duration = Duration::from_secs(5);
const SLOW: Duration = Duration::from_millis(1500);
const HEALTHY: Fault = |_, _| None;

pub(super) struct Client {
    pub stream: BufReader<DuplexStream>,
    pub session: Rc<Session>,
}

impl Client {
    pub async fn send(&mut self, input: &str) {
        self.stream.write_all(input.as_bytes()).await.unwrap();
    }

    pub async fn line(&mut self) -> String {
        let mut line = String::new();
        timeout(CLIENT_TIMEOUT, self.stream.read_line(&mut line))
            .await
            .expect("the client timed out")
            .unwrap();
        line.trim_end().to_owned()
    }

    /// The first words of the next `count` lines.
    async fn words(&mut self, count: usize) -> Vec<String> {
        let mut words = Vec::new();
        for _ in 0..count {
            words.extend(self.line().await.split(' ').next().map(str::to_owned));
        }
        words
    }

    /// Sends a pipeline, and asserts the first word of each line of its replies.
    pub async fn expect(&mut self, input: &str, words: &str) {
        self.send(input).await;
        assert_eq!(self.words(words.split(' ').count()).await.join(" "), words, "{input:?}");
    }
}

/// Runs a test, which can open connections, against a node that has no ring record yet.
fn start(fault: Fault, test: impl AsyncFnOnce(&dyn Fn() -> Client, &FakeNode)) {
    start_with(fake::config(), fault, test);
}

/// Like [`start`], with other settings.
pub(super) fn start_with(
    config: Config,
    fault: Fault,
    test: impl AsyncFnOnce(&dyn Fn() -> Client, &FakeNode),
) {
    fake::run_with(config, coordinator(fault), async |store, caller, fake| {
        let service = Rc::new(RedisService::new(store.clone()));
        let connect = || {
            let (near, far) = tokio::io::duplex(1 << 20);
            let client = service.clients.add(store.config().reported_address());
            let connection = RedisConnection::new(
                Session::new(service.clone(), client, Some(caller.clone())),
                far,
                store.sockets().watch_nothing(),
            );
            let session = connection.session.clone();
            tokio::task::spawn_local(connection.run());
            Client { stream: BufReader::new(near), session }
        };
        test(&connect, fake).await;
    });
}

/// Runs a test with one connection to a node that serves.
fn converse(fault: Fault, test: impl AsyncFnOnce(&mut Client, &FakeNode)) {
    start(fault, async |connect, fake| {
        fake.join(fake::record());
        test(&mut connect(), fake).await;
    });
}

pub(super) fn record_with(keyspace: &str) -> Record {
    let name = KeyspaceName::new(keyspace).unwrap();
    let change = Change::CreateKeyspace { name, properties: Properties::default() };
    fake::record().next(ChangeId(1), &change).unwrap().unwrap()
}

/// The keyspace and key of each request.
fn targets(fake: &FakeNode) -> Vec<String> {
    let target = |request: &ClientRequest| match request {
        ClientRequest::Execute(execute) => format!("{}/{}", execute.keyspace, execute.key),
        other => panic!("{other:?}"),
    };
    fake.batches.borrow().iter().flatten().map(target).collect()
}

#[test]
fn select_on_a_starting_node_applies_once_it_serves() {
    for (select, keyspace) in [("SELECT 1\n", "db1"), ("SELECT 20\n", "db20")] {
        start(HEALTHY, async |connect, fake| {
            let mut client = connect();
            client.expect(select, "-LOADING").await;
            fake.join(record_with(keyspace));
            client.expect("SET k v\n", "+OK").await;
            assert_eq!(targets(fake), [format!("{keyspace}/k")]);
        });
    }
}

#[test]
fn commands_fail_while_the_selected_keyspace_is_missing() {
    converse(HEALTHY, async |client, fake| {
        client.expect("SELECT 1\nSET k v\nFLUSHDB\n", "-ERR -ERR -ERR").await;
        fake.join(record_with("db1"));
        client.expect("SET k v\n", "+OK").await;
        assert_eq!(targets(fake), ["db1/k"]);
    });
}

#[test]
fn index_that_redis_rejects_changes_nothing() {
    converse(HEALTHY, async |client, fake| {
        client.expect("WATCH k\nSELECT 16\nSELECT -1\nSELECT x\n", "+OK -ERR -ERR -ERR").await;
        client.expect("MULTI\nINCR k\nEXEC\n", "+OK +QUEUED *1 :1").await;
        assert_eq!(targets(fake), ["default/k"; 2]);
    });
}

#[test]
fn ping_and_info_report_a_node_that_does_not_serve() {
    start(HEALTHY, async |connect, fake| {
        let mut client = connect();
        for (is_serving, pong, loading) in
            [(false, "-LOADING", "loading:1"), (true, "+PONG", "loading:0"), (false, "-LOADING", "loading:1")]
        {
            fake.is_serving.set(is_serving);
            client.expect("PING\n", pong).await;
            client.send("INFO persistence\n").await;
            assert_eq!(client.words(5).await[2], loading);
            sleep(Duration::from_millis(100)).await;
        }
    });
}

#[test]
fn connection_that_has_written_never_gets_loading() {
    let fault: Fault = |key, _| (key == b"lost").then_some(Failure::NotReady);
    converse(fault, async |client, fake| {
        client.expect("INCR lost\n", "-NOREPLICAS").await;
        sleep(SLOW).await;
        fake.is_serving.set(false);
        client.expect("GET a\nINCR lost\n", "$-1 -LOADING").await;
        client.expect("INCR a\nINCR lost\n", ":1 -TRYAGAIN").await;
        client.expect("INCR lost\n", "-TRYAGAIN").await;
    });
}

#[test]
fn failed_login_invites_a_retry_unless_its_pipeline_has_written() {
    converse(HEALTHY, async |client, _| {
        client.expect("INCR a\nAUTH web wrong\n", ":1 -ERR").await;
        client.expect("AUTH web wrong\n", "-WRONGPASS").await;
    });
}

#[test]
fn failed_watch_aborts_only_a_transaction_that_was_pipelined_behind_it() {
    const TRANSACTION: &str = "MULTI\nINCR n\nEXEC\n";
    let fault: Fault = |key, _| (key == b"down").then_some(Failure::Unavailable { needed: 2, alive: 1 });
    let long_key = format!("WATCH {}\n", "k".repeat(20_000));
    for (watch, code) in
        [("WATCH down\n", "-NOREPLICAS"), ("WATCH a b\n", "-ERR"), ("WATCH\n", "-ERR"), (&long_key, "-ERR")]
    {
        converse(fault, async |client, _| {
            client.expect(&format!("{watch}{TRANSACTION}"), "-ERR +OK +QUEUED -EXECABORT").await;
            client.expect(&format!("{watch}WATCH n\nMULTI\n"), "-ERR +OK +OK").await;
            client.expect("INCR n\nEXEC\n", "+QUEUED -EXECABORT").await;
            client.expect(watch, code).await;
            client.expect(TRANSACTION, "+OK +QUEUED *1 :1").await;
            client.expect(&format!("{watch}UNWATCH\n{TRANSACTION}"), "-ERR +OK +OK +QUEUED *1 :2").await;
        });
    }
}

#[test]
fn failed_watch_aborts_a_transaction_that_is_read_later() {
    converse(HEALTHY, async |client, _| {
        client.send("WATCH a b\n").await;
        sleep(Duration::from_millis(10)).await;
        client.expect("MULTI\nINCR n\nEXEC\n", "-ERR +OK +QUEUED -EXECABORT").await;
        // Lines of 8 bytes, so that every read ends between two commands.
        client.send(&format!("WATCH  \n{}MULTI\nINCR n\nEXEC\n", "PING   \n".repeat(20_000))).await;
        assert_eq!(client.words(20_004).await.last().unwrap(), "-EXECABORT");
    });
}

#[test]
fn failed_watch_keeps_the_earlier_one() {
    converse(HEALTHY, async |client, _| {
        client.expect("WATCH n\nWATCH other\n", "+OK -ERR").await;
        client.expect("MULTI\nINCR n\nEXEC\n", "+OK +QUEUED *1 :1").await;
        client.expect("WATCH n\nWATCH other\nINCR n\n", "+OK -ERR :2").await;
        client.expect("MULTI\nINCR n\nEXEC\n", "+OK +QUEUED *-1").await;
    });
}

#[test]
fn command_that_waits_for_admission_fails_before_its_client_times_out() {
    for (input, words) in [
        ("INCR n\n", "-TRYAGAIN"),
        ("MULTI\nINCR n\nEXEC\n", "+OK +QUEUED -TRYAGAIN"),
        ("WATCH n\n", "-TRYAGAIN"),
        ("DBSIZE\n", "-TRYAGAIN"),
    ] {
        start(HEALTHY, async |connect, fake| {
            fake.join(fake::record());
            fake.delay.set(SLOW);
            let mut others = Vec::from_iter((0..30).map(|_| connect()));
            for (key, other) in others.iter_mut().enumerate() {
                other.send(&format!("INCR other{key}\n")).await;
            }
            sleep(Duration::from_millis(1)).await;
            connect().expect(input, words).await;
            sleep(CLIENT_TIMEOUT * 10).await;
            assert!(targets(fake).iter().all(|target| target.starts_with("default/other")), "{input:?}");
        });
    }
}

#[test]
fn pipeline_of_slow_commands_is_answered_before_its_client_times_out() {
    for (round, lines, success) in [("INCR n\nPING\n", 2, ":"), ("MULTI\nINCR n\nEXEC\n", 3, "*1")] {
        converse(HEALTHY, async |client, fake| {
            fake.delay.set(SLOW);
            let sent = Instant::now();
            client.send(&round.repeat(10)).await;
            let words = client.words(10 * lines).await;
            assert!(sent.elapsed() < CLIENT_TIMEOUT, "{:?}", sent.elapsed());
            assert_eq!(words.iter().filter(|word| word.starts_with(success)).count(), 2, "{words:?}");
            sleep(CLIENT_TIMEOUT * 10).await;
            assert_eq!(targets(fake).len(), 2);
        });
    }
}

#[test]
fn reply_does_not_wait_for_a_slow_command_behind_it() {
    converse(HEALTHY, async |client, fake| {
        fake.delay.set(SLOW);
        let sent = Instant::now();
        client.expect("PING\nINCR n\n", "+PONG").await;
        assert!(sent.elapsed() < SLOW, "{:?}", sent.elapsed());
    });
}

#[test]
fn long_pipeline_continues_while_its_requests_succeed_promptly() {
    converse(HEALTHY, async |client, fake| {
        fake.delay.set(Duration::from_millis(500));
        client.send(&"INCR n\nPING\n".repeat(40)).await;
        assert_eq!(client.words(80).await[78], ":40");
    });
}

/// A block with one command for each of 1,000 keys.
fn block_of(command: &str) -> String {
    let commands: String = (0..1000).map(|key| format!("{command} {key}\n")).collect();
    format!("MULTI\n{commands}EXEC\n")
}

#[test]
fn block_that_only_reads_is_answered_before_its_client_times_out() {
    converse(HEALTHY, async |client, fake| {
        fake.delay.set(Duration::from_millis(50));
        client.send(&block_of("GET")).await;
        assert_eq!(client.words(1002).await.last().unwrap(), "-TRYAGAIN");
    });
}

#[test]
fn block_that_has_written_continues_while_it_advances() {
    converse(HEALTHY, async |client, fake| {
        fake.delay.set(Duration::from_millis(50));
        client.send(&block_of("INCR")).await;
        sleep(CLIENT_TIMEOUT * 3).await;
        assert_eq!(client.words(2002).await[1002..], [":1"; 1000]);
    });
}

#[test]
fn block_is_not_prolonged_once_its_client_may_have_given_up() {
    for has_stalled in [false, true] {
        converse(HEALTHY, async |client, fake| {
            fake.delay.set(Duration::from_millis(50));
            client.send(&block_of("INCR")).await;
            sleep(Duration::from_secs(1)).await;
            match has_stalled {
                true => fake.stall(CLIENT_TIMEOUT),
                false => client.stream.shutdown().await.unwrap(),
            }
            sleep(CLIENT_TIMEOUT * 3).await;
            assert!(targets(fake).len() < 500, "{has_stalled}");
        });
    }
}

#[test]
fn block_sends_many_small_writes_at_once_and_fewer_reads_or_large_writes() {
    let large = "x".repeat(40_000);
    for (command, value, expected) in
        [("SET", "v", 256), ("GET", "", 64), ("GETSET", "v", 64), ("SET", &large, 128)]
    {
        let config = Config { conditional: Conditional::BestEffort, ..Config::default() };
        start_with(config, HEALTHY, async |connect, fake| {
            fake.join(fake::record());
            fake.is_holding.set(true);
            let commands: String = (0..300).map(|key| format!("{command} {key} {value}\n")).collect();
            let mut client = connect();
            client.send(&format!("MULTI\n{commands}EXEC\n")).await;
            sleep(Duration::from_secs(1)).await;
            assert_eq!(targets(fake).len(), expected, "{command}");
        });
    }
}

#[test]
fn blocking_does_not_count_as_waiting() {
    converse(HEALTHY, async |client, _| {
        client.expect("BLPOP jobs 4\nINCR n\n", "*-1 :1").await;
    });
}

#[test]
fn wait_for_the_lock_of_a_key_ends_at_the_time_limit() {
    converse(HEALTHY, async |client, fake| {
        let session = client.session.clone();
        let key = Key::new("n").unwrap();
        let lock = session.service.key_locks.find(session.keyspace().unwrap().id, &key);
        let _held = lock.acquire().await;
        // Too many commands for one request, so they need the lock.
        client.send(&format!("MULTI\n{}EXEC\n", "INCR n\n".repeat(300))).await;
        assert_eq!(client.words(302).await.last().unwrap(), "-TRYAGAIN");
        assert!(targets(fake).is_empty());
    });
}

#[test]
fn slow_replicas_are_not_reported_as_missing() {
    let fault: Fault = |key, _| match key {
        b"read" => Some(Failure::Unknown { acked: 1, needed: 2 }),
        _ => Some(Failure::Unavailable { needed: 2, alive: 1 }),
    };
    converse(fault, async |client, fake| {
        client.expect("INCR update\n", "-NOREPLICAS").await;
        fake.delay.set(Duration::from_millis(2000));
        for input in ["GET read\n", "INCR update\n"] {
            client.send(input).await;
            let line = client.line().await;
            assert!(line.starts_with("-TRYAGAIN timed out: 1 of the 2 required replicas answered"), "{line}");
        }
    });
}

#[test]
fn fast_writer_of_a_collection_is_slowed_and_other_writes_keep_their_time_limit() {
    start(HEALTHY, async |connect, fake| {
        let mut record = fake::record();
        record.linearizable.insert(KeyspaceId(1));
        fake.join(record);
        let mut writer = connect();
        for number in 0..10 {
            writer.expect(&format!("SADD large {number}{}\n", "x".repeat(30_000)), ":1").await;
        }
        let rewrite = format!("HSET small blob {}\n", "x".repeat(30_000));
        for added in [":1"].into_iter().chain([":0"; 10]) {
            writer.expect(&rewrite, added).await;
        }
        fake.is_holding.set(true);
        writer.send("SADD large a\nSADD large b\n").await;
        sleep(Duration::from_secs(1)).await;
        writer.send("SADD large c\n").await;
        connect().expect("HINCRBY small count 1\n", "-UNKNOWN").await;
        sleep(Duration::from_secs(20)).await;
        fake.release();
        assert_eq!(writer.words(3).await, [":1"; 3]);
    });
}

#[test]
fn slow_delete_of_many_keys_continues_while_its_client_is_connected() {
    for (has_left, expected) in [(false, ":0"), (true, "-UNKNOWN")] {
        start_with(Config::default(), HEALTHY, async |connect, fake| {
            fake.join(fake::record());
            fake.delay.set(SLOW);
            let keys: String = (0..1500).map(|key| format!(" {key}")).collect();
            let mut client = connect();
            client.send(&format!("DEL{keys}\n")).await;
            if has_left {
                client.stream.shutdown().await.unwrap();
            }
            sleep(CLIENT_TIMEOUT).await;
            assert_eq!(client.words(1).await, [expected]);
        });
    }
}

#[test]
fn only_a_long_delete_repeats_a_part_that_failed_without_effect() {
    use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
    static ATTEMPTS: AtomicUsize = AtomicUsize::new(0);
    let fault: Fault = |key, _| {
        let failure = match key {
            b"flaky" => Failure::Unavailable { needed: 2, alive: 1 },
            b"lost" => Failure::Unknown { acked: 1, needed: 2 },
            _ => return None,
        };
        let earlier = ATTEMPTS.fetch_add(1, Relaxed);
        (key != b"flaky" || earlier < 5).then_some(failure)
    };
    for (count, last, expected, attempts) in
        [(1500, "flaky", ":0", 6), (1500, "lost", "-UNKNOWN", 1), (100, "flaky", "-UNKNOWN", 1)]
    {
        start_with(Config::default(), fault, async |connect, fake| {
            fake.join(fake::record());
            let keys: String = (0..count).map(|key| format!(" {key}")).collect();
            let mut client = connect();
            client.send(&format!("DEL{keys} {last}\n")).await;
            assert_eq!(client.words(1).await, [expected]);
        });
        assert_eq!(ATTEMPTS.swap(0, Relaxed), attempts, "{count} keys and {last}");
    }
}
