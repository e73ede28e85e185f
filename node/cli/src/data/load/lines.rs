//! The lines of a text, whichever way they end: by `\n`, `\r\n`, or `\r` alone.
//!
//! Memory is bounded by the longest line. A line that is not UTF-8 is a line all the same: who wants its text is told.

use crate::failure::Failure;
use std::collections::VecDeque;
use std::io::{BufRead, Cursor, ErrorKind, Read, Result as IoResult};

/// Longest line, and longest row: the largest value in base64, or escaped many times over.
pub(super) const LINE_BYTES_MAX: usize = 64 * 1024 * 1024;

/// One line, with what ends it.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Line {
    /// From 1.
    pub number: u64,
    pub bytes: Vec<u8>,
}

impl Line {
    /// Its text. A byte order mark is left out: files that were joined have them at any line's head.
    pub fn text(&self) -> Result<&str, String> {
        match std::str::from_utf8(&self.bytes) {
            Ok(text) => Ok(text.trim_start_matches('\u{feff}')),
            Err(_) => {
                Err("it is not UTF-8; say what it is, for instance by --encoding windows-1252".to_owned())
            }
        }
    }

    /// Whether it is empty, or has spaces only.
    pub fn is_blank(&self) -> bool {
        self.bytes.iter().all(u8::is_ascii_whitespace)
    }
}

/// The lines of a source, one after the other.
pub(super) struct Lines<'a> {
    source: &'a mut dyn BufRead,
    read: u64,
    ahead: VecDeque<Line>,
}

impl<'a> Lines<'a> {
    /// All lines of a source.
    pub fn of(source: &'a mut dyn BufRead) -> Lines<'a> {
        Lines { source, read: 0, ahead: VecDeque::new() }
    }

    /// The next line.
    pub fn next(&mut self) -> Result<Option<Line>, Failure> {
        match self.ahead.pop_front() {
            Some(line) => Ok(Some(line)),
            None => self.read(),
        }
    }

    /// The next line that is not blank.
    pub fn next_full(&mut self) -> Result<Option<Line>, Failure> {
        while let Some(line) = self.next()? {
            if !line.is_blank() {
                return Ok(Some(line));
            }
        }
        Ok(None)
    }

    /// Takes lines back that were read to look at them, in their order.
    pub fn put_back(&mut self, lines: impl DoubleEndedIterator<Item = Line>) {
        for line in lines.rev() {
            self.ahead.push_front(line);
        }
    }

    /// The first byte of the text that is no white space. No line is read for it: it may be the only one, of any length.
    pub fn first_byte(&mut self) -> Result<Option<u8>, Failure> {
        if let Some(line) = self.ahead.iter().find(|line| !line.is_blank()) {
            return Ok(line.bytes.iter().copied().find(|byte| !byte.is_ascii_whitespace()));
        }
        loop {
            let chunk = fill(self.source).map_err(unreadable)?;
            if let Some(first) = chunk.iter().find(|byte| !byte.is_ascii_whitespace()) {
                return Ok(Some(*first));
            }
            if chunk.is_empty() || self.read()?.is_none() {
                return Ok(None);
            }
        }
    }

    /// The bytes of all lines to come.
    pub fn rest(self) -> impl BufRead + use<'a> {
        let ahead: Vec<u8> = self.ahead.into_iter().flat_map(|line| line.bytes).collect();
        Cursor::new(ahead).chain(self.source)
    }

    fn read(&mut self) -> Result<Option<Line>, Failure> {
        let mut bytes = Vec::new();
        loop {
            let chunk = fill(self.source).map_err(unreadable)?;
            let end = chunk.iter().position(|byte| matches!(byte, b'\n' | b'\r'));
            let taken = end.map_or(chunk.len(), |end| end + 1);
            bytes.extend_from_slice(chunk.get(..taken).unwrap_or_default());
            self.source.consume(taken);
            if end.is_some() || taken == 0 {
                break;
            }
            if bytes.len() > LINE_BYTES_MAX {
                return Err(Failure::usage(format!("line {} is longer than 64 MiB", self.read + 1)));
            }
        }
        if bytes.is_empty() {
            return Ok(None);
        }
        if bytes.ends_with(b"\r") && fill(self.source).map_err(unreadable)?.starts_with(b"\n") {
            self.source.consume(1);
            bytes.push(b'\n');
        }
        self.read += 1;
        Ok(Some(Line { number: self.read, bytes }))
    }
}

/// What is there to read; nothing only at the end.
pub(super) fn fill(source: &mut dyn BufRead) -> IoResult<&[u8]> {
    while let Err(error) = source.fill_buf() {
        if error.kind() != ErrorKind::Interrupted {
            return Err(error);
        }
    }
    source.fill_buf()
}

/// The input failed.
pub(super) fn unreadable(error: std::io::Error) -> Failure {
    Failure::usage(format!("the input can't be read: {error}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn all(text: &str) -> Vec<(u64, String)> {
        let mut source = text.as_bytes();
        let mut lines = Lines::of(&mut source);
        let mut all = Vec::new();
        while let Some(line) = lines.next_full().unwrap() {
            all.push((line.number, String::from_utf8(line.bytes).unwrap()));
        }
        all
    }

    #[test]
    fn lines_end_in_three_ways_and_keep_their_numbers() {
        let expected = [(1, "a"), (3, "b"), (4, "c")];
        for end in ["\n", "\r\n", "\r"] {
            let text = format!("a{end}{end}b{end}c");
            let numbered = all(&text).into_iter().map(|(number, line)| (number, line.trim_end().to_owned()));
            assert_eq!(
                numbered.collect::<Vec<_>>(),
                expected.map(|(n, line)| (n, line.to_owned())),
                "{end:?}"
            );
        }
    }

    #[test]
    fn a_line_end_may_lie_on_two_reads() {
        let mut source = std::io::BufReader::with_capacity(2, "a\r\nb\r\n".as_bytes());
        let mut lines = Lines::of(&mut source);
        assert_eq!(lines.next().unwrap().unwrap().bytes, b"a\r\n");
        assert_eq!(lines.next().unwrap().unwrap(), Line { number: 2, bytes: b"b\r\n".to_vec() });
        assert_eq!(lines.next().unwrap(), None);
    }

    #[test]
    fn what_was_looked_at_comes_again() {
        let mut source = "\n a\nb\nc".as_bytes();
        let mut lines = Lines::of(&mut source);
        assert_eq!(lines.first_byte().unwrap(), Some(b'a'));
        let seen = [lines.next_full().unwrap().unwrap(), lines.next_full().unwrap().unwrap()];
        lines.put_back(seen.into_iter());
        assert_eq!(lines.first_byte().unwrap(), Some(b'a'));
        let mut rest = String::new();
        lines.rest().read_to_string(&mut rest).unwrap();
        assert_eq!(rest, " a\nb\nc");
    }
}
