//! `anser put`, `get` and `del`: operations on a single key.

use super::delete_keys::SelectionArgs;
use crate::failure::{Failure, FailureKind};
use crate::output::json::{self, WrittenJson};
use crate::parse::{self, KeyArg};
use crate::{ClientArgs, output};
use anser_client::linearizable::Mode;
use anser_client::{
    Client, ContextArg, Entry, Error, ErrorKind, KeyspaceHandle, Level, PutReceipt, Revision, Stored, Version,
};
use bytes::Bytes;
use std::ffi::OsString;
use std::io::{IsTerminal as _, Read};
use std::path::PathBuf;
use std::time::Duration;

/// Maximum size of a value from a file or stdin. One more byte is read to detect a larger value.
const VALUE_BYTES_MAX: u64 = anser_model::key::VALUE_BYTES_MAX as u64;
/// Characters shown of each sibling when `get` lists them on stderr.
const LISTED_CHARS_MAX: usize = 60;

/// The auxiliary read before or after a write gets the write's timeout divided by this.
const AUXILIARY_READ_DIVISOR: u32 = 4;
/// Timeout of the read that tries `local_quorum`.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);

/// Options common to `put` and `del`.
#[derive(Debug, clap::Args)]
pub struct WriteArgs {
    /// Supersede only the versions covered by this context, from `get --json` or `put --json`; `none` adds a
    /// sibling [default: supersede all older versions]
    #[arg(long, value_name = "CONTEXT")]
    context: Option<String>,
    /// Write only if the key has this revision, from `get --json` or `put --json`; needs a linearizable
    /// keyspace
    #[arg(long, value_name = "REVISION", value_parser = revision, conflicts_with = "context")]
    if_revision: Option<Revision>,
    /// Consistency level: one, two, three, quorum, all, local_one, local_quorum or each_quorum [default: the
    /// keyspace's]
    #[arg(long, value_name = "LEVEL", value_parser = parse::level)]
    consistency: Option<Level>,
    /// Consistency level as the number of replicas that must acknowledge the write
    #[arg(long, value_name = "N", value_parser = parse::count, conflicts_with = "consistency")]
    w: Option<Level>,
    /// Timeout, including retries
    #[arg(long, value_name = "DURATION", value_parser = parse::timeout, default_value = "2s")]
    timeout: Duration,
    #[command(flatten)]
    client: ClientArgs,
}

/// Arguments of `anser put`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  anser put greeting 'hello, world'
  anser put default/1001 --file ada.json --consistency all
  date | anser put today --ttl 24h
  anser put names/ada 'user 17' --if-absent

The first slash in KEY ends the keyspace name: users/1001 is the key 1001 in the keyspace users.
Write a key that contains a slash as default/a/b.

In a linearizable keyspace, --if-absent, --if-revision and --context make the write conditional. A
failed condition writes nothing, reports the current revision and exits with status 5.")]
pub struct PutArgs {
    /// Key to write, as KEY or KEYSPACE/KEY
    key: OsString,
    /// Value to store; read from stdin if omitted or -
    value: Option<OsString>,
    /// Read the value from a file
    #[arg(long, value_name = "FILE", conflicts_with = "value", value_parser = parse::path())]
    file: Option<PathBuf>,
    /// Allow an empty value; by default it is refused, as it usually comes from an unset variable or a failed
    /// pipe
    #[arg(long)]
    allow_empty: bool,
    /// Expire the value after this time, such as 30s, 12h or 7d
    #[arg(long, value_name = "DURATION", value_parser = anser_node::duration::parse)]
    ttl: Option<Duration>,
    /// Write only if the key does not exist; needs a linearizable keyspace
    #[arg(long, conflicts_with_all = ["context", "if_revision"])]
    if_absent: bool,
    #[command(flatten)]
    write: WriteArgs,
}

/// Arguments of `anser del`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  anser del greeting
  anser del default/1001 --consistency all --json
  anser del names/ada --if-revision 117857263452831744
  anser del --group events/ada
  anser del --prefix cache/thumbnail: --yes

Deleting a missing key succeeds. With --context, versions that the context does not cover survive.
The command reports them, and --json gives their number as `left`.

In a linearizable keyspace, --if-revision and --context make the delete conditional. A failed
condition deletes nothing, reports the current revision and exits with status 5.

