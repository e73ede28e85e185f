//! Splits the input into lines that end in `\n`, `\r\n` or `\r`, with lookahead.
//!
//! Memory is bounded by the longest line. Lines are bytes: invalid UTF-8 is reported only by [`Line::text`].

use crate::failure::Failure;
use std::collections::VecDeque;
use std::io::{BufRead, Cursor, ErrorKind, Read, Result as IoResult};

/// Maximum size of a line or row: enough for an exported key with 63 MiB of siblings, all of it escaped.
pub(super) const LINE_BYTES_MAX: usize = 128 * 1024 * 1024;

/// One line, including its terminator.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Line {
    /// Line number, starting at 1.
    pub number: u64,
    pub bytes: Vec<u8>,
}

impl Line {
    /// The line as text, without a byte order mark. In concatenated files, any line may start with one.
    pub fn text(&self) -> Result<&str, String> {
        match std::str::from_utf8(&self.bytes) {
            Ok(text) => Ok(text.trim_start_matches('\u{feff}')),
            Err(_) => {
                Err("invalid UTF-8; specify the encoding, for example --encoding windows-1252".to_owned())
            }
        }
    }

    /// Whether the line contains only whitespace.
    pub fn is_blank(&self) -> bool {
        self.bytes.iter().all(u8::is_ascii_whitespace)
    }
}

/// A line reader that can take lines back.
pub(super) struct Lines<'a> {
    source: &'a mut dyn BufRead,
    read: u64,
    ahead: VecDeque<Line>,
}

impl<'a> Lines<'a> {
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
    pub fn next_non_blank(&mut self) -> Result<Option<Line>, Failure> {
        while let Some(line) = self.next()? {
            if !line.is_blank() {
                return Ok(Some(line));
            }
        }
        Ok(None)
    }

    /// Returns lines to the reader, which yields them again in the same order.
    pub fn put_back(&mut self, lines: impl DoubleEndedIterator<Item = Line>) {
        for line in lines.rev() {
            self.ahead.push_front(line);
        }
    }

    /// The first non-whitespace byte. Does not read its line, which may be a whole document of any size.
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

    /// A reader of all remaining bytes.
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
                return Err(Failure::usage(format!("line {} is longer than 128 MiB", self.read + 1)));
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

/// `fill_buf`, retried on `EINTR`. The result is empty only at the end of the input.
pub(super) fn fill(source: &mut dyn BufRead) -> IoResult<&[u8]> {
    while let Err(error) = source.fill_buf() {
        if error.kind() != ErrorKind::Interrupted {
            return Err(error);
        }
    }
    source.fill_buf()
}

/// The failure for an I/O error on the input.
pub(super) fn unreadable(error: std::io::Error) -> Failure {
    Failure::usage(format!("cannot read the input: {error}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn all(text: &str) -> Vec<(u64, String)> {
        let mut source = text.as_bytes();
        let mut lines = Lines::of(&mut source);
        std::iter::from_fn(|| lines.next_non_blank().unwrap())
            .map(|line| (line.number, String::from_utf8(line.bytes).unwrap()))
            .collect()
    }

    #[test]
    fn all_three_terminators_give_the_same_line_numbers() {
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
    fn crlf_may_span_two_reads() {
        let mut source = std::io::BufReader::with_capacity(2, "a\r\nb\r\n".as_bytes());
        let mut lines = Lines::of(&mut source);
        assert_eq!(lines.next().unwrap().unwrap().bytes, b"a\r\n");
        assert_eq!(lines.next().unwrap().unwrap(), Line { number: 2, bytes: b"b\r\n".to_vec() });
        assert_eq!(lines.next().unwrap(), None);
    }

    #[test]
    fn lines_that_are_put_back_are_read_again() {
        let mut source = "\n a\nb\nc".as_bytes();
        let mut lines = Lines::of(&mut source);
        assert_eq!(lines.first_byte().unwrap(), Some(b'a'));
        let seen = [lines.next_non_blank().unwrap().unwrap(), lines.next_non_blank().unwrap().unwrap()];
        lines.put_back(seen.into_iter());
        assert_eq!(lines.first_byte().unwrap(), Some(b'a'));
        let mut rest = String::new();
        lines.rest().read_to_string(&mut rest).unwrap();
        assert_eq!(rest, " a\nb\nc");
    }
}
