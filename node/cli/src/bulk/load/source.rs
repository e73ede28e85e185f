//! Determines the format of the input, and passes it to the JSON or table parser.
//!
//! An invalid row is reported and skipped. Reading stops only if the start of the next row cannot be
//! determined. Ambiguous input is never guessed at: the error names the option that resolves it.

use super::json;
use super::lines::{Line, Lines};
use super::record::{Sink, excerpt};
use super::table::{self, Dialect, HeaderSearch};
use crate::failure::Failure;
use std::ffi::OsStr;
use std::io::BufRead;
use std::path::Path;

/// The format of the input.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum InputFormat {
    /// JSON Lines, an array, or an object that contains exactly one array
    Json,
    /// A header row and data rows; the separator is detected from the header
    Csv,
    /// Like csv, with tabs as the default separator
    Tsv,
}

/// The parsing options from the command line.
#[derive(Clone, Debug, Default)]
pub(super) struct ParseOptions {
    pub format: Option<InputFormat>,
    pub key_field: Option<String>,
    pub separator: Option<char>,
    /// Whether quotes are ordinary characters.
    pub plain_quotes: bool,
}

impl ParseOptions {
    /// Takes the format from the file name, unless `--format` was given.
    pub fn of_file(mut self, path: &Path) -> ParseOptions {
        self.format = self.format.or_else(|| by_name(path));
        self
    }
}

fn by_name(path: &Path) -> Option<InputFormat> {
    let extension = path.extension().and_then(OsStr::to_str)?.to_ascii_lowercase();
    match extension.as_str() {
        "gz" | "zst" => by_name(Path::new(path.file_stem()?)),
        "csv" => Some(InputFormat::Csv),
        "tsv" | "tab" => Some(InputFormat::Tsv),
        "json" | "jsonl" | "ndjson" => Some(InputFormat::Json),
        _ => None,
    }
}

/// Reads all records of a text. Adds to `notes` the lines that were skipped and the names that were matched
/// loosely.
pub(super) fn read(
    source: &mut dyn BufRead,
    options: &ParseOptions,
    notes: &mut Vec<String>,
    sink: Sink<'_>,
) -> Result<(), Failure> {
    let mut lines = Lines::of(source);
    let Some(first) = lines.first_byte()? else { return Ok(()) };
    let format = match options.format {
        Some(format) => format,
        None if options.separator.is_some() => InputFormat::Csv,
        None => by_content(first, &mut lines, options.key_field.as_deref())?,
    };
    let tabs = format == InputFormat::Tsv;
    match format {
        InputFormat::Json => json::read(lines, options.key_field.as_deref(), sink),
        InputFormat::Csv | InputFormat::Tsv => {
            let dialect = Dialect { separator: options.separator, tabs, plain_quotes: options.plain_quotes };
            table::read(lines, dialect, options.key_field.as_deref(), notes, sink)
        }
    }
}

/// Detects the format from the content. The input is JSON if either of its first two lines starts like JSON,
/// so that an invalid first line does not hide the rest. It is a table if its first line has columns, or is a
/// title above a header.
fn by_content(first: u8, lines: &mut Lines<'_>, key_field: Option<&str>) -> Result<InputFormat, Failure> {
    let like_json = |first: u8| matches!(first, b'{' | b'[');
    if like_json(first) {
        return Ok(InputFormat::Json);
    }
    let head: Vec<Line> = [lines.next_non_blank()?, lines.next_non_blank()?].into_iter().flatten().collect();
    let first_byte = |line: &Line| line.bytes.iter().copied().find(|byte| !byte.is_ascii_whitespace());
    let is_json = head.iter().filter_map(first_byte).any(like_json);
    let has_columns = head.first().is_some_and(|line| line.text().is_ok_and(table::has_columns));
    let excerpt = head.first().map(|line| excerpt(&String::from_utf8_lossy(&line.bytes))).unwrap_or_default();
    lines.put_back(head.into_iter());
    match (is_json, has_columns) {
        (true, _) => Ok(InputFormat::Json),
        (false, true) => Ok(InputFormat::Csv),
        (false, false) if (HeaderSearch { separator: None, key_field }).preamble_length(lines)? > 0 => {
            Ok(InputFormat::Csv)
        }
        (false, false) => Err(Failure::usage(format!(
            "the input starts with {excerpt}, which is neither JSON nor a header row; specify the format \
             with --format"
        ))),
    }
}
