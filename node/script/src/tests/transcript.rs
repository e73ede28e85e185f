//! Compares replies with those of Redis 7.2.
//!
//! A transcript has pairs of lines: a script, and its RESP2 reply with spaces for line breaks. The scripts
//! run in order on the key `k`, with the arguments `a` and `7`. Each starts with the default settings of
//! `cjson`, which must be restored in Redis before recording a reply.

use super::*;

#[test]
fn scripts_get_the_replies_of_redis() {
    compare(include_str!("transcript.txt"));
}

#[test]
fn cjson_gives_the_results_of_redis() {
    compare(include_str!("transcript_cjson.txt"));
}

#[test]
fn cmsgpack_gives_the_results_of_redis() {
    compare(include_str!("transcript_cmsgpack.txt"));
}

#[test]
fn struct_gives_the_results_of_redis() {
    compare(include_str!("transcript_struct.txt"));
}

fn compare(transcript: &str) {
    let mut client = Client::new(patient());
    let lines: Vec<_> = transcript.lines().collect();
    let mut differences = String::new();
    for pair in lines.chunks(2) {
        let source = pair[0];
        let expected = pair[1].trim_start();
        let reply = client.eval(source, &["a", "7"]);
        if reply != expected {
            differences += &format!("{source}\n  expected {expected}\n  received {reply}\n");
        }
    }
    assert!(differences.is_empty(), "{differences}");
}

#[test]
fn tagged_tables_become_resp3_types() {
    let mut client = Client::new(patient());
    for (source, resp2, resp3) in [
        ("return {{double = 1.5}, {double = 0 / 0}}", "*2 $3 1.5 $3 nan", "*2 ,1.5 ,nan"),
        ("return {{map = {a = 1}}, {set = {b = true}}}", "*2 *2 $1 a :1 *1 $1 b", "*2 %1 $1 a :1 ~1 $1 b"),
        ("return {true, false}", "*2 :1 $-1", "*2 :1 _"),
        ("redis.setresp(3) return {true, false}", "*2 :1 :0", "*2 #t #f"),
        ("return {big_number = '1\\r2'}", "$3 1 2", "(1 2"),
        ("return {verbatim_string = {format = 'md', string = 'x'}}", "$1 x", "=5 md :x"),
        ("return {verbatim_string = {string = 'x'}}", "*0", "*0"),
    ] {
        let reply = client.run(source, &[]).unwrap().reply;
        assert_eq!([Protocol::Resp2, Protocol::Resp3].map(|protocol| text(&reply, protocol)), [resp2, resp3]);
    }
}
