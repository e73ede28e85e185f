//! Pub/sub across the nodes of a real cluster.

use super::{AVAILABLE, Connection, Gateways, LINEARIZABLE, Reply};
use anser_testkit::{SOON, wait_for};

fn subscriber(gateways: &Gateways, node: usize, database: u32, channel: &str) -> Connection {
    let mut connection = gateways.connect(node, database);
    connection.expect(&format!("SUBSCRIBE {channel}"), &format!(r#"["subscribe", "{channel}", 1]"#));
    connection
}

#[track_caller]
fn receives(connection: &mut Connection, channel: &str, payload: &str) {
    assert_eq!(connection.reply().to_string(), format!(r#"["message", "{channel}", "{payload}"]"#));
}

fn closed(gateways: &Gateways, node: usize, reason: &str) -> f64 {
    gateways.cluster.nodes[node].metric("anser_redis_connections_closed_total", &[("reason", reason)])
}

#[test]
fn messages_reach_the_subscribers_of_every_node() {
    let gateways = Gateways::start();
    for node in 0..3 {
        wait_for("the node has pub/sub", SOON, || {
            gateways.connect(node, AVAILABLE).run("PUBSUB NUMPAT") == "0"
        });
    }
    messages_keep_their_order_and_keyspace(&gateways);
    each_protocol_has_its_frames(&gateways);
    own_message_follows_its_reply(&gateways);
    subscribers_are_counted_on_every_node(&gateways);
    messages_follow_successful_writes(&gateways);
    repeated_scripts_publish_once(&gateways);
    limits_refuse_whole_commands(&gateways);
    gap_disconnects_subscribers(&gateways);
    slow_subscriber_is_disconnected(&gateways);
    grants_apply_to_open_subscriptions(&gateways);
}

fn messages_keep_their_order_and_keyspace(gateways: &Gateways) {
    let mut subscribers = [0, 1, 2].map(|node| subscriber(gateways, node, AVAILABLE, "order"));
    gateways.connect(0, LINEARIZABLE).expect("PUBLISH order elsewhere", "0");
    let lines: Vec<String> = (0..2000).map(|number| format!("PUBLISH order {number}")).collect();
    assert!(gateways.connect(0, AVAILABLE).pipeline(&lines).iter().all(|reply| *reply == "1"));
    for subscriber in &mut subscribers {
        (0..lines.len()).for_each(|number| receives(subscriber, "order", &number.to_string()));
        subscriber.expect("UNSUBSCRIBE", r#"["unsubscribe", "order", 0]"#);
    }
}

fn each_protocol_has_its_frames(gateways: &Gateways) {
    let mut old = subscriber(gateways, 0, AVAILABLE, "news");
    old.expect("PING", r#"["pong", ""]"#);
    old.run("GET k").is_error("ERR", "Can't execute 'get'");
    let mut new = gateways.connect(0, AVAILABLE);
    new.run("HELLO 3");
    new.expect("PSUBSCRIBE n*s", r#">["psubscribe", "n*s", 1]"#);
    new.expect_pipeline(&[("GET k", "nil"), ("PUBSUB CHANNELS n*", r#"["news"]"#), ("PUBSUB NUMPAT", "1")]);
    assert!(new.run("CLIENT LIST TYPE pubsub").to_string().contains("flags=P db=0 sub=1 psub=0"));
    gateways.connect(0, AVAILABLE).expect("PUBLISH news hello", "2");
    assert_eq!(new.reply(), r#">["pmessage", "n*s", "news", "hello"]"#);
    receives(&mut old, "news", "hello");
    old.expect_pipeline(&[("RESET", "RESET"), ("PUBSUB NUMSUB news", r#"["news", 0]"#)]);
    drop(new);
    wait_for("the subscription ends with its connection", SOON, || old.run("PUBSUB NUMPAT") == "0");
}

fn own_message_follows_its_reply(gateways: &Gateways) {
    let message = r#">["message", "own", "x"]"#;
    for database in [AVAILABLE, LINEARIZABLE] {
        let mut client = gateways.connect(0, database);
        client.run("HELLO 3");
        client.run("SUBSCRIBE own");
        client.expect_pipeline(&[("MULTI", "OK"), ("PUBLISH own x", "QUEUED"), ("EXEC", "[1]")]);
        assert_eq!(client.reply(), message);
        // A cached script takes another path.
        for _ in 0..2 {
            client.expect("EVAL return(redis.call('PUBLISH','own','x')) 1 k", "1");
            assert_eq!(client.reply(), message);
        }
        client.expect("RESET", "RESET");
    }
}

fn subscribers_are_counted_on_every_node(gateways: &Gateways) {
    let _subscribers = [(0, "room:a"), (1, "room:a"), (1, "room:a"), (2, "room:b"), (2, "hall")]
        .map(|(node, channel)| subscriber(gateways, node, LINEARIZABLE, channel));
    for node in 0..3 {
        let mut connection = gateways.connect(node, LINEARIZABLE);
        connection.expect("PUBSUB NUMSUB room:b room:a none", r#"["room:b", 1, "room:a", 3, "none", 0]"#);
        connection.expect("PUBSUB CHANNELS room:*", r#"["room:a", "room:b"]"#);
        gateways.connect(node, AVAILABLE).expect("PUBSUB NUMSUB room:a", r#"["room:a", 0]"#);
    }
}

fn messages_follow_successful_writes(gateways: &Gateways) {
    let mut listener = subscriber(gateways, 1, LINEARIZABLE, "done");
    let mut reader = gateways.connect(1, LINEARIZABLE);
    let mut writer = gateways.connect(0, LINEARIZABLE);
    for watch in ["WATCH result", "WATCH result other"] {
        writer.expect(watch, "OK");
        reader.expect("SET result 0", "OK");
        assert_eq!(writer.pipeline(&["MULTI", "PUBLISH done aborted", "INCR result", "EXEC"])[3], "nil");
    }
    let stopped = "redis.call('PUBLISH','done','stopped');redis.call('DBSIZE')";
    assert!(matches!(writer.call(&["EVAL", stopped, "0"]), Reply::Error(_)));
    let forms: [&[&str]; 5] = [
        &["INCR result", "PUBLISH done x"],
        &["MULTI", "PUBLISH done x", "INCR result", "EXEC"],
        &["WATCH result other", "MULTI", "PUBLISH done x", "INCR result", "EXEC"],
        &["EVAL redis.call('PUBLISH','done','x');redis.call('INCR','other');redis.call('INCR','result') 0"],
        &["MULTI", "EVAL redis.call('PUBLISH','done','x');redis.call('INCR',KEYS[1]) 1 result", "EXEC"],
    ];
    for (lines, count) in forms.iter().cycle().zip(1..=30) {
        writer.send(lines);
        receives(&mut listener, "done", "x");
        reader.expect("GET result", &format!("\"{count}\""));
        assert!(lines.iter().all(|_| !matches!(writer.reply(), Reply::Error(_))));
    }
    writer.expect("PUBLISH done last", "0");
    receives(&mut listener, "done", "last");
}

fn repeated_scripts_publish_once(gateways: &Gateways) {
    for database in [AVAILABLE, LINEARIZABLE] {
        let mut listener = subscriber(gateways, 2, database, "counts");
        let script = "EVAL redis.call('INCR',KEYS[1]);redis.call('PUBLISH','counts','x') 1 count";
        let mut writers = [0, 1].map(|node| gateways.connect(node, database));
        writers.iter_mut().for_each(|writer| writer.send(&[script; 10]));
        let mut applied = 0;
        for writer in &mut writers {
            applied += (0..10).filter(|_| writer.reply() == "nil").count();
            writer.expect("PUBLISH counts end", "0");
        }
        let messages: Vec<Reply> = (0..applied + 2).map(|_| listener.reply()).collect();
        assert_eq!(messages.iter().filter(|message| message.to_string().contains("end")).count(), 2);
    }
}

fn limits_refuse_whole_commands(gateways: &Gateways) {
    let mut redis = gateways.connect(0, AVAILABLE);
    let many = |command: &str, count| (0..count).fold(command.to_owned(), |line, n| line + &format!(" {n}*"));
    redis.run(&many("PSUBSCRIBE", 1025)).is_error("ERR", "at most 1024 distinct patterns");
    redis.run(&many("SUBSCRIBE", 65_537)).is_error("ERR", "at most 65536 subscriptions");
    redis.call(&["PUBLISH", "large", &"x".repeat((1 << 20) + 1)]).is_error("ERR", "exceeds the limit");
    redis.pipeline(&["MULTI", "SUBSCRIBE news", "EXEC"])[2].is_error("EXECABORT", "before MULTI");
    redis.expect_pipeline(&[("PUBSUB NUMPAT", "0"), ("PUBSUB CHANNELS 1*", "[]")]);
}

fn gap_disconnects_subscribers(gateways: &Gateways) {
    let mut listener = subscriber(gateways, 2, AVAILABLE, "gap");
    let mut writer = gateways.connect(0, AVAILABLE);
    let paused = gateways.cluster.nodes[2].pause();
    writer.expect("PUBLISH gap late", "0");
    drop(paused);
    receives(&mut listener, "gap", "late");

    let paused = gateways.cluster.nodes[2].pause();
    for _ in 0..24 {
        assert_eq!(writer.call(&["PUBLISH", "filler", &"x".repeat(1 << 20)]), "0");
    }
    writer.expect("PUBLISH gap after", "0");
    drop(paused);
    assert_eq!(listener.try_reply(), None);
    wait_for("the gap is counted", SOON, || closed(gateways, 2, "gap") == 1.0);
    assert!(gateways.cluster.nodes[0].metric("anser_pubsub_dropped_total", &[]) > 0.0);
    let mut listener = subscriber(gateways, 2, AVAILABLE, "again");
    writer.expect("PUBLISH again hello", "0");
    receives(&mut listener, "again", "hello");
}

fn slow_subscriber_is_disconnected(gateways: &Gateways) {
    let mut idle = gateways.connect(0, AVAILABLE);
    let patterns: Vec<String> =
        (1..=20).map(|stars| format!("PSUBSCRIBE slow{}", "*".repeat(stars))).collect();
    idle.pipeline(&patterns);
    let mut attentive = subscriber(gateways, 0, AVAILABLE, "slow");
    let mut writer = gateways.connect(0, AVAILABLE);
    let payload = "x".repeat(1 << 20);
    for _ in 0..5 {
        writer.call(&["PUBLISH", "slow", &payload]);
        receives(&mut attentive, "slow", &payload);
    }
    wait_for("the idle subscriber is disconnected", SOON, || closed(gateways, 0, "buffers") == 1.0);
}

fn grants_apply_to_open_subscriptions(gateways: &Gateways) {
    let mut listener = subscriber(gateways, 0, LINEARIZABLE, "secret");
    let mut unreadable = gateways.connect(0, LINEARIZABLE);
    gateways.cluster.cli("access grant default default read").exits(0);
    assert_eq!(listener.try_reply(), None);
    for line in ["SUBSCRIBE secret", "PSUBSCRIBE *", "PUBSUB CHANNELS"] {
        unreadable.run(line).is_error("NOPERM", "no read permission");
    }
    subscriber(gateways, 0, AVAILABLE, "open");
    let mut reader = gateways.connect(0, AVAILABLE);
    for line in ["PUBLISH open x", "EVAL redis.call('PUBLISH','open','x') 0"] {
        reader.run(line).is_error("NOPERM", "no write permission");
    }
}
