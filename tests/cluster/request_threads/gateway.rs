//! The limits, caches, queues and gauges of the Redis gateway and the HTTP API belong to the whole node.
//!
//! Each check starts without connections, and opens at least one for each thread. They share one node.

use crate::redis::{AVAILABLE, Connection, Gateways, LINEARIZABLE, Reply};
use anser_testkit::api_client::Http;
use anser_testkit::{SOON, Setup, Signal, signal, wait_for};
use std::collections::BTreeSet;

const THREADS: usize = 8;
/// No multiple of the threads, so that equal shares for each thread would not add up to it.
const CONNECTIONS_MAX: usize = 12;
/// Watches may take three quarters of the API's connections.
const WATCHES_MAX: usize = 9;
const SETTINGS: &[(&str, &str)] = &[
    ("ANSER_LIMITS_REQUEST_THREADS", "8"),
    ("ANSER_REDIS_MAX_CONNECTIONS", "12"),
    ("ANSER_API_MAX_CONNECTIONS", "12"),
];

#[test]
fn gateway_on_eight_threads_acts_as_one() {
    let gateways =
        Gateways::start_as(Setup { words: &["--nodes", "1"], settings: SETTINGS, ..Setup::default() });
    redis_connections_share_a_limit(&gateways);
    http_connections_and_watches_share_their_limits(&gateways);
    every_client_lists_all_clients(&gateways);
    scripts_share_a_cache(&gateways);
    blocked_pops_are_served_in_order_of_arrival(&gateways);
    contended_scripts_and_blocks_share_commits(&gateways);
    subscribers_are_counted_and_receive_in_order(&gateways);
    gauge_adds_up_the_buffers(&gateways);
    shutdown_answers_every_connection(&gateways);
}

fn metric(gateways: &Gateways, name: &str) -> usize {
    gateways.cluster.nodes[0].metric(name, &[]) as usize
}

fn wait_gauge(gateways: &Gateways, name: &str, value: usize) {
    wait_for(&format!("{name} is {value}"), SOON, || metric(gateways, name) == value);
}

fn wait_info(connection: &mut Connection, field: &str, value: usize) {
    let line = format!("\n{field}:{value}\r");
    wait_for(line.trim(), SOON, || connection.run("INFO").to_string().contains(&line));
}

/// Opens Redis connections once all earlier ones have closed, so that they are spread over the threads.
fn spread(gateways: &Gateways, count: usize, database: u32) -> Vec<Connection> {
    wait_gauge(gateways, "anser_redis_connections", 0);
    (0..count).map(|_| gateways.connect(0, database)).collect()
}

fn redis_connections_share_a_limit(gateways: &Gateways) {
    let mut clients = spread(gateways, CONNECTIONS_MAX, AVAILABLE);
    assert_eq!(Connection::open(gateways.address(0)).reply(), "-ERR max number of clients reached");
    wait_gauge(gateways, "anser_redis_connections", CONNECTIONS_MAX);
    for client in &mut clients {
        wait_info(client, "connected_clients", CONNECTIONS_MAX);
    }
    clients.pop();
    wait_gauge(gateways, "anser_redis_connections", CONNECTIONS_MAX - 1);
    gateways.connect(0, AVAILABLE).expect("PING", "PONG");
}

fn http_connections_and_watches_share_their_limits(gateways: &Gateways) {
    let open = || Http::open(gateways.cluster.nodes[0].http);
    let mut clients = Vec::new();
    for nth in 0..CONNECTIONS_MAX {
        let mut client = open();
        client.get("watch/default/k").expect(if nth < WATCHES_MAX { 200 } else { 503 });
        clients.push(client);
    }
    open().get("kv/default/k").refused(503, "too many connections");
    wait_gauge(gateways, "anser_api_connections", CONNECTIONS_MAX);
    wait_gauge(gateways, "anser_api_watches", WATCHES_MAX);
    drop(clients);
    wait_gauge(gateways, "anser_api_connections", 0);
    wait_gauge(gateways, "anser_api_watches", 0);
}

