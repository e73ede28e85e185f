//! `anser scan`: lists or counts the keys of a keyspace.

use super::lines::{LineFormat, require_no_lost_pages, write_entry, write_failure};
use crate::failure::Failure;
use crate::output::progress;
use crate::parse::{self, KEYSPACE_DEFAULT};
use crate::{ClientArgs, output};
use anser_client::scan::{Cursor, Scan};
use anser_client::{Client, ErrorKind, KeyspaceName, Level};
use anser_model::types::pages::PAGE_KEY_PREFIX;
use indicatif::ProgressBar;
use std::ffi::{OsStr, OsString};
use std::io::{self, BufWriter, Write};
use std::os::unix::ffi::OsStrExt;
use std::time::Duration;
use tokio::time::MissedTickBehavior;

/// The size of the output buffer.
const BUFFER_BYTES: usize = 64 << 10;
/// The interval at which buffered lines are written and the progress bar is updated.
const REFRESH_INTERVAL: Duration = Duration::from_millis(100);

/// Arguments of `anser scan`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  anser scan
  anser scan users/admin: --values
  anser scan users --limit 100 --json
  anser scan users --count

Prints one key per line, in hash order. A prefix is a filter, so the nodes still read the whole keyspace.
Control characters are escaped on a terminal. In scripts, use --json if keys or values may contain
line breaks or tabs. --values prints a collection or a stream as JSON; with --json it is in
`collections` instead of `versions`.

In a linearizable keyspace, each key is read as by `anser get`, whatever the consistency level, and
--values --json prints its revision.")]
pub struct ScanArgs {
    /// Keyspace to list, and optionally the prefix of its keys [default: default]
    #[arg(value_name = "KEYSPACE[/PREFIX]")]
    keys: Option<OsString>,
    /// Print each key with a tab and its value, and one such line for each sibling
    #[arg(long, conflicts_with = "count")]
    values: bool,
    /// Print only the number of keys
    #[arg(long)]
    count: bool,
    /// Count the internal pages of large collections instead of keys
    #[arg(long, requires = "count")]
    pages: bool,
    /// Stop after this many keys, and print a cursor
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    limit: Option<u64>,
    /// Continue from the cursor of an earlier scan
    #[arg(long, value_name = "CURSOR")]
    cursor: Option<Cursor>,
    /// Consistency level: one, two, three, quorum, all, local_one, local_quorum or each_quorum [default: the
    /// keyspace's]
    #[arg(long, value_name = "LEVEL", value_parser = parse::level)]
    consistency: Option<Level>,
    /// Consistency level as the number of replicas that must answer
    #[arg(long, value_name = "N", value_parser = parse::count, conflicts_with = "consistency")]
    r: Option<Level>,
    /// Timeout of each page, including retries
    #[arg(long, value_name = "DURATION", value_parser = parse::timeout, default_value = "10s")]
    timeout: Duration,
    #[command(flatten)]
    client: ClientArgs,
}

/// The totals of a finished listing.
struct ListedKeys {
    count: u64,
    /// The number of collections with lost pages.
    lost: u64,
}

/// Why the listing stopped early.
enum Stopped {
    Scan(anser_client::Error),
    Output(io::Error),
}

impl ScanArgs {
    pub async fn run(self) -> Result<(), Failure> {
        let keys = self.keys.as_deref().unwrap_or(OsStr::new(KEYSPACE_DEFAULT));
        let (keyspace, prefix) = split(keys.as_bytes()).map_err(|failure| failure.at("scan"))?;
        if self.pages && !prefix.is_empty() {
            return Err(Failure::usage("--pages counts a whole keyspace; omit the prefix").at("scan"));
        }
        let prefix = if self.pages { &PAGE_KEY_PREFIX } else { prefix };
        let scan = async |client: &Client| {
            let scan = client.keyspace(keyspace.as_str()).scan().prefix(prefix).timeout(self.timeout);
            let scan = scan.level(self.consistency.or(self.r)).after(self.cursor.unwrap_or(Cursor::START));
            let scan = scan.limit(self.limit.unwrap_or(u64::MAX));
            let mut scan = if self.values { scan.with_large() } else { scan.keys_only() };
            let listed = self.list(&mut scan).await;
            self.finish(&scan, listed, keys)
        };
        self.client
            .within(self.timeout)
            .run(scan)
            .await
            .map_err(|failure| failure.at(format_args!("scan {keyspace}")))
    }