--group and --prefix count the keys, and delete them only with --yes. That is a series of single
deletes, and not atomic: a key that is written meanwhile may remain. After an interruption or a
failure, the same command continues with the keys that are left. --timeout applies to each key.")]
pub struct DelArgs {
    /// Key to delete, as KEY or KEYSPACE/KEY
    #[arg(required_unless_present_any = ["group", "prefix"])]
    key: Option<OsString>,
    #[command(flatten)]
    selection: SelectionArgs,
    #[command(flatten)]
    write: WriteArgs,
}

/// Arguments of `anser get`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  anser get greeting
  anser get default/1001 --json
  anser get cart --all

Prints the value unchanged, adding a newline only on a terminal. Exits with status 1 if the key does
not exist, and with 5 if it has siblings (conflicting versions). To resolve siblings, write the key
with the context from `get --json`. In a linearizable keyspace, --json includes the key's revision.

A map, set, sorted set, list or stream is printed as JSON.")]
pub struct GetArgs {
    /// Key to read, as KEY or KEYSPACE/KEY
    key: OsString,
    /// Consistency level: one, two, three, quorum, all, local_one, local_quorum or each_quorum [default: the
    /// keyspace's]
    #[arg(long, value_name = "LEVEL", value_parser = parse::level)]
    consistency: Option<Level>,
    /// Consistency level as the number of replicas that must answer
    #[arg(long, value_name = "N", value_parser = parse::count, conflicts_with = "consistency")]
    r: Option<Level>,
    /// Print all siblings, one per line
    #[arg(long)]
    all: bool,
    /// Timeout, including retries
    #[arg(long, value_name = "DURATION", value_parser = parse::timeout, default_value = "2s")]
    timeout: Duration,
    #[command(flatten)]
    client: ClientArgs,
}

impl WriteArgs {
    /// A handle with the level and timeout of the write.
    fn keyspace(&self, client: &Client, key: &KeyArg) -> KeyspaceHandle {
        client
            .keyspace(key.keyspace.clone())
            .with_level(self.consistency.or(self.w))
            .with_timeout(self.timeout)
    }

    /// The auxiliary read before or after the write, at the keyspace's level.
    async fn read(&self, client: &Client, key: &KeyArg) -> Result<Entry, Error> {
        let timeout = self.timeout / AUXILIARY_READ_DIVISOR;
        client.keyspace(key.keyspace.clone()).entry(&key.key).timeout(timeout).await
    }

    /// Reads the key before a blind write, so that the write is ordered after the current versions even if
    /// they came from a machine whose clock is ahead.
    async fn read_before_write(&self, client: &Client, key: &KeyArg) {
        if self.context.is_none() {
            // If the read fails, the nodes' clocks order the write.
            let _ignored = self.read(client, key).await;
        }
    }

    fn print(&self, done: &str, written: Stored, left: Option<usize>) -> Result<(), Failure> {
        if self.client.json {
            let revision = written.revision.map(Revision::get);
            let document = WrittenJson::new(written.context, revision, written.receipt, left);
            return output::json(&document.served_by(written.site.as_str()));
        }
        let done =
            written.revision.map_or(done.to_owned(), |revision| format!("{done} at revision {revision}"));
        let receipt = written.receipt;
        let fallbacks = match receipt.fallbacks {
            0 => String::new(),
            1 => " and 1 fallback".to_owned(),
            fallbacks => format!(" and {fallbacks} fallbacks"),
        };
        output::line(&if is_from_memory(&receipt) {
            format!("{done} in memory, durable within a second ({})", receipt.level)
        } else {
            let PutReceipt { durable, replicas, level, .. } = receipt;
            format!("{done}, durable on {durable} of {replicas} replicas{fallbacks} ({level})")
        })?;
        if let Some(left @ 1..) = left {
            let versions = if left == 1 { "a version".to_owned() } else { format!("{left} versions") };
            output::note(&format!(
                "the key still has {versions} not covered by this delete; delete again without --context, \
                 or with the context from `get --json`"
            ));
        }
        Ok(())
    }
}

/// Whether a write met its consistency level only in memory, as in a keyspace with durability `interval`.
fn is_from_memory(receipt: &PutReceipt) -> bool {
    let needed = match receipt.level {
        Level::Count(count) => count,
        Level::Quorum => receipt.replicas / 2 + 1,
        Level::All => receipt.replicas,
        // The receipt does not give the number of replicas per data centre, so use the lower bound.
        Level::LocalOne | Level::LocalQuorum | Level::EachQuorum => 1,
    };
    receipt.durable.saturating_add(receipt.fallbacks) < needed
}

