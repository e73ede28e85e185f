//! Strings, counters and bits.

use super::*;
use StringCommand as S;

#[test]
fn set_handles_conditions_types_and_expiry() {
    let set = |expiry, presence, returns_old| {
        Command::String(S::Set { value: "new".into(), expiry, presence, returns_old })
    };
    let old = entry(string("old"), 5, Some(2_000));
    let other = holding(Collection::set(words("a")));
    let new = |expires_at_ms| entry(string("new"), 9, expires_at_ms);
    for (command, current, expected) in [
        (set(None, Presence::Any, false), &old, (Reply::Done, new(Some(2_000)))),
        (set(None, Presence::Any, true), &None, (Reply::Nil, new(Some(1_050)))),
        (set(Some(Expiry::Never), Presence::Present, true), &old, (Reply::Bytes("old".into()), new(None))),
        (set(Some(Expiry::AtMs(1_000)), Presence::Any, false), &old, (Reply::Done, None)),
        (set(None, Presence::Absent, false), &old, (Reply::Nil, old.clone())),
        (set(None, Presence::Absent, true), &old, (Reply::Bytes("old".into()), old.clone())),
        (set(None, Presence::Present, false), &None, (Reply::Nil, None)),
        (set(None, Presence::Any, false), &other, (Reply::Done, new(None))),
        (set(None, Presence::Absent, true), &other, (Reply::Rejected(Rejection::WrongType), other.clone())),
    ] {
        assert_eq!(run(command.clone(), current), expected, "{command:?}");
    }
}

#[test]
fn partial_writes_pad_keep_the_expiry_time_and_respect_the_limit() {
    let too_large = Reply::Rejected(Rejection::ValueTooLarge { limit: 16 });
    for (command, reply, after) in [
        (S::Append("de".into()), Reply::Integer(5), "abcde"),
        (S::SetRange { offset: 1, value: "X".into() }, Reply::Integer(3), "aXc"),
        (S::SetRange { offset: 5, value: "X".into() }, Reply::Integer(6), "abc\0\0X"),
        (S::SetRange { offset: 99, value: "".into() }, Reply::Integer(3), "abc"),
        (S::SetRange { offset: 16, value: "X".into() }, too_large.clone(), "abc"),
        (S::SetBit { offset: 2, bit: false }, Reply::Integer(1), "Abc"),
        (S::SetBit { offset: 39, bit: false }, Reply::Integer(0), "abc\0\0"),
        (S::SetBit { offset: u64::MAX, bit: true }, too_large, "abc"),
    ] {
        let (actual, key) = run(Command::String(command), &entry(string("abc"), 5, Some(2_000)));
        assert_eq!(
            (actual, rendered(&key).as_str(), key.unwrap().expires_at_ms),
            (reply, after, Some(2_000))
        );
    }
    assert_eq!(run(Command::String(S::Append("".into())), &None).1, entry(string(""), 9, Some(1_050)));
}

#[test]
fn substring_ranges_are_clamped() {
    for (start, end, expected) in
        [(0, -1, "abc"), (-2, 9, "bc"), (0, -9, "a"), (-8, -9, ""), (3, 3, ""), (i64::MIN, i64::MAX, "abc")]
    {
        let (reply, _) = run(Command::String(S::Range { start, end }), &entry(string("abc"), 5, None));
        assert_eq!(reply, Reply::Bytes(expected.into()), "{start} {end}");
    }
}

#[test]
fn bits_are_counted_and_found_in_byte_and_bit_ranges() {
    let key = entry(Value::Bytes(Bytes::from_static(&[0x0f, 0xff])), 5, None);
    let replies = |range, key| {
        [S::CountBits(range), S::FindBit { bit: true, range }, S::FindBit { bit: false, range }]
            .map(|it| run(Command::String(it), key).0)
    };
    for (start, end, is_in_bits, expected) in [
        (0, None, false, [12, 4, 0]),
        (1, None, false, [8, 8, 16]),
        (1, Some(-1), false, [8, 8, -1]),
        (2, None, false, [0, -1, -1]),
        (-8, Some(-9), false, [0, 4, 0]),
        (3, Some(9), true, [6, 4, 3]),
        (1, Some(2), true, [0, -1, 1]),
        (-3, Some(99), true, [3, 13, -1]),
    ] {
        assert_eq!(
            replies(BitRange { start, end, is_in_bits }, &key),
            expected.map(Reply::Integer),
            "{start} {end:?}"
        );
    }
    assert_eq!(replies(BitRange::default(), &None), [0, -1, 0].map(Reply::Integer));
    assert_eq!(replies(BitRange::default(), &entry(string(""), 5, None)), [0, -1, -1].map(Reply::Integer));
}

#[test]
fn increments_are_counts() {
    let current = entry(string("10"), 5, None);
    for (command, content) in [(S::Increment(-3), "7"), (S::IncrementDecimal("1e-1".into()), "10.1")] {
        let (_, edits) = apply(&Command::String(command), current.as_ref(), &ENVIRONMENT);
        assert_eq!(
            edits[..],
            [Edit::Count { kind: Kind::String, name: Bytes::new(), content: content.into() }]
        );
    }
}

#[test]
fn substring_does_not_keep_the_whole_string_allocated() {
    let whole = "substring";
    let (reply, _) = run(Command::String(S::Range { start: 0, end: 2 }), &entry(string(whole), 5, None));
    assert_eq!(reply, Reply::Bytes("sub".into()));
    assert!(matches!(reply, Reply::Bytes(part) if part.as_ptr() != whole.as_ptr()));
}