    /// Prints the keys unless they are only counted, and returns their number.
    async fn list(&self, scan: &mut Scan) -> Result<ListedKeys, Stopped> {
        let format = LineFormat::choose(self.client.json);
        let mut out = BufWriter::with_capacity(BUFFER_BYTES, io::stdout());
        // A bar would garble the lines on a terminal, also those of a pager or filter.
        let bar = if self.count { progress::bar("counting", None, false) } else { ProgressBar::hidden() };
        let mut refresh = tokio::time::interval(REFRESH_INTERVAL);
        refresh.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut count = 0;
        let mut lost = 0;
        let ended = loop {
            tokio::select! {
                biased;
                _ = refresh.tick() => {
                    out.flush().map_err(Stopped::Output)?;
                    bar.set_position(count);
                    bar.set_message(format!("{:.0}%", 100.0 * scan.progress()));
                }
                entry = scan.next() => match entry {
                    Some(Ok(_)) if self.count => count += 1,
                    Some(Ok(entry)) => {
                        count += 1;
                        lost += u64::from(entry.has_lost_pages());
                        write_entry(&mut out, &entry, format).map_err(Stopped::Output)?;
                    }
                    Some(Err(error)) => break Err(Stopped::Scan(error)),
                    None => break Ok(ListedKeys { count, lost }),
                },
            }
        };
        bar.finish_and_clear();
        out.flush().map_err(Stopped::Output)?;
        ended
    }

    /// Prints the count and the cursor, or reports why the scan stopped.
    fn finish(&self, scan: &Scan, listed: Result<ListedKeys, Stopped>, keys: &OsStr) -> Result<(), Failure> {
        let cursor = scan.cursor();
        let ListedKeys { count, lost } = match listed {
            Ok(listed) => listed,
            Err(Stopped::Output(error)) => return write_failure(&error),
            Err(Stopped::Scan(error)) => {
                let advice = match error.kind() {
                    ErrorKind::UnknownKeyspace if !keys.as_bytes().contains(&b'/') => {
                        "; to list keys by prefix, write default/PREFIX".to_owned()
                    }
                    _ if error.is_retryable() && !self.count && scan.progress() > 0.0 => {
                        format!("; the list is incomplete: continue with --cursor {cursor}")
                    }
                    _ => String::new(),
                };
                let failure = Failure::from(error);
                return Err(Failure::new(failure.kind, format!("{failure}{advice}")));
            }
        };
        match (self.count, self.client.json) {
            (true, true) => output::json(&serde_json::json!({ "count": count }))?,
            (true, false) => output::line(&count.to_string())?,
            (false, _) => {}
        }
        match (scan.is_complete(), self.client.json) {
            (true, _) => {}
            (false, true) => output::json(&serde_json::json!({ "cursor": u64::from(cursor) }))?,
            (false, false) => output::note(&format!("more keys may follow; continue with --cursor {cursor}")),
        }
        require_no_lost_pages(lost)
    }
}

/// Splits `KEYSPACE[/PREFIX]` at the first slash.
fn split(keys: &[u8]) -> Result<(KeyspaceName, &[u8]), Failure> {
    let mut parts = keys.splitn(2, |byte| *byte == b'/');
    let name = String::from_utf8_lossy(parts.next().unwrap_or_default());
    let keyspace = KeyspaceName::new(name)
        .map_err(|error| Failure::usage(format!("{error}; to list keys by prefix, write default/PREFIX")))?;
    Ok((keyspace, parts.next().unwrap_or_default()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_slash_ends_the_keyspace() {
        for (keys, keyspace, prefix) in
            [("users", "users", ""), ("users/", "users", ""), ("a/b/c", "a", "b/c")]
        {
            assert_eq!(split(keys.as_bytes()), Ok((KeyspaceName::new(keyspace).unwrap(), prefix.as_bytes())));
        }
        assert!(split(b"user:").unwrap_err().line.ends_with("write default/PREFIX"));
    }
}
