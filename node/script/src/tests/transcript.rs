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
    let source = "return {{double = 1.5}, {map = {a = 1}}, {set = {b = true}}, false}";
    let reply = Client::new(patient()).run(source, &[]).reply;
    assert_eq!(text(&reply, Protocol::Resp3), "*4 ,1.5 %1 $1 a :1 ~1 $1 b _");
}
