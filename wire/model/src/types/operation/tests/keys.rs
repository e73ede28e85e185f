//! Conditions, revisions and expiry.

use super::*;

#[test]
fn failed_condition_changes_nothing_and_returns_the_current_revision() {
    let present = entry(string("old"), 5, None);
    for (condition, holds_if_absent, holds_if_present) in [
        (Condition::None, true, true),
        (Condition::Absent, true, false),
        (Condition::Present, false, true),
        (Condition::Revision(Revision(5)), false, true),
        (Condition::Revision(Revision(4)), false, false),
        (Condition::Revision(Revision(0)), false, false),
    ] {
        let put = Command::Put { value: string("new"), expiry: Expiry::Never, condition };
        let written = (Reply::Written { revision: Revision(9) }, entry(string("new"), 9, None));
        for (current, holds) in [(&None, holds_if_absent), (&present, holds_if_present)] {
            let failed =
                (Reply::ConditionFailed { current: current.as_ref().map(|_| Revision(5)) }, current.clone());
            let deleted = (Reply::Deleted { existed: current.is_some() }, None);
            let results = [put.clone(), Command::Delete { condition }].map(|it| run(it, current));
            assert_eq!(results, if holds { [written.clone(), deleted] } else { [failed.clone(), failed] });
        }
    }
    assert!(apply(&Command::Delete { condition: Condition::None }, None, &ENVIRONMENT).1.is_empty());
}

#[test]
fn expiry_is_relative_to_the_proposers_clock() {
    let expiries =
        [Expiry::KeyspaceDefault, Expiry::Never, Expiry::AtMs(7), Expiry::AfterMs(7), Expiry::AfterMs(!0)];
    let times = expiries.map(|expiry| ENVIRONMENT.expiry_time(expiry));
    assert_eq!(times, [Some(1_050), None, Some(7), Some(1_007), Some(u64::MAX)]);
}

#[test]
fn increment_keeps_the_expiry_time_and_rejects_other_values() {
    let add = |current: &Option<Entry>, by| run(Command::Increment { by }, current);
    let number = |value| Reply::Number { value, revision: Revision(9) };
    assert_eq!(add(&None, -2), (number(-2), entry(string("-2"), 9, Some(1_050))));
    assert_eq!(add(&entry(string("40"), 5, None), 2), (number(42), entry(string("42"), 9, None)));
    assert_eq!(add(&entry(string("1"), 5, None), i64::MAX).0, Reply::Rejected(Rejection::Overflow));
    for text in ["", "007", "+1", "-0", " 1", "1.0", "9223372036854775808"] {
        let current = entry(string(text), 5, None);
        assert_eq!(add(&current, 1), (Reply::Rejected(Rejection::NotAnInteger), current), "{text:?}");
    }
}

#[test]
fn restored_revision_exceeds_the_saved_one() {
    let restore = |above| {
        run(Command::Restore { value: string("v"), expiry: Expiry::Never, above: Revision(above) }, &None).0
    };
    assert_eq!([3, 9, 100].map(restore), [9, 10, 101].map(|it| Reply::Written { revision: Revision(it) }));
    assert_eq!(restore(u64::MAX), Reply::Rejected(Rejection::RevisionTooLarge));
}

