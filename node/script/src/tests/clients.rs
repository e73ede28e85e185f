//! The cache, the recorded writes, and the kinds of script that client libraries send.

use super::*;
use crate::SOURCE_BYTES_MAX;
use anser_evaluator::Halt;
use anser_model::types::operation::SetCommand;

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
    assert_eq!(client.run(&release, &["other"]).unwrap().writes, []);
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
    let Ok(Ran { reply: Frame::Bulk(member), writes }) = Client::new(patient()).run(source, &[]) else {
        panic!()
    };
    assert_eq!(writes[50..], [Command::Set(SetCommand::Remove(vec![member]))]);
}

#[test]
fn writes_before_an_error_of_redis_count() {
    let mut client = Client::new(patient());
    for rest in [
        "error('late')",
        "redis.call('lpop', KEYS[1])",
        "redis.call('nosuchcommand')",
        "redis.call('multi')",
        "return nosuchlibrary.f()",
        "unpack({}, 1, 8000)",
    ] {
        let ran = client.run(&format!("redis.call('set', KEYS[1], 1) {rest}"), &[]).unwrap();
        assert!(ran.reply.is_error() && ran.writes.len() == 1, "{rest}");
    }
}

#[test]
fn limit_stops_the_script_even_inside_pcall() {
    let mut client = Client::new(patient());
    for body in [
        "redis.pcall('get', 'other')",
        "redis.pcall('del', KEYS[1], 'other')",
        "redis.pcall('keys', '*')",
        "redis.pcall('dbsize')",
        "redis.pcall('incr', '')",
        "redis.pcall('setrange', KEYS[1], 2e6, 'x')",
        "redis.pcall('rpush', KEYS[1], ('x'):rep(2e6))",
        "redis.pcall('publish', 'news', ('x'):rep(2e6))",
        "redis.pcall('sscan', KEYS[1], 0, 'match', ('?'):rep(2000))",
        "for i = 1, 140 do redis.pcall('set', KEYS[1], ('x'):rep(1e6)) end",
        "redis.call('incr', KEYS[1]) unpack({}, 1, 7001)",
    ] {
        let result = client.run(&format!("pcall(function() {body} end) return 1"), &[]);
        assert!(result.is_err(), "{body}: {result:?}");
    }
}

#[test]
fn missing_command_or_library_can_be_caught_only_before_the_first_write() {
    let mut client = Client::new(patient());
    let write = "redis.call('incr', KEYS[1])";
    for body in [
        "redis.call('geopos', 'places')",
        "redis.call('select', 1)",
        "coroutine.running()",
        "loadstring('')",
        "string.dump(error)",
    ] {
        let caught = format!("local is_success = pcall(function() {body} end)");
        let ran = client.run(&format!("redis.call('get', KEYS[1]) {caught} {write} return is_success"), &[]);
        assert!(ran.is_ok_and(|ran| ran.reply == Frame::Null && ran.writes.len() == 1), "{body}");
        for source in [body.to_owned(), format!("{write} {caught}")] {
            let stop = client.run(&source, &[]).unwrap_err();
            assert!(matches!(stop, Stop::MissingCommand(_) | Stop::MissingLibrary(_)), "{source}: {stop:?}");
        }
    }
    assert!(
        client
            .eval("return redis.pcall('geopos', 'places')", &[])
            .starts_with("-ERR GEOPOS is not supported")
    );
    assert!(client.run(&format!("{write} redis.pcall('geopos', 'places')"), &[]).is_err());
}

#[test]
fn script_can_probe_the_limit_of_unpack() {
    let mut client = Client::new(patient());
    let probe = "local size = 999
        while pcall(function() unpack({}, 1, 2 * size) end) do size = 2 * size end
        return size";
    assert_eq!(client.eval(probe, &[]), ":3996");
    assert!(matches!(client.run("unpack({}, 1, 7001)", &[]), Err(Stop::Library { .. })));
}

#[test]
fn read_only_runs_cannot_write() {
    let mut client = Client::new(patient());
    let source = "return redis.pcall('set', 'k', 1)";
    let invocation = client.invocation(source, &[]).unwrap();
    let run = |invocation| text(&block_on(client.scripts.run(invocation)).unwrap().reply, Protocol::Resp2);
    assert_eq!(run(invocation.clone()), "+OK");
    assert!(run(Invocation { is_read_only: true, ..invocation }).contains("read-only"));
    assert!(client.eval(&format!("#!lua flags=no-writes\n{source}"), &[]).contains("read-only"));
    assert_eq!(client.eval(&format!("#!lua\n{source}"), &[]), "+OK");
    assert!(client.eval("#!lua flags=other\nreturn 1", &[]).contains("Unexpected flag"));
}

#[test]
fn run_stops_at_a_key_without_a_copy() {
    let stop = Client::new(patient()).run("redis.call('get', 'other')", &[]).unwrap_err();
    assert_eq!(stop, Stop::Halted(Halt::Missing));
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
        assert_eq!(block_on(client.scripts.run(invocation)).unwrap().reply, Frame::bulk(expected));
    }
}

#[test]
fn writes_are_replicated_whatever_set_repl_says() {
    let source = "redis.set_repl(redis.REPL_NONE) return redis.call('incr', KEYS[1])";
    assert_eq!(Client::new(patient()).run(source, &[]).unwrap().writes.len(), 1);
}

#[test]
fn script_may_select_its_own_database_and_read_the_empty_key() {
    let source = "return {redis.call('incr', KEYS[1]), redis.call('select', 2), redis.call('exists', '')}";
    assert_eq!(Client::new(patient()).eval(source, &[]), "*3 :1 +OK :0");
}