impl PutArgs {
    pub async fn run(self) -> Result<(), Failure> {
        let key = KeyArg::parse(&self.key).map_err(|failure| failure.at("put"))?;
        let at = |failure: Failure| failure.at(format_args!("put {key}"));
        let value = self.value().map_err(at)?;
        if value.is_empty() && !self.allow_empty {
            return Err(at(Failure::usage("the value is empty; pass --allow-empty to store it anyway")));
        }
        let put = async |client: &Client| {
            let mut put = self.write.keyspace(client, &key).put(&key.key, value).ttl(self.ttl);
            match self.write.if_revision {
                Some(revision) => put = put.if_revision(revision),
                None if self.if_absent => put = put.if_absent(),
                None => self.write.read_before_write(client, &key).await,
            }
            let put = match parse::context(self.write.context.as_deref()) {
                ContextArg::Blind => put,
                ContextArg::Sibling => put.sibling(),
                ContextArg::Token(token) => put.context(token),
            };
            with_advice(put.await, client, &key).await
        };
        let written = self.write.client.within(self.write.timeout).run(put).await.map_err(at)?;
        self.write.print("stored", written, None)
    }

    fn value(&self) -> Result<Bytes, Failure> {
        match (&self.value, &self.file) {
            (None, Some(file)) => {
                let named = |error: std::io::Error| Failure::usage(format!("{}: {error}", file.display()));
                read(std::fs::File::open(file).map_err(named)?).map_err(|failure| failure.at(file.display()))
            }
            (Some(value), _) if value != "-" => {
                let value = std::os::unix::ffi::OsStrExt::as_bytes(value.as_os_str());
                Ok(Bytes::copy_from_slice(value))
            }
            (Some(_) | None, _) => {
                let input = std::io::stdin().lock();
                if input.is_terminal() {
                    output::note(
                        "type the value, then Ctrl-D on an empty line to store it, or Ctrl-C to cancel",
                    );
                }
                read(input)
            }
        }
    }
}

impl DelArgs {
    pub async fn run(self) -> Result<(), Failure> {
        let Some(key) = &self.key else {
            let selection = self.selection.parse().map_err(|failure| failure.at("del"))?;
            let level = self.write.consistency.or(self.write.w);
            return selection.run(&self.write.client, level, self.write.timeout).await;
        };
        let key = KeyArg::parse(key).map_err(|failure| failure.at("del"))?;
        let at = |failure: Failure| failure.at(format_args!("del {key}"));
        let delete = async |client: &Client| {
            let mut delete = self.write.keyspace(client, &key).delete(&key.key);
            match self.write.if_revision {
                Some(revision) => delete = delete.if_revision(revision),
                None => self.write.read_before_write(client, &key).await,
            }
            let delete = match parse::context(self.write.context.as_deref()) {
                ContextArg::Blind => delete,
                ContextArg::Sibling => delete.sibling(),
                ContextArg::Token(token) => delete.context(token),
            };
            let deleted = with_advice(delete.await, client, &key).await?;
            let left = self.write.read(client, &key).await;
            // No version survives a linearizable delete: one with a revision was written afterwards.
            let survivors = |found: Entry| if found.revision().is_some() { 0 } else { found.versions.len() };
            Ok((deleted, left.ok().map(survivors)))
        };
        let (written, left) = self.write.client.within(self.write.timeout).run(delete).await.map_err(at)?;
        self.write.print("deleted", written, left)
    }
}

impl GetArgs {
    pub async fn run(self) -> Result<(), Failure> {
        let key = KeyArg::parse(&self.key).map_err(|failure| failure.at("get"))?;
        let at = |failure: Failure| failure.at(format_args!("get {key}"));
        let get = async |client: &Client| {
            let get = client.keyspace(key.keyspace.clone()).entry(&key.key);
            with_advice(get.level(self.consistency.or(self.r)).timeout(self.timeout).await, client, &key)
                .await
        };
        let found = self.client.within(self.timeout).run(get).await.map_err(at)?;
        self.print(&key, &found).map_err(at)
    }

