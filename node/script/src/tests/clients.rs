//! The cache, the recorded writes, and the kinds of script that client libraries send.

use super::*;
use crate::{SOURCE_BYTES_MAX, WRITES_MAX};
use anser_model::operation::{Command, SetCommand};

#[test]
fn scripts_are_cached_by_sha1_until_flushed() {
    let scripts = Scripts::new(patient());
    let sha = b"e0e1f9fabfc9d4800c877a703b823ac0578ff8db";
    assert!(text(&scripts.get(sha).unwrap_err(), Protocol::Resp2).starts_with("-NOSCRIPT "));
    let script = block_on(scripts.load("return 1".into())).unwrap();
    assert_eq!((&script.sha()[..], scripts.get(sha)), (&sha[..], Ok(script.clone())));
    scripts.flush();
    assert!(!scripts.exists(sha));
    assert!(block_on(scripts.load(vec![b' '; SOURCE_BYTES_MAX + 1].into())).is_err());
}

#[test]
fn lock_is_extended_and_released_only_by_its_holder() {
    let held = |action| format!("if redis.call('get', KEYS[1]) ~= ARGV[1] then return 0 end return {action}");
    let extend = held("redis.call('pexpire', KEYS[1], ARGV[2] + redis.call('pttl', KEYS[1]))");
    let release = held("redis.call('del', KEYS[1])");
    let mut client = Client::new(patient());
    assert_eq!(client.eval("return redis.call('set', KEYS[1], 'me', 'nx', 'px', 1e9)", &[]), "+OK");
    assert_eq!(client.run(&release, &["other"]).writes, []);
    assert_eq!(client.eval(&extend, &["me", "1000000000"]), ":1");
    assert_eq!(client.entry.as_ref().unwrap().expires_at_ms, Some(ENVIRONMENT.now_ms + 2_000_000_000));
    assert_eq!((client.eval(&release, &["me"]).as_str(), &client.entry), (":1", &None));
}

#[test]
fn rate_limiter_pushes_thousands_of_timestamps_in_one_call() {
    let source = "local times = {} for i = 1, 5000 do times[i] = ARGV[1] + i end
        redis.call('lpush', KEYS[1], unpack(times)) redis.call('ltrim', KEYS[1], 0, 9)
        return {redis.call('lindex', KEYS[1], -1), redis.call('time')[1]}";
    let reply = Client::new(patient()).eval(source, &["1700000000.125"]);
    assert_eq!(reply, "*2 $14 1700004991.125 $10 1700000000");
}

#[test]
fn only_changes_are_recorded_and_random_choices_are_resolved() {
    let source = "for i = 1, 50 do redis.call('sadd', KEYS[1], i) end
        redis.call('srem', KEYS[1], 'absent') redis.call('scard', KEYS[1]) redis.pcall('incr', KEYS[1])
        return redis.call('spop', KEYS[1])";
    let Outcome { reply: Frame::Bulk(member), writes, .. } = Client::new(patient()).run(source, &[]) else {
        panic!()
    };
    assert_eq!(writes[50..], [Command::Set(SetCommand::Remove(vec![member]))]);
}

#[test]
fn writes_before_an_error_count_but_not_those_before_a_second_key_or_a_limit() {
    let mut client = Client::new(patient());
    let mut run = |rest: &str| {
        let outcome = client.run(&format!("redis.call('set', KEYS[1], 1) {rest}"), &[]);
        (outcome.reply.is_error(), outcome.writes.len())
    };
    assert_eq!(run("error('late')"), (true, 1));
    for call in ["'get', 'other'", "'del', KEYS[1], 'other'", "'keys', '*'"] {
        assert_eq!(run(&format!("pcall(redis.pcall, {call}) return 1")), (true, 0), "{call}");
    }
    let increments = |count| format!("for i = 1, {count} do redis.call('incr', KEYS[1]) end");
    assert_eq!(run(&increments(WRITES_MAX - 1)), (false, WRITES_MAX));
    assert_eq!(run(&increments(WRITES_MAX)), (true, 0));
    assert_eq!(run("for i = 1, 5 do redis.call('set', KEYS[1], ('x'):rep(1e6)) end"), (true, 0));
}

#[test]
fn read_only_and_keyless_runs_cannot_write() {
    let mut client = Client::new(patient());
    let source = "return redis.pcall('set', 'k', 1)";
    let invocation = client.invocation(source, &[]).unwrap();
    let run = |invocation| text(&block_on(client.scripts.run(invocation)).reply, Protocol::Resp2);
    assert_eq!(run(invocation.clone()), "+OK");
    assert!(run(Invocation { keys: Vec::new(), ..invocation.clone() }).contains("KEYS[1]"));
    assert!(run(Invocation { is_read_only: true, ..invocation }).contains("read-only"));
    assert!(client.eval(&format!("#!lua flags=no-writes\n{source}"), &[]).contains("read-only"));
    assert_eq!(client.eval(&format!("#!lua\n{source}"), &[]), "+OK");
    assert!(client.eval("#!lua flags=other\nreturn 1", &[]).contains("Unexpected flag"));
}

#[test]
fn delete_of_an_absent_key_is_recorded_once() {
    let source = "for i = 1, 1000 do redis.call('del', KEYS[1]) end return redis.call('del', KEYS[1])";
    let outcome = Client::new(patient()).run(source, &[]);
    assert_eq!(outcome.reply, Frame::Integer(0));
    assert_eq!(outcome.writes, [Command::Key(anser_model::operation::KeyCommand::Delete)]);
}

#[test]
fn acl_check_follows_the_grant() {
    let client = Client::new(patient());
    let source = "local permitted = {}
        for _, name in ipairs({'ping', 'get', 'keys', 'set', 'flushdb', 'move'}) do
            if redis.acl_check_cmd(name, KEYS[1]) then permitted[#permitted + 1] = name end
        end
        return table.concat(permitted, ' ')";
    for (permission, expected) in [
        (Permission::None, "ping"),
        (Permission::Read, "ping get keys"),
        (Permission::Write, "ping get keys set flushdb"),
    ] {
        let invocation = Invocation { permission, ..client.invocation(source, &[]).unwrap() };
        assert_eq!(block_on(client.scripts.run(invocation)).reply, Frame::bulk(expected));
    }
}

#[test]
fn writes_are_replicated_whatever_set_repl_says() {
    let source = "redis.set_repl(redis.REPL_NONE) return redis.call('incr', KEYS[1])";
    assert_eq!(Client::new(patient()).run(source, &[]).writes.len(), 1);
}
