//! `load`: a file's rows into a keyspace, many at once, with progress, a report of what failed, and a place to resume; and
//! the same rows read back and compared.

mod duplicates;
mod float_keys;
mod input;
mod json;
mod lines;
mod reader;
mod row;
mod source;
mod table;
mod tally;
#[cfg(test)]
mod tests;
mod verify;
mod workers;

use super::preflight::require_keyspace;
use crate::failure::{Failure, FailureKind};
use crate::output::{self, progress};
use crate::{ClientArgs, parse};
use anser_client::{GetOptions, KeyspaceName, Level, PutOptions};
use duplicates::KEYS_REMEMBERED_MAX;
use encoding_rs::Encoding;
use input::Input;
use reader::{Ended, Reader};
use serde::Serialize;
use source::{Format, Reading};
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};
use tally::Tally;
use tokio::sync::{Notify, watch};
use workers::{End, Loading, Task};

/// `anser load`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  anser load users.jsonl
  anser load /usr/share/iso-codes/json/iso_3166-1.json --key-field alpha_2
  anser load measurements.csv.gz --key-field station
  anser load prices.csv --separator ';' --encoding windows-1252
  anser load users.jsonl --verify

JSON lines are {\"key\":…,\"value\":…}: a string is stored as text, anything else as JSON, bytes come
as value_base64. With --key-field F any objects will do: field F is the key, the object the value.
A JSON document that is an array of objects, or an object with one array, is loaded element by
element.

CSV and TSV have a header row; their key is --key-field or the first column, their value the row as
a JSON object. Commas, semicolons, tabs and | are found by themselves. Spaces around names and keys
don't count. A row that has another number of fields than the header is refused; so is text after
a closing quotation mark, and a mark that nothing closes ends the load, with its line.
Title and comment lines above the header are skipped and reported where the header is unambiguous;
--key-field helps to identify it, and matches a column name in any case.

Files packed by gzip or zstd are unpacked, and UTF-16 is read, whatever the name says.

Of rows with the same key the last one stays, and the report counts them (among the first 7340032
keys, which take up to 220 MB of memory). Loading a row again is harmless: it supersedes what was
loaded before. With --verify nothing is stored: each key is read, and must hold exactly the value
of its last row.")]
pub struct LoadArgs {
    /// The file; - reads stdin
    file: PathBuf,
    /// Into which keyspace
    #[arg(long, value_name = "NAME", value_parser = parse::keyspace, default_value = parse::KEYSPACE_DEFAULT)]
    keyspace: KeyspaceName,
    /// The field, or column, that is the key
    #[arg(long, value_name = "FIELD")]
    key_field: Option<String>,
    /// How the file is written [default: by its name, else by its content]
    #[arg(long, value_name = "FORMAT")]
    format: Option<Format>,
    /// What separates a table's fields: one character, or tab [default: found in the header]
    #[arg(long, value_name = "CHAR", value_parser = separator)]
    separator: Option<char>,
    /// Quotation marks in a table are text like any other
    #[arg(long)]
    plain_quotes: bool,
    /// How text is written, such as windows-1252 [default: by its byte order mark, else utf-8]
    #[arg(long, value_name = "NAME", value_parser = encoding)]
    encoding: Option<&'static Encoding>,
    /// Begin at this line (or element) of the file
    #[arg(long, value_name = "LINE", default_value_t = 1)]
    from: u64,
    /// Rows under way at once
    #[arg(long, value_name = "N", default_value_t = 64, value_parser = clap::value_parser!(u16).range(1..=4096))]
    concurrency: u16,
    /// Store nothing: read each key back and compare it with its last row
    #[arg(long, conflicts_with = "ttl")]
    verify: bool,
    /// How many replicas must have each row on disk, or answer for it [default: the keyspace's]
    #[arg(long, value_name = "LEVEL", value_parser = parse::level)]
    consistency: Option<Level>,
    /// The same, as a number
    #[arg(long, value_name = "N", value_parser = parse::count, conflicts_with = "consistency")]
    w: Option<Level>,
    /// After how long the values are not shown any more
    #[arg(long, value_name = "DURATION", value_parser = anser_node::duration::parse)]
    ttl: Option<Duration>,
    /// How long a row may take over all attempts
    #[arg(long, value_name = "DURATION", value_parser = parse::timeout, default_value = "10s")]
    timeout: Duration,
    /// Print a JSON document at the end
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    client: ClientArgs,
}

/// `load --json`.
#[derive(Debug, Serialize)]
struct LoadedJson {
    #[serde(skip_serializing_if = "Option::is_none")]
    loaded: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    verified: Option<u64>,
    failed: u64,
    repeated: u64,
    seconds: f64,
    #[serde(skip_serializing_if = "Option::is_none")]
    resume_from: Option<u64>,
}

impl LoadArgs {
    /// Runs it.
    pub async fn run(self) -> Result<(), Failure> {
        let at = |failure: Failure| failure.at(format_args!("load {}", self.file.display()));
        let (loading, reader) = self.begin().await.map_err(at)?;
        let end = loading.run(self.concurrency).await;
        loading.bar.finish_and_clear();
        // Where rows are left, the reader may wait for a file or a pipe that nobody wants any more.
        let ended = (end == End::Whole || reader.is_finished()).then(|| reader.join());
        loading.client.close().await;
        let ended = ended.transpose().map_err(|_| at(Failure::bug("the reader of the file panicked")))?;
        loading.tally(|tally| self.end(tally, loading.begun.elapsed(), end, ended)).map_err(at)
    }

    /// Connects, and starts to read.
    async fn begin(&self) -> Result<(Arc<Loading>, JoinHandle<Ended>), Failure> {
        if self.format == Some(Format::Json) && (self.separator.is_some() || self.plain_quotes) {
            return Err(Failure::usage("--separator and --plain-quotes are for tables; JSON has neither"));
        }
        let input = Input::open(&self.file)?;
        let bar = progress::bar(if self.verify { "verifying" } else { "loading" }, input.length(), true);
        let client = self.client.connect().await?;
        require_keyspace(&client, &self.keyspace).await?;
        let reading = Reading {
            format: self.format,
            key_field: self.key_field.clone(),
            separator: self.separator,
            plain_quotes: self.plain_quotes,
        };
        let reader = Reader {
            input,
            reading: reading.of_file(&self.file),
            encoding: self.encoding,
            from: self.from,
            compares: self.verify,
            bar: bar.clone(),
        };
        let (rows, reader) = reader.start();
        let loading = Loading {
            client,
            keyspace: self.keyspace.clone(),
            task: self.task(),
            tally: Mutex::new(Tally::default()),
            rows: tokio::sync::Mutex::new(rows),
            under_way: Mutex::default(),
            released: Notify::new(),
            stop: watch::Sender::new(false),
            bar,
            begun: Instant::now(),
        };
        Ok((Arc::new(loading), reader))
    }

    fn task(&self) -> Task {
        let (level, timeout) = (self.consistency.or(self.w), self.timeout);
        if self.verify {
            Task::Verify(GetOptions { level, timeout })
        } else {
            Task::Store(PutOptions { level, ttl: self.ttl, timeout, ..PutOptions::default() })
        }
    }

    /// Prints what came of it, and tells how it ends.
    fn end(&self, tally: &Tally, took: Duration, end: End, reader: Option<Ended>) -> Result<(), Failure> {
        reader.iter().flat_map(|reader| &reader.notes).for_each(|note| output::note(note));
        if let (Some(Ended { read: Err(why), .. }), true, false) = (&reader, tally.is_empty(), self.json) {
            return Err(why.clone());
        }
        let broken = reader.as_ref().is_some_and(|reader| reader.read.is_err());
        let stopped = end != End::Whole || broken;
        for line in tally.report().chain(tally.advice(stopped, broken)) {
            output::note(&line);
        }
        if let (Some(reader), false) = (&reader, stopped) {
            self.note_what_is_odd(tally, reader);
        }
        let (seconds, resume_from) = (took.as_secs_f64(), tally.resume_from(stopped));
        let (done, failed, repeated) = (tally.done, tally.failed, tally.repeated);
        if self.json {
            let loaded = (!self.verify).then_some(done);
            let verified = self.verify.then_some(done);
            output::json(&LoadedJson { loaded, verified, failed, repeated, seconds, resume_from })?;
        } else {
            let rate = done as f64 / seconds.max(f64::EPSILON);
            let what = if self.verify { "verified" } else { "loaded" };
            output::line(&format!(
                "{what} {done} rows in {seconds:.2} s ({rate:.0} a second), {failed} failed"
            ))?;
        }
        match end {
            End::Interrupted => Err(Failure::new(FailureKind::Interrupted, "interrupted")),
            End::Bug => Err(Failure::bug("a row was given up, and nobody knows whether it is stored")),
            End::Whole | End::GivenUp => reader.map_or(Ok(()), |reader| reader.read).and(tally.end()),
        }
    }

    /// Tells what is no failure, but seldom what its user expects.
    fn note_what_is_odd(&self, tally: &Tally, reader: &Ended) {
        if tally.repeated > 0 {
            output::note(&format!(
                "{} rows have the same key as another one; of each key the last row counts",
                tally.repeated
            ));
        }
        if reader.keys_forgotten {
            let others = if self.verify {
                "each row of the others was compared"
            } else {
                "the others were not counted"
            };
            output::note(&format!(
                "only {KEYS_REMEMBERED_MAX} keys are remembered, to find rows with the same one; {others}"
            ));
        }
        match (tally.is_empty(), reader.passed_over) {
            (false, _) => {}
            (true, None) => output::note("the file has no rows"),
            (true, Some(last)) => {
                output::note(&format!("no row is left from {} on; the last one is {last}", self.from));
            }
        }
    }
}

/// A table's separator.
fn separator(text: &str) -> Result<char, String> {
    let mut chars = text.chars();
    match (text, chars.next(), chars.next()) {
        ("tab" | "\\t", _, _) => Ok('\t'),
        (_, Some('"' | '\n' | '\r'), None) => {
            Err("a quotation mark or line end can't separate fields".to_owned())
        }
        (_, Some(only), None) => Ok(only),
        _ => Err("it is one character, or tab".to_owned()),
    }
}

/// An encoding by its name.
fn encoding(name: &str) -> Result<&'static Encoding, String> {
    Encoding::for_label_no_replacement(name.as_bytes()).ok_or_else(|| {
        "there is no such encoding; well known ones are utf-8, utf-16le and windows-1252".to_owned()
    })
}