    fn print(&self, key: &KeyArg, found: &Entry) -> Result<(), Failure> {
        if self.client.json {
            output::json(&json::found(&key.keyspace, &key.key, found))?;
        }
        match found.versions.as_slice() {
            [] => Err(Failure::new(FailureKind::Missing, "the key does not exist")),
            [_] if self.client.json => Ok(()),
            [version] => {
                output::bytes(&version.value)?;
                let newline = output::to_terminal() && !version.value.ends_with(b"\n");
                if newline { output::bytes(b"\n") } else { Ok(()) }
            }
            versions => {
                if !self.client.json {
                    for version in versions {
                        if self.all {
                            output::bytes(&[version.value.as_ref(), b"\n"].concat())?;
                        } else {
                            output::note(&listed(version));
                        }
                    }
                }
                Err(Failure::new(
                    FailureKind::Conflict,
                    format!(
                        "the key has {} conflicting versions; resolve them by writing with the context from \
                         `get --json`",
                        versions.len()
                    ),
                ))
            }
        }
    }
}

/// Converts the error of a read or write, adding advice where there is any.
pub(super) async fn with_advice<T>(
    result: Result<T, Error>,
    client: &Client,
    key: &KeyArg,
) -> Result<T, Failure> {
    let error = match result {
        Ok(done) => return Ok(done),
        Err(error) => error,
    };
    Err(match error.kind() {
        _ if error.shortfall().is_some() => suggest_local_quorum(error.into(), client, key).await,
        ErrorKind::UnknownKeyspace => no_keyspace(key),
        ErrorKind::DiskFull => {
            let line = format!(
                "{error}; each node logs why it refuses writes, and the space that it reserves ([limits] disk_reserve)"
            );
            Failure::new(FailureKind::Unavailable, line)
        }
        _ => error.into(),
    })
}

/// Suggests `local_quorum` after a request has missed its level, if a read of the key at that level succeeds
/// now. A linearizable keyspace ignores the level, so there a successful read only means that a majority has
/// returned.
async fn suggest_local_quorum(failure: Failure, client: &Client, key: &KeyArg) -> Failure {
    let probe = client.keyspace(key.keyspace.clone()).entry(&key.key).level(Level::LocalQuorum);
    let helps = probe.timeout(PROBE_TIMEOUT).await.is_ok()
        && matches!(client.keyspace_mode(&key.keyspace).await, Ok(Some(Mode::Available)));
    if helps {
        failure.and("enough local replicas are available for --consistency local_quorum")
    } else {
        failure
    }
}

/// Parses a revision.
fn revision(text: &str) -> Result<Revision, &'static str> {
    text.parse()
        .map_err(|_| "expected the digits of `revision` in the output of `get --json` or `put --json`")
}

/// An unknown keyspace may really be the first part of a key that contains a slash.
fn no_keyspace(key: &KeyArg) -> Failure {
    Failure::usage(format!(
        "there is no keyspace {0}; write a key that contains a slash as default/{0}/…",
        key.keyspace
    ))
}

/// A one-line preview of a sibling.
fn listed(version: &Version) -> String {
    let text = String::from_utf8_lossy(&version.value);
    let mut shown: String = text.chars().take(LISTED_CHARS_MAX).flat_map(char::escape_debug).collect();
    if text.chars().count() > LISTED_CHARS_MAX {
        shown.push('…');
    }
    format!("version {} ({} bytes): {shown}", version.dot, version.value.len())
}

/// Reads a value to its end, up to the size limit.
fn read(source: impl Read) -> Result<Bytes, Failure> {
    let mut value = Vec::new();
    let read = source.take(VALUE_BYTES_MAX + 1).read_to_end(&mut value);
    read.map_err(|error| Failure::usage(format!("cannot read the value: {error}")))?;
    if value.len() as u64 > VALUE_BYTES_MAX {
        return Err(Failure::usage(format!("the value is too large; the limit is {VALUE_BYTES_MAX} bytes")));
    }
    Ok(Bytes::from(value))
}

#[cfg(test)]
mod tests {
    use super::*;
    use anser_model::RingVersion;

    #[test]
    fn oversized_value_is_refused_before_sending() {
        let failure = read(std::io::repeat(b'x')).unwrap_err();
        assert!(failure.line.contains("16777216"), "{failure}");
        assert_eq!(read(&b"small"[..]).unwrap().as_ref(), b"small");
    }

    #[test]
    fn write_acknowledged_from_memory_is_not_reported_as_durable() {
        let from_memory = |level, durable| {
            is_from_memory(&PutReceipt { replicas: 3, durable, fallbacks: 0, step: RingVersion(1), level })
        };
        assert!(from_memory(Level::Quorum, 0) && from_memory(Level::Quorum, 1));
        assert!(from_memory(Level::All, 2) && from_memory(Level::LocalQuorum, 0));
        assert!(!from_memory(Level::Quorum, 2) && !from_memory(Level::Count(1), 1));
    }
}
