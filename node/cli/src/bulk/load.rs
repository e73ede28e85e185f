//! `anser load`: imports the rows of a JSON, CSV or TSV file into a keyspace, or verifies an earlier import.
//!
//! A `reader` thread decodes the `input` and parses it into rows (`source`, `json`, `table`). The
//! `import` passes them to the bulk writer, and the `tally` reports failures and the line to resume from.
//! A URL instead of a file selects the copy of a `redis` database.

mod duplicates;
mod float_keys;
#[cfg(feature = "fuzzing")]
pub mod fuzzing;
mod import;
mod input;
mod json;
mod lines;
mod reader;
mod record;
mod redis;
mod row;
mod source;
mod table;
mod tally;
#[cfg(test)]
mod tests;

use super::preflight::require_keyspace;
use super::siblings;
use super::writer::{BulkKeyspace, BulkWriter, LazyKeyModel};
use crate::clock::NodesClock;
use crate::failure::{Failure, FailureKind};
use crate::output::{self, progress};
use crate::{ClientArgs, parse};
use anser_client::{Client, KeyspaceName, Level};
use duplicates::KEYS_REMEMBERED_MAX;
use encoding_rs::Encoding;
use import::Import;
use input::LoadInput;
use reader::{InputReader, ReaderResult};
pub use redis::login_of;
use redis::{RedisLoad, TlsArgs, is_url_like};
use serde::Serialize;
use source::{InputFormat, ParseOptions};
use std::path::PathBuf;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};
use tally::ImportTally;

/// Arguments of `anser load`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  anser load users.jsonl
  anser load /usr/share/iso-codes/json/iso_3166-1.json --key-field alpha_2
  anser load measurements.csv.gz --key-field station
  anser load prices.csv --separator ';' --encoding windows-1252
  anser load users.jsonl --verify
  anser load redis://127.0.0.1:6379/0 --keyspace sessions
  anser load redis://127.0.0.1:6379/0 --keyspace sessions --mirror

Redis and Valkey:
  redis://[[USER]:PASSWORD@]HOST[:PORT][/DATABASE] copies the strings, hashes, lists, sets, sorted sets
  and streams of a running server, with their expiry times. rediss:// uses TLS. REDISCLI_AUTH supplies
  the password if the URL has none. The server is only read. Each key replaces its whole value, and each
  key that cannot be copied is listed with the reason. Streams, and collections of over 1 MiB, need a
  linearizable keyspace. The copy is no snapshot, so stop the writers first.
  --mirror keeps the keys that were written to the keyspace after the command began. It deletes nothing
  if a key failed, the source is empty, slots moved, or the login cannot see all keys.

