//! `anser feed`: prints the changes of a keyspace since a cursor, as JSON lines.
//!
//! Deliberately absent: saving the cursor. Only the reader of the output knows when it has applied a batch.

use super::lines::{write_failure, write_json};
use crate::bulk::saved::BackupPart;
use crate::failure::Failure;
use crate::output::json;
use crate::{ClientArgs, output, parse};
use anser_client::feed::{Feed, FeedBatch, FeedCursor};
use anser_client::{Client, KeyspaceName, Level};
use anser_node::documents::FeedEventJson;
use std::fs::File;
use std::io::{self, BufWriter, Read, Write};
use std::path::{Path, PathBuf};
use std::time::Duration;

/// More than the text of the longest cursor.
const CURSOR_FILE_BYTES_MAX: u64 = 2 << 20;
const SLOW_ROUND_WARNING: &str = "warning: this round has outlasted the feed's retention, so the next may \
    repeat every key; raise the retention with `anser keyspace alter --feed`, or split the work with --part";

/// Arguments of `anser feed`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  anser keyspace alter users --feed 24h
  anser feed users
  anser feed users --cursor-file users.cursor --follow

Without a cursor, every key is reported. The output always consists of JSON lines:

  a change              as in `anser watch --group --json`, with the key's `position`
  \"event\":\"resync\"      delete your keys with from <= position < to that this batch has not reported
  \"event\":\"cursor\"      ends a batch; save its `cursor` once you have applied the lines before it

A key is reported in its latest state, at least once, and not in the order of the writes.")]
pub struct FeedArgs {
    /// Keyspace to follow; it needs a feed
    #[arg(value_parser = parse::keyspace)]
    keyspace: KeyspaceName,
    /// Continue from the cursor in this file, if it exists; the command never writes it
    #[arg(long, value_name = "FILE")]
    cursor_file: Option<PathBuf>,
    /// If there is no cursor, omit the existing keys
    #[arg(long)]
    from_now: bool,
    /// Read only part I of N equal parts
    #[arg(long, value_name = "I/N", default_value = "1/1")]
    part: BackupPart,
    /// Keep printing changes, and retry temporary failures
    #[arg(long)]
    follow: bool,
    /// Consistency level: quorum or local_quorum [default: quorum]
    #[arg(long, value_name = "LEVEL", value_parser = parse::level)]
    consistency: Option<Level>,
    /// Timeout of each request, including retries
    #[arg(long, value_name = "DURATION", value_parser = parse::timeout, default_value = "30s")]
    timeout: Duration,
    #[command(flatten)]
    client: ClientArgs,
}

impl FeedArgs {
    pub async fn run(self) -> Result<(), Failure> {
        let cursor = self.cursor_file.as_deref().map_or(Ok(None), read_cursor)?;
        let print = async |client: &Client| {
            let feed = client.keyspace(self.keyspace.as_str()).feed().after(cursor.clone());
            let feed = feed.part(u32::from(self.part.number) - 1, self.part.count.into());
            let feed = feed.level(self.consistency).timeout(self.timeout);
            self.print(if self.from_now { feed.from_now() } else { feed }).await
        };
        let printed = self.client.within(self.timeout).run(print).await;
        printed.map_err(|failure| failure.at(format_args!("feed {}", self.keyspace)))
    }

    async fn print(&self, mut feed: Feed) -> Result<(), Failure> {
        let mut has_warned = false;
        while let Some(batch) = feed.next().await {
            let batch = match batch {
                Ok(batch) => batch,
                Err(error) if self.follow && error.is_retryable() => {
                    output::note(&format!("warning: {error}; still following"));
                    continue;
                }
                Err(error) => return Err(error.into()),
            };
            if let Err(error) = write_batch(&self.keyspace, &batch) {
                return write_failure(&error);
            }
            if batch.outlasts_retention && !has_warned {
                output::note(SLOW_ROUND_WARNING);
            }
            has_warned = batch.outlasts_retention;
            if batch.is_caught_up && !self.follow {
                break;
            }
        }
        Ok(())
    }
}

/// An empty file is an error. It may be a lost cursor, and with `--from-now` changes would then be skipped.
fn read_cursor(path: &Path) -> Result<Option<FeedCursor>, Failure> {
    let unusable = |why: String| Failure::usage(format!("feed: --cursor-file {}: {why}", path.display()));
    let mut bytes: Vec<u8> = Vec::new();
    match File::open(path).and_then(|file| file.take(CURSOR_FILE_BYTES_MAX).read_to_end(&mut bytes)) {
        Ok(_) => {
            // A byte order mark is removed, and can select UTF-16.
            let (text, ..) = encoding_rs::UTF_8.decode(&bytes);
            text.trim().parse::<FeedCursor>().map(Some).map_err(|why| unusable(why.to_string()))
        }
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            if crate::files::directory_of(path).is_dir() {
                Ok(None)
            } else {
                Err(unusable("its directory does not exist; check the path".to_owned()))
            }
        }
        Err(error) => Err(unusable(error.to_string())),
    }
}

fn write_batch(keyspace: &KeyspaceName, batch: &FeedBatch) -> io::Result<()> {
    let mut out = BufWriter::new(io::stdout().lock());
    for change in &batch.changes {
        let versions = change.entry.as_ref().map(|entry| json::shown(&entry.versions)).unwrap_or_default();
        write_json(&mut out, &FeedEventJson::change(keyspace, &change.key, &versions, &change.position))?;
    }
    for range in &batch.resyncs {
        write_json(&mut out, &FeedEventJson::resync(range))?;
    }
    writeln!(out, r#"{{"event":"cursor","cursor":"{}","caught_up":{}}}"#, batch.cursor, batch.is_caught_up)?;
    out.flush()
}

#[cfg(test)]
mod tests {
    use super::read_cursor;

    #[test]
    fn cursor_file_may_be_missing_but_not_its_directory() {
        let directory = tempfile::tempdir().unwrap();
        assert_eq!(read_cursor(&directory.path().join("cursor")), Ok(None));
        assert!(read_cursor(&directory.path().join("absent/cursor")).unwrap_err().line.contains("directory"));
    }

    #[test]
    fn cursor_file_may_have_a_byte_order_mark() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let read = |bytes: &[u8]| {
            std::fs::write(file.path(), bytes).unwrap();
            read_cursor(file.path())
        };
        let cursor = "AaInCtP0A7hDeNvjpecABQEBAAEAAS3uUTVanuOwBbKs2Dp1i_ABAQDFwOeTl_a9j-wBCIACAACZSGRHcz-IFw";
        let expected = read(cursor.as_bytes()).unwrap();
        let windows = format!("\u{feff}{cursor}\r\n");
        let utf16: Vec<u8> = windows.encode_utf16().flat_map(u16::to_le_bytes).collect();
        assert_eq!(read(windows.as_bytes()).unwrap(), expected);
        assert_eq!(read(&utf16).unwrap(), expected);
    }
}
