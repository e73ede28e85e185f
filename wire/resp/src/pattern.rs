//! Glob patterns, as in `KEYS` and `SCAN`: `*`, `?`, `[a-c]`, `[^a]`, and `\` to escape.
//!
//! Invariant: matching takes time linear in the text. It simulates the pattern's automaton with one bit per
//! state (the shift-and algorithm), and never backtracks.

use crate::errors;
use crate::frame::Frame;
use bytes::Bytes;
use std::ops::RangeInclusive;
use std::sync::OnceLock;

/// The longest part of a pattern from its first wildcard on.
const WILDCARD_BYTES_MAX: usize = 1024;
/// The words for one bit per state.
const WORDS_MAX: usize = WILDCARD_BYTES_MAX / 64 + 1;

/// A glob pattern.
#[derive(Clone, Debug)]
pub struct Pattern {
    prefix: Bytes,
    /// The pattern from its first wildcard on.
    wildcards: Bytes,
    /// Built on first use, since it is much larger than a request that waits in a queue.
    automaton: OnceLock<Box<Automaton>>,
}

impl Pattern {
    /// Parses a pattern. Every text is one, but its length is limited.
    pub fn new(text: &[u8]) -> Result<Pattern, Frame> {
        let mut prefix = Vec::new();
        let mut wildcards = text;
        loop {
            match wildcards {
                [] | [b'*' | b'?' | b'[', ..] => break,
                [b'\\', byte, rest @ ..] | [byte, rest @ ..] => {
                    prefix.push(*byte);
                    wildcards = rest;
                }
            }
        }
        if wildcards.len() > WILDCARD_BYTES_MAX {
            return Err(errors::limit(format_args!(
                "the pattern is too long; the limit is {WILDCARD_BYTES_MAX} bytes from its first wildcard on"
            )));
        }
        let wildcards = Bytes::copy_from_slice(wildcards);
        Ok(Pattern { prefix: prefix.into(), wildcards, automaton: OnceLock::new() })
    }

    /// The pattern `*`.
    pub fn any() -> Pattern {
        Pattern { prefix: Bytes::new(), wildcards: Bytes::from_static(b"*"), automaton: OnceLock::new() }
    }

    /// The bytes that every match starts with.
    pub fn prefix(&self) -> Bytes {
        self.prefix.clone()
    }

    /// The memory of the pattern, with its automaton once a match has built that.
    pub fn memory_bytes(&self) -> usize {
        let automaton_bytes = self.automaton.get().map_or(0, |built| size_of_val(built.entries.as_slice()));
        size_of::<Pattern>() + self.prefix.len() + self.wildcards.len() + automaton_bytes
    }

    /// Whether the whole text matches.
    pub fn matches(&self, text: &[u8]) -> bool {
        text.strip_prefix(&*self.prefix).is_some_and(|text| match &*self.wildcards {
            b"" => text.is_empty(),
            b"*" => true,
            wildcards => self.automaton.get_or_init(|| Box::new(Automaton::new(wildcards))).accepts(text),
        })
    }
}

impl PartialEq for Pattern {
    fn eq(&self, other: &Pattern) -> bool {
        (&self.prefix, &self.wildcards) == (&other.prefix, &other.wildcards)
    }
}

impl Eq for Pattern {}

/// State N means that the first N elements of the pattern, not counting stars, have matched.
#[derive(Clone, Debug)]
struct Automaton {
    /// For each byte value, the states that it enters from their predecessors, in as many words as `loops`.
    entries: Vec<u64>,
    /// The states that a star follows.
    loops: Vec<u64>,
    last_state: usize,
}

impl Automaton {
    fn new(mut pattern: &[u8]) -> Automaton {
        let words = pattern.len() / 64 + 1;
        let mut automaton = Automaton { entries: vec![0; 256 * words], loops: vec![0; words], last_state: 0 };
        while !pattern.is_empty() {
            if let [b'*', rest @ ..] = pattern {
                set_bit(&mut automaton.loops, automaton.last_state);
                pattern = rest;
                continue;
            }
            let (is_negated, ranges) = element(&mut pattern);
            automaton.last_state += 1;
            for (byte, states) in (0..=u8::MAX).zip(automaton.entries.chunks_mut(words)) {
                if ranges.iter().any(|range| range.contains(&byte)) != is_negated {
                    set_bit(states, automaton.last_state);
                }
            }
        }
        automaton
    }

    fn accepts(&self, text: &[u8]) -> bool {
        let mut states = [0; WORDS_MAX];
        set_bit(&mut states, 0);
        for &byte in text {
            let entries = self.entries.iter().skip(usize::from(byte) * self.loops.len());
            let mut carry = 0;
            for ((word, entries), loops) in states.iter_mut().zip(entries).zip(&self.loops) {
                let shifted = (*word << 1) | carry;
                carry = *word >> 63;
                *word = (shifted & entries) | (*word & loops);
            }
        }
        states.get(self.last_state / 64).is_some_and(|word| (word >> (self.last_state % 64)) & 1 == 1)
    }
}

fn set_bit(words: &mut [u64], bit: usize) {
    if let Some(word) = words.get_mut(bit / 64) {
        *word |= 1 << (bit % 64);
    }
}

/// Removes an element that matches one byte. Returns whether it is negated, and the bytes that it lists.
fn element(pattern: &mut &[u8]) -> (bool, Vec<RangeInclusive<u8>>) {
    let (is_negated, (ranges, rest)) = match *pattern {
        [] => (false, (Vec::new(), *pattern)),
        [b'?', rest @ ..] => (true, (Vec::new(), rest)),
        [b'[', b'^', rest @ ..] => (true, class(rest)),
        [b'[', rest @ ..] => (false, class(rest)),
        [b'\\', byte, rest @ ..] | [byte, rest @ ..] => (false, (vec![*byte..=*byte], rest)),
    };
    *pattern = rest;
    (is_negated, ranges)
}

/// Reads a class up to its closing bracket or, as in Redis, the end of the pattern.
fn class(mut pattern: &[u8]) -> (Vec<RangeInclusive<u8>>, &[u8]) {
    let mut ranges = Vec::new();
    loop {
        let (first, last, rest) = match pattern {
            [] => return (ranges, pattern),
            [b']', rest @ ..] => return (ranges, rest),
            [b'\\', byte, rest @ ..] => (byte, byte, rest),
            [first, b'-', last, rest @ ..] => (first, last, rest),
            [byte, rest @ ..] => (byte, byte, rest),
        };
        ranges.push(*first.min(last)..=*first.max(last));
        pattern = rest;
    }
}
