//! Single blocks and scripts at their limits.

use super::{Client, Setup, eval, is_error, request};
use crate::redis::outcome::frame_bytes;
use anser_model::types::operation::{Reply, Score};
use anser_proto::client::ClientRequest;
use anser_resp::{Action, Frame};
use bytes::Bytes;

/// The length of a list after [`fill`].
const FILLED_LENGTH: i64 = 17;

/// Fills a list with more than one command may read.
async fn fill(client: &mut Client<'_>, key: &str) {
    for _ in 0..FILLED_LENGTH {
        let push = request(&format!("RPUSH {key}")).into_iter().chain([vec![b'x'; 1_000_000].into()]);
        assert!(!client.call(push.collect()).await.is_error());
    }
}

fn requests(client: &Client<'_>) -> Vec<ClientRequest> {
    client.fake.batches.take().concat()
}

#[test]
fn refused_read_keeps_the_list_that_its_block_would_delete() {
    Setup { has_flushes: true, ..Setup::real(true) }.run(async |client| {
        fill(client, "events").await;
        requests(client);
        let reply = client.exec(["LRANGE events 0 -1", "DEL events"].map(request)).await;
        assert!(is_error(&reply, "EXECABORT"), "{reply:?}");
        assert_eq!(requests(client).len(), 1, "a plain block must not need a read");
        assert_eq!(client.run("LLEN events").await, Frame::Integer(FILLED_LENGTH));
    });
}

#[test]
fn limit_undoes_the_earlier_writes_of_its_key() {
    Setup::real(true).run(async |client| {
        let reply = client.exec(["INCR n", "SETRANGE n 20000000 x"].map(request)).await;
        assert!(is_error(&reply, "EXECABORT"), "{reply:?}");
        assert_eq!(client.run("GET n").await, Frame::Null);
    });
}

#[test]
fn refused_key_keeps_the_replies_of_other_keys_and_stops_a_later_flush() {
    Setup { has_flushes: true, ..Setup::real(true) }.run(async |client| {
        fill(client, "events").await;
        client.run("SET job 7").await;
        let lines = ["LRANGE events 0 -1", "GETDEL job", "DEL events", "FLUSHDB", "SET later 1"];
        let Frame::Array(replies) = client.exec(lines.map(request)).await else { panic!() };
        assert_eq!(replies[1], Frame::bulk("7"));
        assert!([0, 2, 3, 4].iter().all(|index| is_error(&replies[*index], "ERR at most")), "{replies:?}");
        assert!(requests(client).iter().all(|request| matches!(request, ClientRequest::Execute(_))));
        assert_eq!(client.run("EXISTS events later").await, Frame::Integer(1));
    });
}

#[test]
fn refused_set_operation_keeps_all_its_sets() {
    let mut setup = Setup::per_key(true);
    setup.limits.workspace.reply_bytes_max = 10_000;
    setup.run(async |client| {
        client.run(&format!("SADD large {}", "x".repeat(20_000))).await;
        client.run("SADD small member").await;
        let reply = client.exec(["SUNION large small", "DEL large small"].map(request)).await;
        assert!(is_error(&reply, "EXECABORT"), "{reply:?}");
        assert_eq!(client.run("EXISTS large small").await, Frame::Integer(2));
    });
}

#[test]
fn block_deletes_no_value_that_its_reply_has_no_room_for() {
    for is_linearizable in [false, true] {
        let mut setup = Setup::per_key(is_linearizable);
        setup.limits.workspace.reply_bytes_max = 100_000;
        setup.run(async |client| {
            // Each value exceeds the room of a plan that runs beside 63 others.
            let value = "x".repeat(2000);
            for key in 0..100 {
                client.run(&format!("SET {key} {value}")).await;
            }
            let reply = client.exec((0..100).map(|key| request(&format!("GETDEL {key}")))).await;
            assert!(frame_bytes(&reply) <= 100_000, "the errors need room too");
            let Frame::Array(replies) = reply else { panic!("{reply:?}") };
            for (key, reply) in replies.iter().enumerate() {
                let is_kept = client.run(&format!("EXISTS {key}")).await == Frame::Integer(1);
                assert_eq!(is_kept, reply.is_error(), "{key}");
            }
            let returned = replies.iter().filter(|reply| !reply.is_error()).count();
            assert!((35..50).contains(&returned), "{returned}");
        });
    }
}

#[test]
fn block_stops_at_a_full_reply() {
    let mut setup = Setup::per_key(true);
    setup.limits.workspace.reply_bytes_max = 100_000;
    setup.run(async |client| {
        for key in 0..200 {
            client.run(&format!("SET {key} {}", "x".repeat(2000))).await;
        }
        client.exec((0..200).map(|key| request(&format!("GETDEL {key}")))).await;
        assert_eq!(client.run("EXISTS 199").await, Frame::Integer(1));
    });
}

