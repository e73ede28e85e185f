//! Lua's string patterns (reference manual 5.1, section 5.4.1), with limits.
//!
//! Not the native matcher, since it cannot be interrupted while it backtracks for exponential time, and
//! overflows the stack on a long pattern.

use crate::budget::{self, Stop};
use mlua::{Error, Lua, Result};
use std::ops::Range;

const CAPTURES_MAX: usize = 32;
/// Maximum number of nested captures and repetitions in one match.
const DEPTH_MAX: usize = 200;
/// The number of steps between checks of the run's limits. A step examines about one byte.
const CHECKED_STEPS: usize = 1024;

#[derive(Clone)]
pub(super) enum Capture {
    /// A capture that began at this offset, and has not ended.
    Open(usize),
    /// `()` at this offset.
    Position(usize),
    Text(Range<usize>),
}

/// One pattern item that matches a single byte.
#[derive(Clone, Copy)]
enum Class<'a> {
    Any,
    Literal(u8),
    Escaped(u8),
    /// The text between the brackets.
    Set(&'a [u8]),
}

pub(super) struct Matcher<'a> {
    lua: &'a Lua,
    subject: &'a [u8],
    /// The captures of the last match.
    pub(super) captures: Vec<Capture>,
    steps: usize,
}

impl<'a> Matcher<'a> {
    pub(super) fn new(lua: &'a Lua, subject: &'a [u8]) -> Matcher<'a> {
        Matcher { lua, subject, captures: Vec::new(), steps: 0 }
    }

    /// The first match that begins at `start` or, unless it is anchored, after it.
    pub(super) fn search(
        &mut self,
        pattern: &[u8],
        start: usize,
        is_anchored: bool,
    ) -> Result<Option<Range<usize>>> {
        for at in (start..=self.subject.len()).take(if is_anchored { 1 } else { usize::MAX }) {
            self.captures.clear();
            if let Some(end) = self.matches(pattern, at, DEPTH_MAX)? {
                return Ok(Some(at..end));
            }
        }
        Ok(None)
    }

    /// The first occurrence of `text` at or after `start`.
    pub(super) fn search_plain(&mut self, text: &[u8], start: usize) -> Result<Option<Range<usize>>> {
        for at in start..=self.subject.len() {
            if let Some(end) = self.literal(text, at)? {
                return Ok(Some(at..end));
            }
        }
        Ok(None)
    }

    pub(super) fn spend(&mut self, steps: usize) -> Result<()> {
        self.steps += steps;
        if self.steps >= CHECKED_STEPS {
            budget::spend(self.lua, std::mem::take(&mut self.steps).try_into().unwrap_or(u32::MAX))?;
        }
        Ok(())
    }

    /// The end of a match of the whole pattern from `at`. A failed match leaves the captures unchanged.
    fn matches(&mut self, mut pattern: &[u8], mut at: usize, depth: usize) -> Result<Option<usize>> {
        let too_complex = Stop::Library { limit: DEPTH_MAX, unit: "nested choices in a pattern" };
        let depth = depth.checked_sub(1).ok_or_else(|| budget::stop(self.lua, too_complex))?;
        loop {
            self.spend(1)?;
            let (end, rest) = match pattern {
                [] => return Ok(Some(at)),
                [b'$'] => return Ok((at == self.subject.len()).then_some(at)),
                [b'(', b')', rest @ ..] => return self.open(Capture::Position(at), rest, at, depth),
                [b'(', rest @ ..] => return self.open(Capture::Open(at), rest, at, depth),
                [b')', rest @ ..] => return self.close(rest, at, depth),
                [b'%', b'b', open, close, rest @ ..] => (self.balanced(*open, *close, at)?, rest),
                [b'%', b'b', ..] => return Err(Error::runtime("unbalanced pattern")),
                [b'%', b'f', rest @ ..] => self.frontier(rest, at)?,
                [b'%', digit @ b'0'..=b'9', rest @ ..] => (self.repeated_capture(*digit, at)?, rest),
                _ => match self.class(pattern)? {
                    (class, [b'?', rest @ ..]) => return self.longest(class, 0..=1, rest, at, depth),
                    (class, [b'*', rest @ ..]) => {
                        return self.longest(class, 0..=usize::MAX, rest, at, depth);
                    }
                    (class, [b'+', rest @ ..]) => {
                        return self.longest(class, 1..=usize::MAX, rest, at, depth);
                    }
                    (class, [b'-', rest @ ..]) => return self.shortest(class, rest, at, depth),
                    (class, rest) => (self.accepts(class, at)?.then_some(at + 1), rest),
                },
            };
            let Some(end) = end else { return Ok(None) };
            at = end;
            pattern = rest;
        }
    }

    fn longest(
        &mut self,
        class: Class<'_>,
        counts: std::ops::RangeInclusive<usize>,
        rest: &[u8],
        at: usize,
        depth: usize,
    ) -> Result<Option<usize>> {
        let mut available = 0;
        while available < *counts.end() && self.accepts(class, at + available)? {
            available += 1;
        }
        let mut attempts = (*counts.start()..=available).rev();
        attempts.find_map(|count| self.matches(rest, at + count, depth).transpose()).transpose()
    }

    fn shortest(
        &mut self,
        class: Class<'_>,
        rest: &[u8],
        mut at: usize,
        depth: usize,
    ) -> Result<Option<usize>> {
        loop {
            let end = self.matches(rest, at, depth)?;
            if end.is_some() || !self.accepts(class, at)? {
                return Ok(end);
            }
            at += 1;
        }
    }

    fn open(&mut self, capture: Capture, rest: &[u8], at: usize, depth: usize) -> Result<Option<usize>> {
        if self.captures.len() >= CAPTURES_MAX {
            return Err(Error::runtime("too many captures"));
        }
        self.captures.push(capture);
        let end = self.matches(rest, at, depth)?;
        if end.is_none() {
            self.captures.pop();
        }
        Ok(end)
    }

    fn close(&mut self, rest: &[u8], at: usize, depth: usize) -> Result<Option<usize>> {
        let innermost = self.captures.iter_mut().enumerate().rfind(|(_, it)| matches!(it, Capture::Open(_)));
        let Some((index, capture @ &mut Capture::Open(start))) = innermost else {
            return Err(Error::runtime("invalid pattern capture"));
        };
        *capture = Capture::Text(start..at);
        let end = self.matches(rest, at, depth)?;
        if let (None, Some(capture)) = (end, self.captures.get_mut(index)) {
            *capture = Capture::Open(start);
        }
        Ok(end)
    }

    fn balanced(&mut self, open: u8, close: u8, at: usize) -> Result<Option<usize>> {
        if self.subject.get(at) != Some(&open) {
            return Ok(None);
        }
        let mut unclosed = 1_usize;
        for (offset, &byte) in self.subject.iter().enumerate().skip(at + 1) {
            self.spend(1)?;
            unclosed = if byte == close { unclosed - 1 } else { unclosed + usize::from(byte == open) };
            if unclosed == 0 {
                return Ok(Some(offset + 1));
            }
        }
        Ok(None)
    }

    fn frontier<'p>(&mut self, pattern: &'p [u8], at: usize) -> Result<(Option<usize>, &'p [u8])> {
        let Ok((Class::Set(set), rest)) = self.class(pattern) else {
            return Err(Error::runtime("missing '[' after '%f' in pattern"));
        };
        let [before, after] = [at.wrapping_sub(1), at].map(|at| self.subject.get(at).copied().unwrap_or(0));
        Ok(((!is_in_set(set, before) && is_in_set(set, after)).then_some(at), rest))
    }

    fn repeated_capture(&mut self, digit: u8, at: usize) -> Result<Option<usize>> {
        match self.captures.get(usize::from(digit.wrapping_sub(b'1'))) {
            Some(Capture::Text(range)) => {
                self.literal(self.subject.get(range.clone()).unwrap_or_default(), at)
            }
            Some(Capture::Position(_)) => Ok(None),
            Some(Capture::Open(_)) | None => Err(Error::runtime("invalid capture index")),
        }
    }

    fn literal(&mut self, text: &[u8], at: usize) -> Result<Option<usize>> {
        let equal = self.subject.iter().skip(at).zip(text).take_while(|(left, right)| left == right).count();
        self.spend(equal + 1)?;
        Ok((equal == text.len()).then_some(at + equal))
    }

    /// Splits off the pattern's first item.
    fn class<'p>(&mut self, pattern: &'p [u8]) -> Result<(Class<'p>, &'p [u8])> {
        match pattern {
            [] | [b'%'] => Err(Error::runtime("malformed pattern (ends with '%')")),
            [b'%', escaped, rest @ ..] => Ok((Class::Escaped(*escaped), rest)),
            [b'.', rest @ ..] => Ok((Class::Any, rest)),
            [b'[', inner @ ..] => {
                // The first member may be `]`.
                let mut length = usize::from(inner.first() == Some(&b'^'));
                while let Some(byte) = inner.get(length) {
                    self.spend(1)?;
                    length += if *byte == b'%' { 2 } else { 1 };
                    if let Some((set, [b']', rest @ ..])) = inner.split_at_checked(length) {
                        return Ok((Class::Set(set), rest));
                    }
                }
                Err(Error::runtime("malformed pattern (missing ']')"))
            }
            [byte, rest @ ..] => Ok((Class::Literal(*byte), rest)),
        }
    }

    fn accepts(&mut self, class: Class<'_>, at: usize) -> Result<bool> {
        self.spend(if let Class::Set(set) = class { set.len() } else { 1 })?;
        Ok(self.subject.get(at).is_some_and(|&byte| match class {
            Class::Any => true,
            Class::Literal(literal) => byte == literal,
            Class::Escaped(name) => is_in_class(name, byte),
            Class::Set(set) => is_in_set(set, byte),
        }))
    }
}

