//! Commands on plain versions, and plain puts, gets and tokens on keys with cells.

use super::{MAC_KEY, bytes, heal, items, key, replicas, replicas_after};
use crate::state::{SIBLING_BYTES_MAX, Supersedes, VersionBody, Write};
use crate::token::BadToken;
use crate::types::operation::{Command, KeyCommand, Reply, StringCommand};
use crate::{Hlc, KeyspaceId, RequestId, Token};

#[test]
fn string_commands_leave_a_plain_state() {
    let [mut a] = replicas();
    for script in ["SET a", "APPEND b; SET c 30; SET d KEEPTTL", "DEL", "SET e 15"] {
        a.run(10, script);
        assert_eq!((a.state.encode()[0], a.state.live().len()), (2, 1), "{script}");
    }
    assert_eq!(a.run(20, "APPEND f"), Reply::Integer(1), "the old value has expired");
    assert_eq!((a.state.has_cells(), a.executor.counter, a.state.visible(99).count()), (false, 7, 1));
}

#[test]
fn commands_see_the_newest_sibling_and_a_write_resolves_all() {
    let [mut a] = replicas();
    for (issued_ms, value) in [(20, Some("7")), (10, Some("3")), (25, None)] {
        a.put(Hlc::from_ms(issued_ms), value, None, Supersedes::Nothing);
    }
    assert_eq!(a.read(30, "GET"), Reply::Bytes(bytes("7")));
    assert_eq!((a.run(30, "INCRBY 1"), a.get(30)), (Reply::Integer(8), "8 | 3".into()));
    a.run(40, "APPEND 0");
    assert_eq!((a.get(40), a.state.live().len()), ("80".into(), 1));
}

#[test]
fn for_commands_an_expired_sibling_takes_older_ones_with_it() {
    let [mut a] = replicas();
    a.put(Hlc::from_ms(10), Some("old"), None, Supersedes::Nothing);
    a.put(Hlc::from_ms(20), Some("new"), Some(30), Supersedes::Nothing);
    assert_eq!((a.read(30, "GET"), a.get(30)), (Reply::Nil, "old".into()));
}

#[test]
fn value_that_expired_before_its_timestamp_is_absent() {
    let [mut a] = replicas();
    a.put(Hlc::from_ms(50), Some("5"), Some(30), Supersedes::Older);
    assert_eq!(
        (a.read(40, "GET"), a.run(40, "INCRBY 1"), a.get(40)),
        (Reply::Nil, Reply::Integer(1), "1".into())
    );
}

#[test]
fn deadline_overrides_the_expiry_of_a_plain_value() {
    let [mut a] = replicas();
    a.put(Hlc::from_ms(10), Some("5"), Some(30), Supersedes::Older);
    a.run(20, "EXPIREAT 50");
    a.run(40, "EXPIREAT 70");
    let shown = a.state.shown(60);
    assert_eq!((a.get(60), shown[0].expires_at_ms, shown[0].written_at_ms), ("5".into(), Some(70), 10));
    assert_eq!((a.state.dead_from_ms(), a.get(70)), (Some(70), String::new()));
}

#[test]
fn blind_put_replaces_the_older_cells_on_every_replica() {
    for seen in [Supersedes::Older, Supersedes::Present] {
        let [mut a, mut b] = replicas();
        a.run(10, "SADD old; EXPIREAT 50");
        b.run(10, "HINCRBY unseen 1");
        a.put(Hlc::from_ms(20), Some("v"), None, seen);
        heal(&mut a, &mut b);
        assert_eq!([a.get(20), a.get(60)], ["v", "v"]);
    }
}

#[test]
fn token_is_read_only_while_a_counter_or_collection_is_visible() {
    for (script, is_read_only) in [
        ("INCRBY 1", true),
        ("SADD x", true),
        ("SADD x; SREM x", false),
        ("SADD x; EXPIREAT 20", false),
        ("SET v; EXPIREAT 99", false),
    ] {
        let [a] = replicas_after(10, script);
        assert_eq!(a.context(20).err(), is_read_only.then_some(BadToken::ReadOnly), "{script}");
    }
}

#[test]
fn read_only_token_has_its_golden_text_and_the_newest_timestamp() {
    let [a] = replicas_after(10, "SADD x");
    let text = Token::of_read(&a.state, 20).seal(&MAC_KEY, KeyspaceId(1), &key());
    assert_eq!(Token::open_newest(&text, &[MAC_KEY], KeyspaceId(1), &key()), Ok(Hlc::from_ms(10)));
    assert_eq!(Token::open_newest(&text, &[MAC_KEY], KeyspaceId(2), &key()), Err(BadToken::Forged));
    let writable = Token::of(&a.state).seal(&MAC_KEY, KeyspaceId(1), &key());
    assert_eq!([&text, &writable, ""].map(Token::is_read_only), [true, false, false]);
    assert_eq!(text, "BAAACgAAAAAA6gjSLcEYR_RtBOm8N6qwZA");
}

#[test]
fn token_carries_the_expiry_that_its_read_saw_but_covers_no_cell() {
    let [mut a, mut b] = replicas();
    b.run(5, "SADD expired");
    a.run(10, "SET v; EXPIREAT 20");
    b.run(25, "SADD concurrent");
    let context = a.context(30).unwrap();
    b.put(Hlc::from_ms(30), Some("w"), None, context);
    assert_eq!((b.read(30, "SMEMBERS"), b.state.shown(30).len()), (items("concurrent"), 2));
}

#[test]
fn cells_count_towards_the_size_limit_of_siblings() {
    let [mut a] = replicas_after(10, "SADD x");
    let body = VersionBody::Value(vec![0; SIBLING_BYTES_MAX].into());
    for (seen, is_accepted) in [(Supersedes::Nothing, false), (Supersedes::Older, true)] {
        let rid = RequestId { writer: 9, seq: 1 };
        let issued = Hlc::from_ms(20);
        let write = Write { rid, issued, expires: None, body: body.clone(), seen, retry: false };
        assert_eq!(a.state.mint(a.executor.author, 1, &write).is_ok(), is_accepted);
    }
}

#[test]
fn sweep_that_removes_no_cell_still_changes_the_digest() {
    let [mut a, mut b] = replicas();
    a.run(30, "SADD x");
    a.put(Hlc::from_ms(25), None, None, Supersedes::Nothing);
    b.merge(&a.state);
    b.state.raise_watermark_to(Hlc::from_ms(20));
    assert!(a.state.digest() != b.state.digest() && !a.state.has_same_cells(&b.state));
}

#[test]
fn refused_request_leaves_no_trace_in_its_batch() {
    let increment = Command::String(StringCommand::Increment(1));
    let guard = Command::Key(KeyCommand::AllOrNothing { reply_bytes_max: u64::MAX });
    let too_long = Command::String(StringCommand::SetRange { offset: 1 << 20, value: "x".into() });
    let accepted = vec![guard.clone(), increment.clone()];
    let refused = vec![guard, Command::Key(KeyCommand::Delete), increment, too_long];
    let [mut replica] = replicas();
    let mut control = replica.clone();
    let batch = [accepted.clone(), refused.clone(), refused.clone(), accepted.clone()];
    let replies = replica.update(10, &batch).replies;
    assert!(matches!(replies[1][..], [Reply::Rejected(_), Reply::Skipped, Reply::Skipped, Reply::Skipped]));
    assert_eq!(replies[3], [Reply::Done, Reply::Integer(2)]);
    control.update(10, &[accepted.clone(), accepted]);
    assert_eq!(replica.state, control.state);
    assert!(!replica.update(11, &[refused]).is_changed());
}