fn every_client_lists_all_clients(gateways: &Gateways) {
    let mut clients = spread(gateways, THREADS, AVAILABLE);
    let mut ids = BTreeSet::new();
    for client in &mut clients {
        let id = client.run("CLIENT ID").to_string();
        client.expect(&format!("CLIENT SETNAME client{id}"), "OK");
        ids.insert(id);
    }
    assert_eq!(ids.len(), THREADS, "{ids:?}");
    for client in &mut clients {
        let list = client.run("CLIENT LIST").to_string();
        let lines: Vec<&str> = list.trim_matches('"').lines().collect();
        assert_eq!(lines.len(), THREADS, "{list}");
        for id in &ids {
            let line = lines.iter().find(|line| line.starts_with(&format!("id={id} ")));
            assert!(line.is_some_and(|line| line.contains(&format!(" name=client{id} "))), "{id}: {list}");
        }
    }
}

fn scripts_share_a_cache(gateways: &Gateways) {
    let mut clients = spread(gateways, THREADS, AVAILABLE);
    let sha = clients[1].call(&["SCRIPT", "LOAD", "return 7"]).to_string().replace('"', "");
    let call = format!("EVALSHA {sha} 0");
    for client in &mut clients {
        client.expect(&call, "7");
    }
    clients[2].expect("SCRIPT FLUSH", "OK");
    for client in &mut clients {
        client.run(&call).is_error("NOSCRIPT", "");
    }
}

