//! Pipelines keep the order of replies, and of the commands on each key. Blocking pops wait for elements.

use super::{AVAILABLE, Connection, Gateways, LINEARIZABLE, Reply, encode};
use anser_testkit::{SOON, Setup, wait_for};
use std::net::Shutdown;
use std::time::{Duration, Instant};

#[test]
fn pipelines_keep_their_order_and_only_lone_failures_invite_a_retry() {
    let gateways = Gateways::start_as(Setup { words: &["--no-restart"], ..Setup::default() });
    for database in [AVAILABLE, LINEARIZABLE] {
        let connection = &mut gateways.connect(0, database);
        commands_on_one_key_never_overtake(connection);
        multi_key_commands_keep_their_place(connection);
        oversized_command_does_not_affect_its_neighbours(connection);
        pops_take_from_the_first_key_that_exists(connection);
        blocking_pop_waits_for_a_push(&gateways, database);
    }
    select_and_keyspace_commands_are_barriers(&mut gateways.connect(1, AVAILABLE));
    entry_wakes_readers_and_consumers_on_other_nodes(&gateways);
    disconnected_client_pops_nothing(&gateways);
    only_the_last_command_gets_a_retryable_error(&gateways);
}

fn commands_on_one_key_never_overtake(connection: &mut Connection) {
    // Exceeds both the commands of a request and the running commands of a connection.
    let lines: Vec<_> = (0..3000).map(|index| format!("INCR count:{}", index % 3)).collect();
    let sums: Vec<_> = (0..3000).map(|index| Reply::Integer(index / 3 + 1)).collect();
    assert_eq!(connection.pipeline(&lines), sums);
}

fn multi_key_commands_keep_their_place(connection: &mut Connection) {
    connection.expect_pipeline(&[
        ("SET a 1", "OK"),
        ("MSET b 2 a 3 b 4", "OK"),
        ("INCR a", "4"),
        ("MGET a b a", r#"["4", "4", "4"]"#),
        ("DEL a a b c", "2"),
        ("GET b", "nil"),
        ("PING", "PONG"),
    ]);
    let keys: Vec<_> = (0..1500).map(|index| format!("wide:{index}")).collect();
    connection.expect("SET wide:1499 1", "OK");
    connection.expect(&format!("EXISTS {}", keys.join(" ")), "1");
}

fn oversized_command_does_not_affect_its_neighbours(connection: &mut Connection) {
    let large = "x".repeat((16 << 20) + 1);
    let commands: [&[&str]; 5] = [
        &["INCR", "n"],
        &["SET", "n", &large],
        &["LPUSH", "n", "x"],
        &["MSET", "n", "7", "m", &large],
        &["INCR", "n"],
    ];
    connection.write(&commands.map(encode).concat());
    assert_eq!(connection.reply(), "1");
    connection.reply().is_error("ERR", "limit");
    connection.reply().is_error("WRONGTYPE", "");
    connection.reply().is_error("ERR", "limit");
    assert_eq!(connection.reply(), "2");
}

fn pops_take_from_the_first_key_that_exists(connection: &mut Connection) {
    connection.expect_pipeline(&[
        ("RPUSH second a b", "2"),
        ("RPUSH third c", "1"),
        ("LMPOP 3 first second third LEFT", r#"["second", ["a"]]"#),
        ("LLEN second", "1"),
    ]);
    connection.expect("LMPOP 1 first LEFT", "nil");
    connection.run("BZPOPMIN first third 0").is_error("WRONGTYPE", "");
    let started = Instant::now();
    connection.expect("BLPOP first 0.2", "nil");
    assert!(started.elapsed() >= Duration::from_millis(200));
}

fn blocking_pop_waits_for_a_push(gateways: &Gateways, database: u32) {
    let mut consumer = gateways.connect(0, database);
    consumer.send(&["PING", "BLPOP urgent jobs 0", "LLEN jobs"]);
    assert_eq!(consumer.reply(), "PONG", "earlier replies do not wait for the pop");
    gateways.connect(1, database).expect("RPUSH jobs a b", "2");
    assert_eq!(consumer.reply(), r#"["jobs", "a"]"#);
    assert_eq!(consumer.reply(), "1");
}

fn select_and_keyspace_commands_are_barriers(connection: &mut Connection) {
    connection.expect_pipeline(&[
        ("SET bar 0", "OK"),
        ("SELECT 2", "OK"),
        ("GET bar", "nil"),
        ("SET bar 2", "OK"),
        ("KEYS ba?", r#"["bar"]"#),
        ("SELECT 0", "OK"),
        ("GET bar", r#""0""#),
    ]);
}

fn entry_wakes_readers_and_consumers_on_other_nodes(gateways: &Gateways) {
    let block = |node, line: &str| {
        let mut client = gateways.connect(node, LINEARIZABLE);
        let mut observer = gateways.connect(node, LINEARIZABLE);
        client.send(&[line]);
        wait_for("the client is blocked", SOON, || {
            observer.run("INFO").to_string().contains("blocked_clients:1")
        });
        client
    };
    let consume = "XREADGROUP GROUP g c BLOCK 0 STREAMS events >";
    let mut producer = gateways.connect(0, LINEARIZABLE);
    producer.expect("XGROUP CREATE events g $ MKSTREAM", "OK");
    let clients = [block(1, "XREAD BLOCK 0 STREAMS events $"), block(2, consume)];
    let id = producer.run("XADD events * f v");
    for mut client in clients {
        assert_eq!(client.reply().to_string(), format!(r#"[["events", [[{id}, ["f", "v"]]]]]"#));
    }
    producer.expect("XAUTOCLAIM events g other 0 0 JUSTID", &format!(r#"["0-0", [{id}], []]"#));
    producer.expect("SCAN 0 TYPE stream COUNT 10000", r#"["0", ["events"]]"#);
    let mut consumer = block(2, consume);
    producer.expect("DEL events", "1");
    consumer.reply().is_error("NOGROUP", "'events'");
}

fn disconnected_client_pops_nothing(gateways: &Gateways) {
    let mut consumer = gateways.connect(0, LINEARIZABLE);
    consumer.send(&["BLPOP abandoned 0", "BLPOP kept 0"]);
    let mut producer = gateways.connect(1, LINEARIZABLE);
    producer.expect("RPUSH kept a", "1");
    consumer.stream().shutdown(Shutdown::Write).unwrap();
    assert_eq!(consumer.reply(), "nil");
    assert_eq!(consumer.try_reply(), None);
    producer.expect("LLEN kept", "1");
}

fn only_the_last_command_gets_a_retryable_error(gateways: &Gateways) {
    let mut connection = gateways.connect(0, LINEARIZABLE);
    gateways.cluster.nodes[1..].iter().for_each(|node| _ = node.kill());
    // Until then, a command that is forwarded to a killed node has an unknown outcome.
    gateways.cluster.wait_dead(&[1, 2]);
    wait_for("the node reports the lost quorum", SOON, || {
        connection.run("INCR down").to_string().starts_with("-NOREPLICAS")
    });
    let replies = connection.pipeline(&["INCR one", "INCR two"]);
    replies[0].is_error("ERR", "");
    replies[1].is_error("NOREPLICAS", "");
    connection.run("MSET one 1 two 2").is_error("NOREPLICAS", "");
    connection.pipeline(&["MULTI", "INCR one", "INCR two", "EXEC"])[3].is_error("NOREPLICAS", "");
}