JSON:
  Each row is {\"key\":…,\"value\":…}. A string value is stored as text and any other value as JSON;
  give binary data as value_base64. With --key-field F, a row may be any object: field F is the key
  and the whole object is the value. The input may be JSON Lines, an array of rows, or an object
  that contains one such array.
  Rows from `anser export` may have key_base64 instead of key, and versions instead of value. A row
  with versions replaces the key's whole value, and keeps siblings, collections and expiry times.
  In a linearizable keyspace, the key's new revision exceeds the row's, and rows with siblings fail.

CSV and TSV:
  A header row is required. The key is the --key-field column (in any case) or else the first column,
  and the value is the row as a JSON object. The separator is detected: comma, semicolon, tab or |.
  Spaces around column names and keys are ignored. Title and comment lines above the header are
  skipped and reported if the header is unambiguous; --key-field helps to identify it.
  A row is rejected if it has the wrong number of fields, or text after a closing quote.
  An unclosed quote stops the import.

Compression (gzip, zstd) and UTF-16 are detected from the content.

If several rows have the same key, the last one wins. Duplicates are counted among the first 7340032
keys, which takes up to 220 MB of memory. Repeating an import is safe: it supersedes the earlier one.")]
pub struct LoadArgs {
    /// File to import, - for stdin, or a redis:// URL
    file: PathBuf,
    /// Target keyspace
    #[arg(long, value_name = "NAME", value_parser = parse::keyspace, default_value = parse::KEYSPACE_DEFAULT)]
    keyspace: KeyspaceName,
    /// Field or column that contains the key
    #[arg(long, value_name = "FIELD")]
    key_field: Option<String>,
    /// Input format [default: detected from the file name, then from the content]
    #[arg(long, value_name = "FORMAT")]
    format: Option<InputFormat>,
    /// Field separator: one character, or `tab` [default: detected from the header]
    #[arg(long, value_name = "CHAR", value_parser = separator)]
    separator: Option<char>,
    /// Treat quotes in CSV and TSV as ordinary characters
    #[arg(long)]
    plain_quotes: bool,
    /// Text encoding, such as windows-1252 [default: from the byte order mark, or utf-8]
    #[arg(long, value_name = "NAME", value_parser = encoding)]
    encoding: Option<&'static Encoding>,
    /// Start at this line, or array element, to resume an import
    #[arg(long, value_name = "LINE", default_value_t = 1)]
    from: u64,
    /// Maximum number of rows in flight
    #[arg(long, value_name = "N", default_value_t = 64, value_parser = clap::value_parser!(u16).range(1..=4096))]
    concurrency: u16,
    /// Instead of writing, check that each key has exactly the value of its last row
    #[arg(long, conflicts_with = "ttl")]
    verify: bool,
    /// After a complete copy of a Redis database, delete the keys that it lacks; with --verify, fail for them
    #[arg(long)]
    mirror: bool,
    /// Consistency level of the writes or, with --verify, of the reads [default: the keyspace's]
    #[arg(long, value_name = "LEVEL", value_parser = parse::level)]
    consistency: Option<Level>,
    /// Consistency level as a number of replicas
    #[arg(long, value_name = "N", value_parser = parse::count, conflicts_with = "consistency")]
    w: Option<Level>,
    /// Expire the values after this time, such as 30s, 12h or 7d, unless they have their own expiry time
    #[arg(long, value_name = "DURATION", value_parser = anser_node::duration::parse)]
    ttl: Option<Duration>,
    /// Timeout per request. A piece of a large collection gets up to 30 attempts with this timeout, and
    /// another key from Redis up to 3
    #[arg(long, value_name = "DURATION", value_parser = parse::timeout, default_value = "10s")]
    timeout: Duration,
    #[command(flatten)]
    tls: TlsArgs,
    #[command(flatten)]
    client: ClientArgs,
}

/// Output of `load --json`.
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
    pub async fn run(self) -> Result<(), Failure> {
        let source = self.file.to_string_lossy();
        if is_url_like(&source) && !self.file.exists() {
            return self.for_redis()?.run(&source).await;
        }
        self.tls.require_none()?;
        self.load_file().await.map_err(|failure| failure.at(format_args!("load {}", self.file.display())))
    }

    async fn load_file(&self) -> Result<(), Failure> {
        if self.format == Some(InputFormat::Json) && (self.separator.is_some() || self.plain_quotes) {
            return Err(Failure::usage("--separator and --plain-quotes apply only to CSV and TSV"));
        }
        if self.mirror {
            return Err(Failure::usage("--mirror applies only to redis:// URLs"));
        }
        let input = LoadInput::open(&self.file)?;
        self.client.within(self.timeout).run(async |client: &Client| self.import(client, input).await).await
    }

    async fn import(&self, client: &Client, input: LoadInput) -> Result<(), Failure> {
        require_keyspace(client, &self.keyspace).await?;
        let mut writer = BulkWriter::new(self.concurrency)?;
        let (mut import, reader) = self.start(client, input);
        let written = writer.run(&mut import).await;
        import.bar.finish_and_clear();
        // After an early stop, the reader may be blocked on its input, so do not wait for it.
        let read = (written.is_ok() || reader.is_finished()).then(|| reader.join());
        let read = read.transpose().map_err(|_| Failure::bug("the reader thread panicked"))?;
        self.end(&import.tally, import.started.elapsed(), written, read)
    }

    fn for_redis(&self) -> Result<RedisLoad<'_>, Failure> {
        let file_options = [
            ("--key-field", self.key_field.is_some()),
            ("--format", self.format.is_some()),
            ("--separator", self.separator.is_some()),
            ("--plain-quotes", self.plain_quotes),
            ("--encoding", self.encoding.is_some()),
            ("--from", self.from != 1),
        ];
        if let Some((option, _)) = file_options.into_iter().find(|(_, is_given)| *is_given) {
            return Err(Failure::usage(format!("load: {option} applies only to files, and this is a URL")));
        }
        Ok(RedisLoad {
            keyspace: &self.keyspace,
            level: self.consistency.or(self.w),
            ttl: self.ttl,
            timeout: self.timeout,
            concurrency: self.concurrency,
            verify: self.verify,
            mirror: self.mirror,
            tls: &self.tls,
            client: &self.client,
        })
    }

    /// Starts the reader thread.
    fn start(&self, client: &Client, input: LoadInput) -> (Import, JoinHandle<ReaderResult>) {
        let bar = progress::bar(if self.verify { "verifying" } else { "loading" }, input.length(), true);
        let options = ParseOptions {
            format: self.format,
            key_field: self.key_field.clone(),
            separator: self.separator,
            plain_quotes: self.plain_quotes,
        };
        let reader = InputReader {
            input,
            options: options.of_file(&self.file),
            encoding: self.encoding,
            from: self.from,
            verify: self.verify,
            bar: bar.clone(),
        };
        let (rows, reader) = reader.start();
        let keyspace = client.keyspace(self.keyspace.as_str()).with_level(self.consistency.or(self.w));
        let target = BulkKeyspace {
            keyspace: keyspace.with_timeout(self.timeout).with_ttl(self.ttl),
            name: self.keyspace.clone(),
            clock: NodesClock::of(client),
            may_hold_keys: true,
            retries: false,
            patience: None,
            model: LazyKeyModel::on_demand(client, self.timeout),
        };
        let import = Import {
            target: Arc::new(target),
            verifies: self.verify,
            rows,
            tally: ImportTally::default(),
            bar,
            started: Instant::now(),
        };
        (import, reader)
    }

    /// Prints the summary, and returns the command's result.
    fn end(
        &self,
        tally: &ImportTally,
        took: Duration,
        written: Result<(), Failure>,
        reader: Option<ReaderResult>,
    ) -> Result<(), Failure> {
        reader.iter().flat_map(|reader| &reader.notes).for_each(|note| output::note(note));
        if let (Some(ReaderResult { read: Err(reason), .. }), true, false) =
            (&reader, tally.is_empty(), self.client.json)
        {
            return Err(reason.clone());
        }
        let broken = reader.as_ref().is_some_and(|reader| reader.read.is_err());
        let stopped = written.is_err() || broken;
        for line in tally.report().chain(tally.advice(stopped, broken)) {
            output::note(&line);
        }
        if let (Some(reader), false) = (&reader, stopped) {
            self.print_remarks(tally, reader);
        }
        siblings::warn_of_resolved(tally.resolved);
        let seconds = took.as_secs_f64();
        let resume_from = tally.resume_from(stopped);
        let done = tally.done;
        let failed = tally.failed;
        let repeated = tally.repeated;
        if self.client.json {
            let loaded = (!self.verify).then_some(done);
            let verified = self.verify.then_some(done);
            output::json(&LoadedJson { loaded, verified, failed, repeated, seconds, resume_from })?;
        } else {
            let rate = done as f64 / seconds.max(f64::EPSILON);
            let verb = if self.verify { "verified" } else { "loaded" };
            output::line(&format!(
                "{verb} {done} rows in {seconds:.2} s ({rate:.0} rows/s), {failed} failed"
            ))?;
        }
        match written {
            Err(failure) if matches!(failure.kind, FailureKind::Interrupted | FailureKind::Bug) => {
                Err(failure)
            }
            // The tally also has the rows that were in flight when too many had failed.
            Ok(()) | Err(_) => reader.map_or(Ok(()), |reader| reader.read).and(tally.end()),
        }
    }

    /// Reports conditions that are not errors but are probably unintended.
    fn print_remarks(&self, tally: &ImportTally, reader: &ReaderResult) {
        if tally.repeated > 0 {
            output::note(&format!(
                "{} rows have a duplicate key; the last row of each key wins",
                tally.repeated
            ));
        }
        if reader.key_limit_reached {
            let consequence = if self.verify {
                "rows with later keys were all compared"
            } else {
                "duplicates of later keys were not counted"
            };
            output::note(&format!(
                "duplicate detection covers only the first {KEYS_REMEMBERED_MAX} keys; {consequence}"
            ));
        }
        match (tally.is_empty(), reader.last_skipped) {
            (false, _) => {}
            (true, None) => output::note("the file has no rows"),
            (true, Some(last)) => {
                output::note(&format!("no rows at or after --from {}; the last row is {last}", self.from));
            }
        }
    }
}

/// Parses `--separator`.
fn separator(text: &str) -> Result<char, String> {
    let mut chars = text.chars();
    match (text, chars.next(), chars.next()) {
        ("tab" | "\\t", _, _) => Ok('\t'),
        (_, Some('"' | '\n' | '\r'), None) => Err("a quote or line break cannot be the separator".to_owned()),
        (_, Some(only), None) => Ok(only),
        _ => Err("expected one character, or tab".to_owned()),
    }
}

/// Parses `--encoding`.
fn encoding(name: &str) -> Result<&'static Encoding, String> {
    Encoding::for_label_no_replacement(name.as_bytes())
        .ok_or_else(|| "unknown encoding; common ones are utf-8, utf-16le and windows-1252".to_owned())
}