fn blocked_pops_are_served_in_order_of_arrival(gateways: &Gateways) {
    // Unlike the order of the connections, and so of their threads.
    const ARRIVALS: [usize; THREADS] = [5, 2, 7, 0, 3, 6, 1, 4];
    let mut workers = spread(gateways, THREADS, LINEARIZABLE);
    let mut producer = gateways.connect(0, LINEARIZABLE);
    for (earlier, worker) in ARRIVALS.into_iter().enumerate() {
        workers[worker].send(&["BLPOP jobs 0"]);
        wait_info(&mut producer, "blocked_clients", earlier + 1);
    }
    for (job, worker) in ARRIVALS.into_iter().enumerate() {
        producer.expect(&format!("RPUSH jobs {job}"), "1");
        assert_eq!(workers[worker].reply().to_string(), format!(r#"["jobs", "{job}"]"#));
    }
    wait_info(&mut producer, "blocked_clients", 0);
}

/// Each thread has one call at a time, so only a batch across threads can save a commit.
fn contended_scripts_and_blocks_share_commits(gateways: &Gateways) {
    let script = ["EVAL return{redis.call('INCR',KEYS[1]),redis.call('INCR',KEYS[2])} 2 left right"];
    let block = ["MULTI", "INCR left", "INCR right", "EXEC"];
    let mut clients = spread(gateways, THREADS, LINEARIZABLE);
    let mut calls = 0;
    for lines in [script.as_slice(), block.as_slice()] {
        wait_for("calls share a commit", SOON, || {
            let before = metric(gateways, "anser_transaction_commits_total");
            for client in &mut clients {
                client.send(lines);
            }
            let mut results = BTreeSet::new();
            for client in &mut clients {
                let replies: Vec<Reply> = lines.iter().map(|_| client.reply()).collect();
                results.insert(replies.last().unwrap().to_string());
            }
            let expected = (calls + 1..=calls + THREADS).map(|count| format!("[{count}, {count}]"));
            assert_eq!(results, BTreeSet::from_iter(expected), "each call is atomic, and applies once");
            calls += THREADS;
            let commits = metric(gateways, "anser_transaction_commits_total") - before;
            (1..=THREADS / 2).contains(&commits)
        });
    }
}

fn subscribers_are_counted_and_receive_in_order(gateways: &Gateways) {
    const PUBLISHERS: usize = CONNECTIONS_MAX - THREADS;
    const MESSAGES: usize = 50;
    let mut subscribers = spread(gateways, CONNECTIONS_MAX, AVAILABLE);
    let mut publishers = subscribers.split_off(THREADS);
    wait_for("the node has pub/sub", SOON, || publishers[0].run("PUBSUB NUMPAT") == "0");
    for subscriber in &mut subscribers {
        subscriber.expect("SUBSCRIBE news", r#"["subscribe", "news", 1]"#);
    }
    for (nth, publisher) in publishers.iter_mut().enumerate() {
        publisher.expect("PUBSUB NUMSUB news", &format!(r#"["news", {THREADS}]"#));
        let numbers = nth * MESSAGES..(nth + 1) * MESSAGES;
        let lines: Vec<String> = numbers.map(|number| format!("PUBLISH news {number}")).collect();
        assert_eq!(publisher.pipeline(&lines), vec![Reply::Integer(THREADS as i64); MESSAGES]);
    }
    for subscriber in &mut subscribers {
        for number in 0..PUBLISHERS * MESSAGES {
            assert_eq!(subscriber.reply().to_string(), format!(r#"["message", "news", "{number}"]"#));
        }
    }
    drop(subscribers);
    wait_for("the subscriptions have ended", SOON, || publishers[1].run("PUBLISH news late") == "0");
}

fn gauge_adds_up_the_buffers(gateways: &Gateways) {
    const BYTES: usize = 256 << 10;
    let buffered = || metric(gateways, "anser_redis_buffer_bytes");
    let mut clients = spread(gateways, THREADS, AVAILABLE);
    for client in &mut clients {
        client.expect("MULTI", "OK");
        assert_eq!(client.call(&["SET", "queued", &"x".repeat(BYTES)]), "QUEUED");
    }
    wait_for("the gauge includes every connection", SOON, || buffered() >= THREADS * BYTES);
    drop(clients);
    wait_gauge(gateways, "anser_redis_buffer_bytes", 0);
}

fn shutdown_answers_every_connection(gateways: &Gateways) {
    const INCREMENTS: usize = 2_000;
    let node = &gateways.cluster.nodes[0];
    let mut watches = Vec::new();
    for _ in 0..THREADS {
        let mut watch = Http::open(node.http);
        watch.get("watch/default/k").expect(200);
        assert_eq!(watch.event().unwrap()["found"], false);
        watches.push(watch);
    }
    let mut counting = spread(gateways, CONNECTIONS_MAX, LINEARIZABLE);
    let mut blocked = counting.split_off(THREADS);
    for client in &mut blocked {
        client.send(&["BLPOP nothing 0"]);
    }
    wait_info(&mut counting[0], "blocked_clients", blocked.len());
    for (nth, client) in counting.iter_mut().enumerate() {
        client.write(format!("INCR sum{nth}\r\n").repeat(INCREMENTS).as_bytes());
    }
    for client in &mut counting {
        assert_eq!(client.reply(), "1");
    }

    let pid = node.pid();
    signal(pid, Signal::TERM);
    let mut sums = Vec::new();
    for mut client in counting {
        let replies = std::iter::from_fn(|| client.try_reply());
        sums.push(1 + replies.filter(|reply| matches!(reply, Reply::Integer(_))).count());
    }
    for mut client in blocked {
        assert_eq!(client.try_reply(), Some(Reply::Nil));
        assert_eq!(client.try_reply(), None);
    }
    for mut watch in watches {
        assert_eq!(watch.event(), None);
    }

    wait_for("the node has restarted", SOON, || node.pid() != pid);
    gateways.wait_serving(0);
    assert!(!node.log().contains("unanswered"));
    let mut reader = gateways.connect(0, LINEARIZABLE);
    for (nth, sum) in sums.into_iter().enumerate() {
        reader.expect(&format!("GET sum{nth}"), &format!("\"{sum}\""));
    }
}
