//! Requests, from parsing through execution to the encoded reply.

use super::{NOW_MS, Server, encode, shown, words};
use crate::table::{CommandClass, specs};
use crate::{Action, Blocking, Frame, Protocol, lookup, parse};
use anser_model::types::operation::{Reply, Score};
use bytes::Bytes;
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::select;
use redis_protocol::{resp2, resp3};

/// Replays lines of the form `request => RESP2 reply`, with ` | RESP3 reply` where that differs.
fn replay(transcript: &str) {
    let mut server = Server::default();
    let mut differences = String::new();
    for line in transcript.lines().filter(|line| !line.is_empty() && !line.starts_with('#')) {
        let (request, expected) = line.split_once(" => ").unwrap();
        let reply = server.run(&words(request));
        let resp2 = shown(&reply, Protocol::Resp2);
        let resp3 = shown(&reply, Protocol::Resp3);
        assert_eq!(shown(&reply.into_resp2(), Protocol::Resp2), resp2);
        let actual = if resp2 == resp3 { resp2 } else { format!("{resp2} | {resp3}") };
        if actual != expected {
            differences += &format!("{request}\n  expected {expected}\n  actual   {actual}\n");
        }
    }
    assert!(differences.is_empty(), "{differences}");
}

#[test]
fn replies_equal_those_of_redis() {
    replay(include_str!("transcripts/redis.txt"));
}

#[test]
fn stream_replies_equal_those_of_redis() {
    replay(include_str!("transcripts/streams.txt"));
}

#[test]
fn error_of_one_stream_does_not_replace_the_deliveries_of_another() {
    let mut server = Server::default();
    server.run(&words("xadd a 1 f v"));
    server.run(&words("xgroup create a g 0"));
    let request = words("xreadgroup group g c streams gone a > >");
    let Ok(Action::StreamRead(read)) = parse(&request, NOW_MS) else { panic!() };
    // As if a key were deleted after its check.
    let mut reply = || {
        let replies = read.parts.iter().map(|(key, command)| server.execute(key, command)).collect();
        shown(&read.frame(replies), Protocol::Resp3)
    };
    assert_eq!(reply(), "%1 $1 a *1 *2 $3 1-0 *2 $1 f $1 v");
    assert!(reply().starts_with("-NOGROUP"));
}

/// I-277: the empty key is always absent. A Redis command that may store data under it is refused.
#[test]
fn other_requests_are_parsed_or_refused() {
    replay(include_str!("transcripts/anser.txt"));
}

#[test]
fn limits_give_errors() {
    let cases = [
        (format!("get {}", "k".repeat(16_385)), "the key has 16385 bytes; the limit is 16384"),
        (format!("sunion{}", " k".repeat(257)), "at most 256"),
        (format!("pfcount{}", " k".repeat(4097)), "at most 4096"),
        (format!("keys {}", "*".repeat(1025)), "the pattern is too long"),
        (format!("config get{}", " a".repeat(65)), "the limit is 64"),
        (format!("command info{}", " a".repeat(1025)), "the limit is 1024"),
        (format!("client setname {}", "a".repeat(1025)), "longer than 1024 bytes"),
    ];
    for (request, expected) in cases {
        assert!(shown(&parse(&words(&request), NOW_MS).unwrap_err(), Protocol::Resp2).contains(expected));
    }
    let unknown = lookup(&words(&format!("{0} {0} {0}", "x".repeat(1000)))).unwrap_err();
    assert!(encode(&unknown, Protocol::Resp2).len() < 350);
}

#[test]
fn set_operations_limit_the_members_of_all_their_keys() {
    let Ok(Action::Keys { combine, .. }) = parse(&words("zintercard 2 a b"), NOW_MS) else { panic!() };
    let reply = |count| {
        let scored = vec![(Bytes::from("m"), Score::new(1.0).unwrap())];
        shown(
            &combine.frame(vec![Reply::Scored(scored), Reply::Items(vec![Bytes::new(); count])]),
            Protocol::Resp2,
        )
    };
    assert_eq!(reply(262_143), ":0");
    assert!(reply(262_144).contains("at most 262144 members"));
}

#[test]
fn timeouts_round_up_to_milliseconds() {
    let cases = [
        ("lmpop 1 k left", Blocking::No),
        ("blpop k 0", Blocking::Forever),
        ("bzpopmin k 0.0001", Blocking::ForMs(1)),
        ("blmpop 1.5 1 k left", Blocking::ForMs(1500)),
    ];
    for (request, expected) in cases {
        assert!(matches!(parse(&words(request), NOW_MS), Ok(Action::Pop(pop)) if pop.blocking == expected));
    }
}

