//! The sandbox: endless and greedy scripts end, and no script affects another.

use super::*;
use crate::budget::ScriptBudget;
use crate::cache::Script;
use crate::sandbox::Sandbox;
use std::task::{Context, Poll, Waker};

const SPIN: &str = "local function spin() while true do end end ";

#[test]
fn endless_scripts_end_whatever_they_catch_or_call() {
    let sparse = "local t = {1, 2, 3, 4, [5] = 1";
    let sparse =
        (0..28).fold(sparse.to_string(), |text, power| format!("{text}, [{}] = 1", 5_u64 << power)) + "} ";
    let scripts = [
        "spin()",
        "while true do pcall(spin) end",
        "while true do xpcall(spin, spin) end",
        "while true do xpcall(error, spin) end",
        "local function f() pcall(f) pcall(f) end f()",
        "return tostring(setmetatable({}, {__tostring = spin}))",
        "table.sort({1, 2, 3}, spin)",
        "while true do pcall(string.gsub, 'x', '.', spin) end",
        "return ('a'):rep(40):find(('a*'):rep(40) .. 'b')",
        "return string.match(('a'):rep(40), ('a-'):rep(40) .. 'b')",
        "for _ in ('a'):rep(40):gmatch(('a?'):rep(40) .. ('a'):rep(41)) do end",
        "return ('('):rep(1e6):gsub('%b()', '')",
        "return ('a'):rep(1e6):find(('a'):rep(5e5) .. 'b', 1, true)",
        "table.insert({}, -2e9, 1)",
        &format!("{sparse} table.remove(t, 1)"),
        "while true do redis.call('ping') end",
        "local t = {} for i = 1, 60 do t = {t, t} end return t",
        "local t = {} for i = 1, 60 do t = {t, t} end return cjson.encode(t)",
        "cjson.encode_sparse_array(false, 0) return cjson.encode({[1e15] = 1})",
        "return cjson.decode('[' .. ('1,'):rep(1e5) .. '1]')",
    ];
    let mut client = Client::new(ScriptLimits { instructions_max: 20_000, ..patient() });
    for script in scripts {
        let reply = client.eval(&format!("{SPIN} redis.call('set', KEYS[1], 1) {script}"), &[]);
        assert!(
            reply.contains("more than 20000 instructions") && client.entry.is_none(),
            "{script}: {reply}"
        );
    }
}

#[test]
fn script_that_moves_much_data_gets_more_instructions_up_to_a_bound() {
    let mut client = Client::new(ScriptLimits { instructions_max: 20_000, ..patient() });
    let script = "redis.call('set', KEYS[1], ('x'):rep(2 ^ 19))
        for i = 1, ARGV[1] do redis.call('get', KEYS[1]) end while true do end";
    for (reads, limit) in [("1", 20_000), ("40", 40_000), ("200", 100_000)] {
        assert_eq!(client.run(script, &[reads]).unwrap_err(), Stop::Instructions(limit));
    }
}

#[test]
fn slow_operations_end_at_the_time_limit() {
    let time_max = Duration::from_millis(30);
    let mut client = Client::new(ScriptLimits { time_max, instructions_max: u64::MAX, ..patient() });
    for script in [
        "while true do local _ = big:upper() end",
        "while true do local _ = big .. big end",
        "local t = {} for i = 1, 1e4 do t[i] = big end table.sort(t)",
    ] {
        let reply = client.eval(&format!("local big = ('x'):rep(1e6) {script}"), &[]);
        assert!(reply.contains("more than 30 ms"), "{script}: {reply}");
    }
}

