//! Maps, sets, sorted sets and lists.

use super::*;
use {ListCommand as L, MapCommand as M, SortedSetCommand as Z};

/// The items of the JSON form, without punctuation.
fn items(entry: &Option<Entry>) -> String {
    rendered(entry).split_once('[').map_or("", |(_, items)| items).replace(['[', ']', '"', ',', '}'], "")
}

fn check(current: &Option<Entry>, cases: impl IntoIterator<Item = (Command, Reply, &'static str)>) {
    for (command, reply, after) in cases {
        let (actual, key) = run(command.clone(), current);
        assert_eq!((actual, items(&key).as_str()), (reply, after), "{command:?}");
        assert_eq!(key.is_none(), after.is_empty(), "{command:?}");
    }
}

#[test]
fn map_commands_count_distinct_fields_and_check_numbers() {
    let pair = |field: &'static str, value: &'static str| (Bytes::from(field), Bytes::from(value));
    let add =
        |field: &'static str, by: &'static str| M::IncrementDecimal { field: field.into(), by: by.into() };
    let cases = [
        (M::Set(vec![pair("c", "1"), pair("a", "2"), pair("c", "3")]), Reply::Integer(1), "a2bxc3"),
        (M::SetIfAbsent { field: "a".into(), value: "9".into() }, Reply::Integer(0), "a1bx"),
        (M::Remove(words("a a z b")), Reply::Integer(2), ""),
        (M::Get(words("z a")), Reply::OptionalItems(vec![None, Some("1".into())]), "a1bx"),
        (M::Increment { field: "c".into(), by: -4 }, Reply::Integer(-4), "a1bxc-4"),
        (M::Increment { field: "b".into(), by: 1 }, Reply::Rejected(Rejection::FieldNotAnInteger), "a1bx"),
        (add("a", ".5"), Reply::Bytes("1.5".into()), "a1.5bx"),
        (add("b", "1"), Reply::Rejected(Rejection::FieldNotADecimal), "a1bx"),
        (add("b", "y"), Reply::Rejected(Rejection::NotADecimal), "a1bx"),
    ];
    let map = holding(Collection::map([pair("b", "x"), pair("a", "1")]));
    check(&map, cases.map(|(command, reply, after)| (Command::Map(command), reply, after)));
}

#[test]
fn list_commands_handle_both_ends_and_negative_indices() {
    let find = |from, skip, compared_max| L::Find { item: "a".into(), from, skip, limit: None, compared_max };
    let cases = [
        (L::Push { end: End::Front, items: words("x y"), needs_key: true }, Reply::Integer(6), "yxabca"),
        (L::Push { end: End::Back, items: words("x y"), needs_key: false }, Reply::Integer(6), "abcaxy"),
        (L::Insert { pivot: "a".into(), side: End::Back, item: "x".into() }, Reply::Integer(5), "axbca"),
        (L::Insert { pivot: "a".into(), side: End::Front, item: "x".into() }, Reply::Integer(5), "xabca"),
        (L::Insert { pivot: "z".into(), side: End::Front, item: "x".into() }, Reply::Integer(-1), "abca"),
        (L::Set { index: -2, item: "x".into() }, Reply::Done, "abxa"),
        (L::Set { index: -5, item: "x".into() }, Reply::Rejected(Rejection::IndexOutOfRange), "abca"),
        (L::Remove { item: "a".into(), count: -1 }, Reply::Integer(1), "abc"),
        (L::Remove { item: "a".into(), count: 0 }, Reply::Integer(2), "bc"),
        (L::Trim(1, -2), Reply::Done, "bc"),
        (L::Trim(0, -5), Reply::Done, ""),
        (L::Range(-9, 1), Reply::Items(words("a b")), "abca"),
        (L::Get(4), Reply::Nil, "abca"),
        (find(End::Back, 0, None), Reply::Integers(vec![3, 0]), "abca"),
        (find(End::Front, 1, Some(3)), Reply::Integers(vec![]), "abca"),
        (L::Pop { from: End::Back, count: 2 }, Reply::Items(words("a c")), "ab"),
        (L::Pop { from: End::Back, count: 0 }, Reply::Items(vec![]), "abca"),
    ];
    let in_list = |(command, reply, after)| (Command::List(command), reply, after);
    check(&holding(Collection::list(words("a b c a"))), cases.map(in_list));
    let absent = [
        (L::Push { end: End::Back, items: words("x"), needs_key: true }, Reply::Integer(0), ""),
        (L::Set { index: 0, item: "x".into() }, Reply::Rejected(Rejection::NoSuchKey), ""),
        (L::Pop { from: End::Back, count: 0 }, Reply::Nil, ""),
    ];
    check(&None, absent.map(in_list));
}

#[test]
fn concurrent_pushes_get_distinct_positions() {
    let push = Command::List(L::Push { end: End::Back, items: words("x"), needs_key: false });
    let edits = |revision, writer| {
        apply(&push, None, &Environment { next_revision: Revision(revision), writer, ..ENVIRONMENT }).1
    };
    assert!(edits(1, 2) != edits(1, 1) && edits(1, 2) != edits(2, 2) && edits(1, 2) != edits(2, 1));
}

#[test]
fn sorted_set_commands_order_by_score_then_member() {
    use {Bound::*, Comparison as C, Presence as P};
    let scored =
        |members: &[(&'static str, f64)]| members.iter().map(|it| (it.0.into(), score(it.1))).collect();
    let add = |members, presence, comparison| Z::Add {
        members: scored(members),
        presence,
        comparison,
        counts_changed: true,
    };
    let increment =
        |by, comparison| Z::Increment { member: "a".into(), by: score(by), presence: P::Any, comparison };
    let range = |range, from, skip| Z::Range { range, from, skip, limit: Some(2) };
    let inf = f64::INFINITY;
    let same = "d0b1c1ainf";
    let cases = [
        (add(&[("e", 3.0), ("e", -0.0), ("b", 1.0)], P::Any, C::Any), Reply::Integer(2), "d0e0b1c1ainf"),
        (add(&[("e", 3.0), ("e", 4.0), ("b", 5.0)], P::Absent, C::Any), Reply::Integer(1), "d0b1c1e3ainf"),
        (add(&[("e", 3.0), ("b", 0.5), ("c", 2.0)], P::Present, C::Greater), Reply::Integer(1), "d0b1c2ainf"),
        (increment(-inf, C::Any), Reply::Rejected(Rejection::ScoreNotANumber), same),
        (increment(1.0, C::Greater), Reply::Nil, same),
        (Z::Rank { member: "b".into(), from: End::Back }, Reply::Rank(2, score(1.0)), same),
        (Z::Count(MemberRange::Scores(Excluded(score(-0.0)), Excluded(score(inf)))), Reply::Integer(2), same),
        (
            range(MemberRange::Ranks(-3, 9), End::Back, 0),
            Reply::Scored(scored(&[("c", 1.0), ("b", 1.0)])),
            same,
        ),
        (
            range(MemberRange::Scores(Included(score(1.0)), Highest), End::Front, 2),
            Reply::Scored(scored(&[("a", inf)])),
            same,
        ),
        (Z::RemoveRange(MemberRange::Ranks(1, -2)), Reply::Integer(2), "d0ainf"),
        (Z::Pop { from: End::Back, count: 2 }, Reply::Scored(scored(&[("a", inf), ("c", 1.0)])), "d0b1"),
    ];
    let in_set = |(command, reply, after)| (Command::SortedSet(command), reply, after);
    let members: Vec<_> = scored(&[("a", inf), ("c", 1.0), ("b", 1.0), ("d", 0.0)]);
    check(&holding(Collection::sorted_set(members)), cases.map(in_set));
    let names = MemberRange::Names(Excluded("a".into()), Included("c".into()));
    let by_name = [
        (range(names.clone(), End::Back, 1), Reply::Scored(scored(&[("b", 0.0)])), "a0b0c0d0"),
        (Z::RemoveRange(names), Reply::Integer(2), "a0d0"),
        (Z::Count(MemberRange::Names(Highest, Lowest)), Reply::Integer(0), "a0b0c0d0"),
    ];
    check(
        &holding(Collection::sorted_set(words("a b c d").into_iter().map(|it| (it, score(0.0))))),
        by_name.map(in_set),
    );
    check(
        &holding(Collection::set(words("a"))),
        [in_set((Z::Operand, Reply::Scored(scored(&[("a", 1.0)])), "a"))],
    );
}

#[test]
fn unchanged_element_is_written_again() {
    let (reply, edits) = apply(
        &Command::Set(SetCommand::Add(words("a a"))),
        holding(Collection::set(words("a"))).as_ref(),
        &ENVIRONMENT,
    );
    let put = Edit::Put { kind: Kind::Set, name: "a".into(), content: Bytes::new() };
    assert_eq!((reply, &edits[..]), (Reply::Integer(0), &[put][..]));
}

#[test]
fn random_choices_are_distinct_unless_the_count_is_negative_and_reach_every_member() {
    let set = holding(Collection::set(words("a b c")));
    let choices = |command: SetCommand| {
        let reply = |writer| {
            apply(&Command::Set(command.clone()), set.as_ref(), &Environment { writer, ..ENVIRONMENT }).0
        };
        let text = |reply| if let Reply::Items(items) = reply { items.concat() } else { panic!("{reply:?}") };
        (0..200).map(reply).map(text).collect::<std::collections::BTreeSet<_>>().len()
    };
    let commands = [SetCommand::Pop(1), SetCommand::Random(2), SetCommand::Random(-2), SetCommand::Random(9)];
    assert_eq!(commands.map(choices), [3, 6, 9, 1]);
}

#[test]
fn growth_and_replies_are_limited_but_removals_are_not() {
    let field = |name: &'static str, length| (Bytes::from(name), Bytes::from(vec![b'1'; length]));
    let reply = |command, map: &Option<Entry>| run(Command::Map(command), map).0;
    let fitting = COLLECTION_BYTES_MAX - ELEMENT_OVERHEAD_BYTES - 1;
    let too_large = Reply::Rejected(Rejection::CollectionTooLarge);
    assert_eq!(reply(M::Set(vec![field("a", fitting)]), &None), Reply::Integer(1));
    assert_eq!(reply(M::Set(vec![field("a", fitting + 1)]), &None), too_large);
    let merged = Collection::map([field("a", fitting), field("b", 1), field("c", 1)]);
    let write = KeyCommand::Write { value: Value::Collection(merged), expiry: Expiry::Never };
    let (_, merged) = run(Command::Key(write), &None);
    assert_eq!(reply(M::Increment { field: "b".into(), by: 8 }, &merged), Reply::Integer(9));
    assert_eq!(reply(M::Increment { field: "b".into(), by: 9 }, &merged), too_large);
    assert_eq!(reply(M::Remove(words("b")), &merged), Reply::Integer(1));
    for command in [M::Get(words("a a a a a")), M::Random(i64::MIN)] {
        assert_eq!(reply(command, &merged), Reply::Rejected(Rejection::ReplyTooLarge));
    }
}