#[test]
fn only_the_handshake_precedes_login() {
    let names: Vec<_> =
        specs().filter(|spec| spec.is_allowed_before_login()).map(|spec| spec.name()).collect();
    assert_eq!(names, ["hello", "auth", "quit", "reset"]);
}

/// Checks an entry against the commands that its parser produces.
fn check_entry(arguments: &[Bytes]) {
    let (keys, commands): (Vec<_>, Vec<_>) = match parse(arguments, NOW_MS) {
        Ok(Action::Key { key, command, .. }) => (vec![key], vec![command]),
        Ok(Action::Keys { parts, .. }) => parts.into_iter().unzip(),
        Ok(Action::StreamRead(read)) if read.fault.is_none() => read.parts.into_iter().unzip(),
        Ok(Action::Pop(pop)) => (pop.keys, vec![pop.command]),
        Ok(Action::Compound { compound, .. }) => {
            let is_transactional = lookup(arguments).unwrap().class == CommandClass::Transactional;
            assert_eq!(is_transactional, compound.sketch_merge().is_none());
            (compound.keys().into_iter().cloned().collect(), Vec::new())
        }
        _ => return,
    };
    let spec = lookup(arguments).unwrap();
    for command in commands {
        assert!(spec.is_write() || command.is_read(), "{arguments:?}");
        assert!(!command.uses_stream() || spec.class == CommandClass::Transactional, "{arguments:?}");
        if matches!(spec.class, CommandClass::Merged | CommandClass::Conditional) {
            assert_eq!(command.is_conditional(), spec.class == CommandClass::Conditional, "{arguments:?}");
        }
    }
    let getkeys = Server::default().run(&[&words("command getkeys"), arguments].concat());
    let Frame::Array(mut names) = getkeys else { panic!("{arguments:?}") };
    names.retain(|name| *name != Frame::bulk(""));
    assert_eq!(names, Vec::from_iter(keys.into_iter().map(Frame::bulk)), "{arguments:?}");
}

#[test]
fn rows_agree_with_their_parsers() {
    let lines = [
        include_str!("transcripts/streams.txt"),
        include_str!("transcripts/redis.txt"),
        include_str!("transcripts/anser.txt"),
    ]
    .concat();
    let requests: Vec<_> = lines.lines().filter_map(|line| Some(words(line.split_once(" => ")?.0))).collect();
    requests.iter().for_each(|request| check_entry(request));
    let tested: Vec<_> = requests.iter().filter_map(|request| lookup(request).ok()).collect();
    let untested = specs().filter(|spec| !tested.iter().any(|other| std::ptr::eq(*spec, *other)));
    let untested: Vec<_> = untested.map(|spec| spec.name()).collect();
    assert_eq!(untested, ["client|help", "command", "command|count", "command|help"]);
}

#[test]
fn command_describes_as_many_commands_as_it_counts() {
    let run = |request| Server::default().run(&words(request));
    let (Frame::Array(infos), Frame::Map(docs)) = (run("command"), run("command docs")) else { panic!() };
    assert_eq!(
        [Frame::count(infos.len()), Frame::count(docs.len())],
        [run("command count"), run("command count")]
    );
    let mset = shown(&run("command info mset"), Protocol::Resp2);
    assert!(mset.starts_with("*1 *10 $4 mset :-3 *1 +write :1 :-1 :2 "), "{mset}");
}

fn request() -> impl Strategy<Value = Vec<Bytes>> {
    const WORDS: &str = "a b 0 1 2 -1 -2 1.5 inf -inf (1 [a - + 9223372036854775807 -9223372036854775808 nx xx \
                         gt get ex count limit match withscores weights left min rev byscore bit *";
    let argument = prop_oneof![
        4 => select(vec!["a", "1", "2"]).prop_map(Bytes::from),
        4 => select(words(WORDS)),
        1 => vec(any::<u8>(), 0..4).prop_map(Bytes::from),
    ];
    (select(specs().collect::<Vec<_>>()), vec(argument, 8), 0..4usize).prop_map(|(spec, arguments, extra)| {
        let count = usize::from(spec.arity.unsigned_abs()) + if spec.arity < 0 { extra } else { 0 };
        spec.name().split('|').map(Bytes::from).chain(arguments).take(count).collect()
    })
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn every_request_gets_one_well_formed_reply(requests in vec(request(), 40)) {
        let mut server = Server::default();
        for request in requests {
            check_entry(&request);
            let reply = server.run(&request);
            prop_assert_ne!(&reply, &crate::render::unexpected());
            let bytes = encode(&reply, Protocol::Resp2);
            prop_assert_eq!(resp2::decode::decode(&bytes).unwrap().unwrap().1, bytes.len());
            let bytes = encode(&reply, Protocol::Resp3);
            prop_assert_eq!(resp3::decode::complete::decode(&bytes).unwrap().unwrap().1, bytes.len());
        }
    }
}