#[test]
fn limit_on_the_replies_of_one_key_refuses_no_other_key() {
    Setup::per_key(true).run(async |client| {
        client.run("SETRANGE large 9000000 x").await;
        let writes = (0..200).map(|key| request(&format!("SET {key} 1")));
        let reply = client.exec(["GET large"; 3].map(request).into_iter().chain(writes)).await;
        let Frame::Array(replies) = reply else { panic!("{reply:?}") };
        assert!(replies[0].is_error() && replies[3..].iter().all(|reply| *reply == Frame::OK));
    });
}

#[test]
fn script_after_a_command_on_all_keys_is_rehearsed_too() {
    Setup::real(true).run(async |client| {
        for on_all_keys in ["DBSIZE", "FLUSHDB"] {
            let block = [request("SET a 1"), request(on_all_keys), eval("redis.call('SET', 'c', 1)", "1 b")];
            assert!(is_error(&client.exec(block).await, "EXECABORT"));
            assert_eq!(client.run("EXISTS a c").await, Frame::Integer(0));
        }
    });
}

#[test]
fn refused_script_publishes_nothing_although_its_block_does() {
    let mut setup = Setup::per_key(true);
    // There is room for the reply of either script, but not of both.
    setup.limits.workspace.reply_bytes_max = 3500;
    setup.run(async |client| {
        let source =
            "redis.call('INCR', KEYS[1]) redis.call('PUBLISH', 'news', KEYS[1]) return ('x'):rep(2000)";
        let Frame::Array(replies) = client.exec([eval(source, "1 a"), eval(source, "1 b")]).await else {
            panic!("the block is aborted");
        };
        let (written, refused) = if replies[0].is_error() { ("b", "a") } else { ("a", "b") };
        assert_eq!(client.fake.published.take(), [written]);
        assert_eq!(client.run(&format!("GET {refused}")).await, Frame::Null);
    });
}

#[test]
fn block_becomes_atomic_before_any_write_if_its_script_uses_another_key() {
    let block = [request("INCR n"), eval("return redis.call('INCR', 'n')", "1 other"), request("INCR n")];
    Setup::per_key(true).run(async |client| {
        assert_eq!(client.exec(block.clone()).await, Frame::Array([1, 2, 3].map(Frame::Integer).into()));
    });
    Setup::real(false).run(async |client| {
        assert!(is_error(&client.exec(block.clone()).await, "EXECABORT"));
        assert_eq!(client.run("GET n").await, Frame::Null);
    });
}

#[test]
fn script_without_keys_does_not_fail_the_watch_of_its_block() {
    Setup::per_key(true).run(async |client| {
        client.run("WATCH n").await;
        let reply = client.exec([request("INCR n"), eval("return 7", "0")]).await;
        assert_eq!(reply, Frame::Array([1, 7].map(Frame::Integer).into()));
    });
}

#[test]
fn script_writes_as_much_as_a_block() {
    for is_linearizable in [false, true] {
        Setup::real(is_linearizable).run(async |client| {
            let pushes = eval("for i = 1, 3000 do redis.call('RPUSH', KEYS[1], i) end return 1", "1 jobs");
            assert_eq!(client.call(pushes).await, Frame::Integer(1));
            assert_eq!(client.run("LINDEX jobs 2999").await, Frame::bulk("3000"));
        });
    }
}

#[test]
fn script_may_declare_an_empty_key_but_not_write_it() {
    for is_linearizable in [false, true] {
        Setup::real(is_linearizable).run(async |client| {
            let unused = eval("return redis.call('INCR', KEYS[1] .. KEYS[2])", "2  n");
            assert_eq!(client.call(unused).await, Frame::Integer(1));
            let used = eval("redis.call('INCR', KEYS[2]) redis.pcall('INCR', KEYS[1])", "2  n");
            assert!(is_error(&client.call(used).await, "ERR the key is empty"));
            assert_eq!(client.run("GET n").await, Frame::bulk("1"));
        });
    }
}

#[test]
fn replicas_count_at_least_the_memory_of_a_rendered_reply() {
    let names = || std::iter::repeat_n(Bytes::new(), 1000);
    let replies = [
        Reply::Items(names().collect()),
        Reply::OptionalItems(vec![None; 1000]),
        Reply::Integers(vec![0; 1000]),
        Reply::OptionalScores(vec![None; 1000]),
        Reply::Pairs(names().zip(names()).collect()),
        Reply::Scored(names().map(|name| (name, Score::ONE)).collect()),
        Reply::Rank(1, Score::ONE),
        Reply::Rejected(anser_model::types::operation::Rejection::WrongType),
    ];
    let Ok(Action::Key { render, .. }) = anser_resp::parse(&request("GET k"), 0) else { panic!() };
    for reply in replies {
        assert!(frame_bytes(&render.frame(reply.clone())) <= reply.memory_bytes(), "{reply:?}");
    }
}
