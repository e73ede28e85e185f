//! A transaction writes 64 MiB to one collection of any type, and a script moves or reads as much (I-356).

use crate::redis::{Connection, Gateways, LINEARIZABLE, PATIENT, Reply};
use anser_testkit::{Setup, wait_for};
use std::time::Duration;

const DATA_BYTES: usize = 64 << 20;
const LONG_WAIT: Duration = Duration::from_secs(300);
/// Adds ARGV[3] elements of ARGV[2] bytes with the command ARGV[1], up to a thousand at a time.
const FILL: &str = "
    local command, size, count = ARGV[1], tonumber(ARGV[2]), tonumber(ARGV[3])
    local padding, step = string.rep('x', size - 8), command == 'XADD' and 1 or math.ceil(100000 / size)
    for first = 1, count, step do
        local words = command == 'XADD' and {'*'} or {}
        for number = first, math.min(first + step - 1, count) do
            if command ~= 'RPUSH' and command ~= 'SADD' then words[#words + 1] = tostring(number) end
            words[#words + 1] = (10000000 + number) .. padding
        end
        redis.call(command, KEYS[1], unpack(words))
    end";
/// The commands with which Laravel moves its due jobs.
const MOVE: &str = "
    local jobs = redis.call('ZRANGEBYSCORE', KEYS[1], '-inf', ARGV[1])
    redis.call('ZREMRANGEBYRANK', KEYS[1], 0, #jobs - 1)
    for first = 1, #jobs, 100 do
        local last = math.min(first + 99, #jobs)
        redis.call('RPUSH', KEYS[2], unpack(jobs, first, last))
        for _ = first, last do redis.call('RPUSH', KEYS[3], 1) end
    end
    return jobs";

fn start() -> (Gateways, Connection) {
    let gateways = Gateways::start_as(Setup { alone: true, ..PATIENT });
    let connection = gateways.connect(0, LINEARIZABLE);
    connection.stream().set_read_timeout(Some(LONG_WAIT)).unwrap();
    (gateways, connection)
}

fn fill(connection: &mut Connection, command: &str, key: &str, element_bytes: usize) -> usize {
    let count = DATA_BYTES.div_ceil(element_bytes);
    let words = ["EVAL", FILL, "1", key, command, &element_bytes.to_string(), &count.to_string()];
    assert_eq!(connection.call(&words), "nil", "{command} of {element_bytes} bytes");
    count
}

fn length_of(reply: Reply) -> usize {
    let Reply::Array(items) = reply else { panic!("{reply}") };
    items.len()
}

/// Repeats a command until the pending flush of its key lets it run.
fn await_reply(connection: &mut Connection, line: &str, expected: &str) {
    wait_for(line, LONG_WAIT, || connection.run(line) == expected);
}

#[test]
#[ignore = "writes 640 MiB"]
fn script_writes_64_mib_to_one_collection() {
    let (_gateways, mut connection) = start();
    for (command, length) in
        [("RPUSH", "LLEN"), ("SADD", "SCARD"), ("HSET", "HLEN"), ("ZADD", "ZCARD"), ("XADD", "XLEN")]
    {
        for element_bytes in [1000, 1 << 20] {
            let key = format!("{command}:{element_bytes}");
            let count = fill(&mut connection, command, &key, element_bytes);
            await_reply(&mut connection, &format!("{length} {key}"), &count.to_string());
            await_reply(&mut connection, &format!("PERSIST {key}"), "0");
        }
    }
}

#[test]
#[ignore = "writes 128 MiB"]
fn backlog_of_64_mib_is_read_in_a_block_and_moved_by_a_script() {
    let (_gateways, mut connection) = start();
    let count = fill(&mut connection, "ZADD", "delayed", 2000);
    await_reply(&mut connection, "ZADD delayed CH inf later", "1");

    let replies = connection.pipeline(&["MULTI", "ZRANGE delayed 0 -1", "EXEC"]).pop();
    let Some(Reply::Array(mut replies)) = replies else { panic!("{replies:?}") };
    assert_eq!(length_of(replies.remove(0)), count + 1);

    let moved = connection.call(&["EVAL", MOVE, "3", "delayed", "queue", "notify", &count.to_string()]);
    assert_eq!(length_of(moved), count);
    // A script gets the list's image, also while that has all the moved jobs as edits.
    let read = "EVAL redis.call('ZCARD',KEYS[1]);return(redis.call('LLEN',KEYS[2])) 2 delayed queue";
    wait_for("the script reads the list", LONG_WAIT, || {
        let reply = connection.run(read).to_string();
        assert!(!reply.contains("exceeds"), "{reply}");
        reply == count.to_string()
    });
    await_reply(&mut connection, "ZCARD delayed", "1");
    await_reply(&mut connection, "LLEN notify", &count.to_string());
}

#[test]
fn small_node_refuses_a_large_draft_without_effect() {
    let gateways = Gateways::start_as(Setup { settings: &[("ANSER_LIMITS_MEMORY", "128MiB")], ..PATIENT });
    let mut connection = gateways.connect(0, LINEARIZABLE);
    for (command, count) in [("RPUSH", "30"), ("ZADD", "15")] {
        let reply = connection.call(&["EVAL", FILL, "1", "jobs", command, "1000000", count]);
        reply.is_error("ERR", "[limits] memory");
        connection.expect("EXISTS jobs", "0");
    }
}
