//! Compares replies with those of Redis 7.2.
//!
//! `transcript.txt` has pairs of lines: a script, and its RESP2 reply with spaces for line breaks. The
//! scripts run in order on the key `k`, with the arguments `a` and `7`.

use super::*;

#[test]
fn scripts_get_the_replies_of_redis() {
    let mut client = Client::new(patient());
    let lines: Vec<_> = include_str!("transcript.txt").lines().collect();
    let mut differences = String::new();
    for pair in lines.chunks(2) {
        let (source, expected) = (pair[0], pair[1].trim_start());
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
