//! Commands, scripts and `MULTI` blocks that are atomic across the keys of a linearizable keyspace.

use super::exec;
use crate::redis::{AVAILABLE, Connection, Gateways, LINEARIZABLE, Reply};
use anser_testkit::Setup;

#[test]
fn linearizable_keyspace_changes_several_keys_atomically() {
    let gateways = Gateways::start();
    let connection = &mut gateways.connect(0, LINEARIZABLE);
    let other = &mut gateways.connect(1, LINEARIZABLE);
    watch_covers_every_key(connection, other);
    scripts_use_undeclared_keys_in_pipeline_order(connection);
    blocked_move_takes_a_later_push(connection, other);
    oversized_transaction_changes_nothing(connection);
    readers_never_see_half_a_transaction(&gateways);

    let available = &mut gateways.connect(0, AVAILABLE);
    for line in ["RENAME a b", "BLMOVE a b LEFT LEFT 0", "EVAL return(redis.call('get','b')) 1 a"] {
        available.run(line).is_error("ERR", "anser keyspace create NAME --mode linearizable");
    }
}

#[test]
fn atomic_setting_refuses_the_blocks_that_cannot_be_transactions() {
    let settings = &[("ANSER_REDIS_MULTI", "atomic")];
    let gateways = Gateways::start_as(Setup { words: &["--nodes", "1"], settings, ..Setup::default() });
    let available = &mut gateways.connect(0, AVAILABLE);
    exec(available, &["INCR a", "INCR b"]).is_error("EXECABORT", "--mode linearizable");
    assert_eq!(exec(available, &["INCR a", "INCR a"]), "[1, 2]");
    let linearizable = &mut gateways.connect(0, LINEARIZABLE);
    exec(linearizable, &["INCR a", "INCR b", "DBSIZE"]).is_error("EXECABORT", "cannot be atomic");
    assert_eq!(exec(linearizable, &["INCR a", "INCR b"]), "[1, 1]");
}

fn watch_covers_every_key(connection: &mut Connection, other: &mut Connection) {
    for key in ["a", "b", "c"] {
        connection.expect_pipeline(&[("WATCH a b", "OK"), ("WATCH c", "OK")]);
        other.expect(&format!("INCR {key}"), "1");
        assert_eq!(exec(connection, &["INCR d"]), "nil");
    }
    connection.expect("WATCH a b", "OK");
    let lines = ["INCR d", "CLIENT GETNAME", "RENAME d e", "RENAME d e", "BLPOP x y 0", "MGET d e"];
    assert_eq!(exec(connection, &lines), r#"[1, nil, OK, -ERR no such key, nil, [nil, "1"]]"#);
}

fn scripts_use_undeclared_keys_in_pipeline_order(connection: &mut Connection) {
    let follow = "EVAL return(redis.call('incr',redis.call('get',KEYS[1]))) 1 pointer";
    connection.expect("SET pointer target", "OK");
    for _ in 0..2 {
        connection.expect_pipeline(&[("SET target 5", "OK"), (follow, "6"), ("INCR target", "7")]);
    }
    assert_eq!(exec(connection, &["INCR target", follow, "INCR target"]), "[8, 9, 10]");
    connection.expect("EVAL return(redis.call('incr','random'..math.random())) 0", "1");
    let endless = "redis.call('del', 'target', 'pointer') while true do end";
    connection.call(&["EVAL", endless, "0"]).is_error("ERR", "wrote nothing");
    connection.expect("EXISTS target pointer", "2");
}

fn blocked_move_takes_a_later_push(connection: &mut Connection, other: &mut Connection) {
    connection.send(&["BLMOVE jobs active LEFT RIGHT 0"]);
    other.expect("BRPOPLPUSH jobs active 0.1", "nil");
    other.expect("RPUSH jobs first second", "2");
    assert_eq!(connection.reply(), r#""first""#);
    other.run("RPOPLPUSH jobs pointer").is_error("WRONGTYPE", "");
    other.expect_pipeline(&[("LRANGE active 0 -1", r#"["first"]"#), ("LRANGE jobs 0 -1", r#"["second"]"#)]);
}

fn oversized_transaction_changes_nothing(connection: &mut Connection) {
    let pairs: String = (0..4097).map(|key| format!(" many{key} 1")).collect();
    connection.run(&format!("MSETNX{pairs}")).is_error("ERR", "at most 4096 keys");
    connection.expect("EXISTS many0", "0");
}

fn readers_never_see_half_a_transaction(gateways: &Gateways) {
    std::thread::scope(|scope| {
        for node in 0..3 {
            let mut connection = gateways.connect(node, LINEARIZABLE);
            scope.spawn(move || {
                for _ in 0..20 {
                    let reply = exec(&mut connection, &["INCR left", "INCR right"]);
                    assert!(matches!(&reply, Reply::Array(sums) if sums[0] == sums[1]), "{reply:?}");
                }
            });
        }
    });
    gateways.connect(0, LINEARIZABLE).expect("MGET left right", r#"["60", "60"]"#);
}
