//! Glob patterns.

use crate::{Pattern, Scan};
use anser_model::types::operation::Kind;
use proptest::prelude::*;

fn matches(pattern: &str, text: &str) -> bool {
    Pattern::new(pattern.as_bytes()).unwrap().matches(text.as_bytes())
}

#[test]
fn patterns_follow_redis() {
    // A pattern, a text that matches, and one that does not.
    let cases = [
        ("", "", "a"),
        ("a*", "a", "ba"),
        ("a?c", "abc", "ac"),
        ("*a*b", "bab", "aba"),
        ("[a-c]x", "bx", "dx"),
        ("[c-a]", "b", "-"),
        ("[^ab]", "c", "a"),
        ("[\\]]", "]", "\\"),
        ("[ab", "b", "["),
        ("a\\*", "a*", "ab"),
        ("?\\?", "a?", "ab"),
        ("?\\", "a\\", "a"),
    ];
    for (pattern, accepted, rejected) in cases {
        assert!(matches(pattern, accepted) && !matches(pattern, rejected), "{pattern}");
    }
    assert_eq!(Pattern::new(b"a\\*b?c").unwrap().prefix(), "a*b");
}

#[test]
fn many_stars_do_not_backtrack() {
    let pattern = "*a".repeat(511) + "*b";
    assert!(!matches(&pattern, &"a".repeat(16_000)));
    assert!(matches(&pattern, &("a".repeat(511) + "b")));
    assert!(!matches(&pattern, &("a".repeat(510) + "b")));
    assert!(matches(&"?".repeat(1024), &"a".repeat(1024)));
    assert!(Pattern::new((pattern + "b").as_bytes()).is_err());
}

#[test]
fn scan_filters_by_pattern_and_type() {
    let scan =
        Scan { cursor: 0, pattern: Pattern::new(b"a*").ok(), count: 1, type_name: Some("ZSET".into()) };
    assert!(scan.accepts(b"ab", Kind::SortedSet));
    assert!(!scan.accepts(b"ab", Kind::Set) && !scan.accepts(b"b", Kind::SortedSet));
}

fn backtracks(pattern: &[u8], text: &[u8]) -> bool {
    match pattern {
        [] => text.is_empty(),
        [b'*', rest @ ..] => (0..=text.len()).any(|skipped| backtracks(rest, &text[skipped..])),
        [byte, rest @ ..] => {
            text.first().is_some_and(|first| [*first, b'?'].contains(byte)) && backtracks(rest, &text[1..])
        }
    }
}

proptest! {
    #[test]
    fn automaton_agrees_with_backtracking(pattern in "[ab*?]{0,7}", text in "[ab]{0,8}") {
        prop_assert_eq!(matches(&pattern, &text), backtracks(pattern.as_bytes(), text.as_bytes()));
    }
}