fn is_in_set(set: &[u8], byte: u8) -> bool {
    let (is_negated, mut members) = set.strip_prefix(b"^").map_or((false, set), |rest| (true, rest));
    loop {
        let (is_member, rest) = match members {
            [] => return is_negated,
            [b'%', name, rest @ ..] => (is_in_class(*name, byte), rest),
            [low, b'-', high, rest @ ..] => ((*low..=*high).contains(&byte), rest),
            [literal, rest @ ..] => (*literal == byte, rest),
        };
        if is_member {
            return !is_negated;
        }
        members = rest;
    }
}

fn is_in_class(name: u8, byte: u8) -> bool {
    let is_member = match name.to_ascii_lowercase() {
        b'a' => byte.is_ascii_alphabetic(),
        b'c' => byte.is_ascii_control(),
        b'd' => byte.is_ascii_digit(),
        b'l' => byte.is_ascii_lowercase(),
        b'p' => byte.is_ascii_punctuation(),
        b's' => matches!(byte, b' ' | b'\t'..=b'\r'),
        b'u' => byte.is_ascii_uppercase(),
        b'w' => byte.is_ascii_alphanumeric(),
        b'x' => byte.is_ascii_hexdigit(),
        b'z' => byte == 0,
        _ => return name == byte,
    };
    is_member == name.is_ascii_lowercase()
}