#[test]
fn greedy_scripts_end_at_the_memory_limit() {
    let mut client = Client::new(ScriptLimits { memory_bytes_max: 2 << 20, ..patient() });
    for script in [
        "return ('x'):rep(1e15)",
        "while true do big = big .. big end",
        "while true do pcall(function() big = big .. big end) end",
        "local t = {} while true do t = {t} end",
        "return big:gsub('.', big)",
        "local function f(c) return c == 'a' and big or ('ab'):gsub('.', f) end f()",
        "local t = {} for i = 1, 100 do t[i] = big end return t",
        "local t = {} for i = 1, 100 do t[i] = big end return cjson.encode(t)",
        "return pcall(cjson.decode, '[' .. ('{},'):rep(1e5) .. '1]')",
        "local t = {} while true do t = {t, cjson.new()} end",
        "local t = {} for i = 1, 100 do t[i] = big end return redis.acl_check_cmd('del', unpack(t))",
        "local t = {} for i = 1, 100 do t[i] = big end return redis.call('del', unpack(t))",
    ] {
        let reply = client.eval(&format!("local big = ('x'):rep(4e4) {script}"), &[]);
        assert!(reply.contains("more than 2 MiB"), "{script}: {reply:.200}");
        assert_eq!(client.eval("return #(''):rep(1e18)", &[]), ":0");
    }
}

#[test]
fn command_that_repeats_the_key_ends_at_the_limit_on_replies() {
    let mut client = Client::new(patient());
    let script = "redis.call('sadd', KEYS[1], ('x'):rep(1e6))
        local keys = {} for i = 1, ARGV[1] do keys[i] = KEYS[1] end return #redis.call('sunion', unpack(keys))";
    assert_eq!(
        client.run(script, &["90"]).unwrap_err(),
        Stop::Halted(anser_evaluator::Refusal::Replies.into())
    );
    assert_eq!(client.eval(script, &["30"]), ":1");
}

#[test]
fn deep_recursion_and_extreme_arguments_are_errors() {
    let mut client = Client::new(patient());
    for (script, error) in [
        ("local function f() return 1 + f() end f()", "stack overflow"),
        ("local function f() ('x'):gsub('.', f) end f()", "stack overflow"),
        (
            "return ('a'):rep(1e5):find(('a?'):rep(1e5))",
            "stopped: the script exceeds the limit of 200 nested",
        ),
        ("return unpack({}, -2e9, 2e9)", "too many results"),
        ("return unpack({}, 0, 2 ^ 31 - 1)", "bad argument"),
        ("local t = {} t[1] = t return t", "stopped: the script exceeds the limit of 64 nested"),
        ("local t = {} t[1] = t return cjson.encode(t)", "nesting"),
        ("cjson.encode_max_depth(1e9) local t = {} t.a = t return cjson.encode(t)", "1000 levels of JSON"),
        ("cjson.decode_max_depth(1e9) return cjson.decode(('{\"a\":'):rep(1e5))", "1000 levels of JSON"),
        (&format!("return {}1", "(".repeat(10_000)), "too many syntax levels"),
        ("\x1bLuaQ\0\x01\x04\x08\x04\x08\0", "Error compiling"),
    ] {
        let reply = client.eval(script, &[]);
        assert!(reply.contains(error), "{script:.80}: {reply}");
    }
}

#[test]
fn scripts_leave_nothing_behind_in_their_interpreter() {
    let mut sandbox = Sandbox::new(&patient()).unwrap();
    let mut template = Client::new(patient()).invocation("", &[]).unwrap();
    let mut eval = |source: &str| {
        let workspace = template.workspace.fork();
        let script = Script::new(source.as_bytes()).unwrap();
        let invocation = Invocation { script, workspace, ..template.clone() };
        match sandbox.run(
            &invocation,
            || invocation.workspace.clone(),
            ScriptBudget::new(patient(), Box::new(|| true)),
        ) {
            Ok(outcome) => text(&outcome.reply, Protocol::Resp2),
            Err(stop) => stop.to_string(),
        }
    };
    for name in "os io debug package require module dofile loadfile setfenv getfenv newproxy print".split(' ')
    {
        assert!(eval(&format!("return {name}")).contains("nonexistent"), "{name}");
    }
    for call in
        ["load()", "loadstring('')", "coroutine.wrap()", "gcinfo()", "string.dump(error)", "(''):dump()"]
    {
        assert!(eval(&format!("return {call}")).contains("is not supported"), "{call}");
    }
    assert_eq!(eval("return string.gfind == string.gmatch and ('').gfind == string.gmatch"), ":1");
    for target in ["_G", "_G._G", "redis", "string", "table", "math", "cjson", "bit"] {
        for change in [
            "t.x = 1",
            "rawset(t, 'x', 1)",
            "table.insert(t, 1)",
            "setmetatable(t, nil)",
            "getmetatable(t).x = 1",
        ] {
            assert!(eval(&format!("local t = {target} {change}")).starts_with("-ERR"), "{target}: {change}");
        }
    }
    assert!(eval("x = 1").contains("readonly") && eval("getmetatable('').__index = {}").starts_with("-ERR"));
    let leak = "local seen = {ARGV.x, redis.call('get', KEYS[1]) == false} ARGV.x = 1 redis.setresp(3)
        return tostring(seen[1]) .. tostring(seen[2])";
    assert_eq!([eval(leak), eval(leak)], ["$7 niltrue"; 2]);
    assert_eq!(eval("cjson.encode_number_precision(1) return cjson.encode(1.25)"), "$1 1");
    assert_eq!(eval("return cjson.encode(1.25)"), "$4 1.25");
    let mut after_seed =
        || (eval("math.randomseed(1) return math.random(1e15)"), eval("return math.random(1e15)"));
    let first = after_seed();
    let second = after_seed();
    assert!(first.0 == second.0 && first.1 != second.1);
}