#[test]
fn whole_collection_replaces_any_value_and_its_expiry_time() {
    let value = Value::Collection(Collection::list(words("b a b")));
    for old in [None, entry(string("old"), 5, Some(2_000)), holding(Collection::list(words("w x y z")))] {
        for (expiry, expires_at_ms) in [(Expiry::Never, None), (Expiry::AfterMs(7), Some(1_007))] {
            let (_, new) = run(Command::Restore { value: value.clone(), expiry, above: Revision(20) }, &old);
            assert_eq!(rendered(&new), r#"{"type":"list","items":["b","a","b"]}"#);
            assert_eq!(new.map(|it| (it.revision, it.expires_at_ms)), Some((Revision(21), expires_at_ms)));
        }
        let value = Value::Collection(Collection::new(Kind::Set));
        assert_eq!(
            run(Command::Key(KeyCommand::Write { value, expiry: Expiry::Never }), &old),
            (Reply::Done, None)
        );
    }
}

#[test]
fn expire_checks_its_conditions_and_a_past_time_deletes() {
    use {Comparison as C, Presence as P};
    for (old, new, presence, comparison, is_set) in [
        (None, 3_000, P::Absent, C::Any, true),
        (None, 3_000, P::Present, C::Less, false),
        (None, u64::MAX, P::Any, C::Less, true),
        (None, 3_000, P::Any, C::Greater, false),
        (Some(2_000), 3_000, P::Absent, C::Any, false),
        (Some(2_000), 3_000, P::Present, C::Greater, true),
        (Some(2_000), 2_000, P::Any, C::Greater, false),
        (Some(2_000), 2_000, P::Any, C::Less, false),
        (Some(2_000), 0, P::Any, C::Greater, false),
        (Some(2_000), 1_000, P::Any, C::Less, true),
    ] {
        let command = Command::Key(KeyCommand::Expire { expiry: Expiry::AtMs(new), presence, comparison });
        let current = entry(string("v"), 5, old);
        let expected = if !is_set {
            current.clone()
        } else if new > 1_000 {
            entry(string("v"), 9, Some(new))
        } else {
            None
        };
        assert_eq!(run(command.clone(), &current), (Reply::Integer(is_set.into()), expected), "{command:?}");
        assert_eq!(run(command, &None), (Reply::Integer(0), None));
    }
}

#[test]
fn expiry_time_is_reported_and_removed() {
    let keys = [None, entry(string("v"), 5, None), entry(string("v"), 5, Some(1_200))];
    for (command, replies) in [
        (KeyCommand::TimeToLive, [-2, -1, 200]),
        (KeyCommand::ExpiryTime, [-2, -1, 1_200]),
        (KeyCommand::Persist, [0, 0, 1]),
        (KeyCommand::Delete, [0, 1, 1]),
    ] {
        assert_eq!(
            keys.each_ref().map(|key| run(Command::Key(command.clone()), key).0),
            replies.map(Reply::Integer)
        );
    }
}

#[test]
fn failed_requirement_skips_the_rest_of_the_request() {
    let current = entry(string("v"), 5, None);
    let request = |expected| {
        let commands = [KeyCommand::Require(expected), KeyCommand::Delete].map(Command::Key);
        run_request(&commands, |command| run(command.clone(), &current).0)
    };
    assert_eq!(request(Some(Revision(5))), [Reply::Done, Reply::Integer(1)]);
    assert_eq!(request(None), [Reply::ConditionFailed { current: Some(Revision(5)) }, Reply::Skipped]);
}

#[test]
fn commands_after_a_required_success_are_skipped_if_one_was_rejected() {
    let current = entry(Value::Bytes("1".into()), 5, None);
    let request = |first| {
        let commands = [first, Command::Key(KeyCommand::RequireSuccess), Command::Key(KeyCommand::Delete)];
        run_request(&commands, |command| run(command.clone(), &current).0)
    };
    assert_eq!(request(Command::String(StringCommand::Length))[1..], [Reply::Done, Reply::Integer(1)]);
    assert_eq!(request(Command::Set(SetCommand::Length))[1..], [Reply::Skipped, Reply::Skipped]);
}

#[test]
fn momentarily_empty_collection_keeps_its_expiry_time() {
    let set = |members| Value::Collection(Collection::set(words(members)));
    let kind = Kind::Set;
    let mut key = entry(set("a"), 5, Some(2_000));
    let edits = [
        Edit::Remove { kind, name: "a".into() },
        Edit::Put { kind, name: "b".into(), content: Bytes::new() },
    ];
    Edit::perform_all(edits, &mut key, Revision(9), &ENVIRONMENT);
    assert_eq!(key, entry(set("b"), 9, Some(2_000)));
}

#[test]
fn reads_after_large_replies_are_rejected_but_requirements_still_hold() {
    let large = Bytes::from(vec![0; REQUEST_REPLY_BYTES_MAX]);
    let current = entry(Value::Bytes(large.clone()), 5, None);
    let mut commands = vec![Command::String(StringCommand::Get); 3];
    commands.extend([KeyCommand::Delete, KeyCommand::Require(None), KeyCommand::Delete].map(Command::Key));
    let replies = run_request(&commands, |command| run(command.clone(), &current).0);
    assert!(replies[1] == Reply::Bytes(large));
    let failed = Reply::ConditionFailed { current: Some(Revision(5)) };
    assert_eq!(
        replies[2..],
        [Reply::Rejected(Rejection::ReplyTooLarge), Reply::Integer(1), failed, Reply::Skipped]
    );
}

#[test]
fn all_or_nothing_stops_at_a_limit_but_not_at_another_rejection() {
    let current = entry(string("v"), 5, None);
    let request = |reply_bytes_max, second| {
        let guard = Command::Key(KeyCommand::AllOrNothing { reply_bytes_max });
        let commands = [guard, Command::String(StringCommand::Get), second];
        assert_eq!(count_commands(&commands), 2);
        run_request(&commands, |command| run(command.clone(), &current).0)
    };
    let refused = |rejection| [Reply::Rejected(rejection), Reply::Skipped, Reply::Skipped];
    let wrong_type = Command::Set(SetCommand::Length);
    let replies = [Reply::Done, Reply::Bytes("v".into()), Reply::Rejected(Rejection::WrongType)];
    let needed_bytes = replies[1..].iter().map(Reply::memory_bytes).sum::<usize>() as u64;
    assert_eq!(request(needed_bytes, wrong_type.clone()), replies);
    assert_eq!(request(needed_bytes - 1, wrong_type), refused(Rejection::ReplyTooLarge));
    let limit = ENVIRONMENT.value_bytes_max as u64;
    let too_long = Command::String(StringCommand::SetRange { offset: limit, value: "x".into() });
    assert_eq!(request(u64::MAX, too_long), refused(Rejection::ValueTooLarge { limit }));
}