#[test]
fn endless_scripts_delay_no_short_script_and_end_with_their_clients() {
    let short_time_max = Duration::from_millis(50);
    let mut client = Client::new(ScriptLimits { instructions_max: u64::MAX, short_time_max, ..patient() });
    let scripts = client.scripts.clone();
    let endless = client.invocation("while true do end", &[]).unwrap();
    let mut runs: Vec<_> = (0..12).map(|_| Box::pin(scripts.run(endless.clone()))).collect();
    let mut are_running =
        || runs.iter_mut().all(|run| run.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending());
    assert!(are_running());
    assert_eq!(client.eval("return 1", &[]), ":1");
    assert!(are_running());
    drop(runs);
    let needs_a_long_place = format!("return 2{}", " ".repeat(10_000));
    assert_eq!(client.eval(&needs_a_long_place, &[]), ":2");
}

#[test]
fn interrupted_runs_start_again_and_write_once() {
    let client = Client::new(ScriptLimits { short_time_max: Duration::ZERO, ..patient() });
    let source = "local count = redis.call('incr', KEYS[1]) for i = 1, 1e5 do end return count";
    let invocation = client.invocation(source, &[]).unwrap();
    std::thread::scope(|scope| {
        for _ in 0..12 {
            scope.spawn(|| {
                let outcome = block_on(client.scripts.run(invocation.clone())).unwrap();
                assert_eq!(outcome.reply, Frame::Integer(1));
                assert_eq!(outcome.workspace.finish().writes.len(), 1);
            });
        }
    });
}

#[test]
fn lent_run_reports_its_interruption_instead_of_starting_again() {
    // A run that is interrupted during its compilation would start again.
    let short_time_max = Duration::from_millis(50);
    let client = Client::new(ScriptLimits { instructions_max: u64::MAX, short_time_max, ..patient() });
    let endless = client.invocation("while true do end", &[]).unwrap();
    // One more than the places for long runs.
    let mut runs: Vec<_> = (0..3).map(|_| Box::pin(client.scripts.run_once(endless.clone()))).collect();
    let first = block_on(std::future::poll_fn(|cx| {
        runs.iter_mut().map(|run| run.as_mut().poll(cx)).find(Poll::is_ready).unwrap_or(Poll::Pending)
    }));
    assert_eq!(first.unwrap_err(), Stop::Interrupted);
}

/// Keys with equal hashes leave a table in an order that depends only on the order of their insertion.
#[test]
fn long_strings_that_differ_only_in_an_id_do_not_collide() {
    let script = "local function order(first_id)
            local jobs, numbers = {}, {}
            for number = 1, 64 do
                jobs[('x'):rep(ARGV[1]) .. (first_id + number) .. ('x'):rep(ARGV[2])] = number
            end
            for _, number in pairs(jobs) do numbers[#numbers + 1] = number end
            return table.concat(numbers, ' ')
        end
        return order(100) ~= order(200)";
    let mut client = Client::new(patient());
    for padding in [["9", "1000"], ["2000", "15"], ["4000", "4000"]] {
        assert_eq!(client.eval(script, &padding), ":1", "{padding:?}");
    }
}
