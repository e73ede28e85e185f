//! `anser export`: prints a keyspace as JSON lines, which `anser load` reads back without loss.

pub(super) mod row;

use super::full_scan::{FullScan, FullScanArgs, SnapshotChoice, Snapshots};
use super::preflight::{definitions, no_keyspace};
use super::saved::SavedKey;
use super::siblings;
use super::sink::{self, OutputSink};
use crate::failure::Failure;
use crate::{ClientArgs, output, parse};
use anser_client::keyspaces::Blind;
use anser_client::{Client, KeyspaceName};
use std::time::Instant;
use std::{mem, slice};

/// Lines are written once they add up to this size.
const CHUNK_BYTES: usize = 64 * 1024;
/// Maximum number of keys beyond the sibling limits that are named.
const LISTED_MAX: usize = 10;

/// Arguments of `anser export`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  anser export users > users.jsonl
  anser export users | gzip > users.jsonl.gz
  anser export users | anser load - --keyspace users --profile other/client.toml

Each line is one key, in hash order:
  {\"key\":\"ada\",\"value\":{\"name\":\"Ada\"},\"content_type\":\"text/plain\"}
  {\"key\":\"cart\",\"versions\":[{\"value\":\"milk\",\"expires_at_ms\":1900000000000,…},{\"value\":\"eggs\",…}]}
  {\"key\":\"tags\",\"versions\":[{\"type\":\"set\",\"items\":[\"new\",{\"base64\":\"/w==\"}]}]}

The second form is used for siblings, for expiry, and for every key of a keyspace that has a TTL or
does not let blind writes supersede. Keys of a linearizable keyspace have that form too, and their
revision as a string. Binary data is given as key_base64 and value_base64.

The third form is a map, set, sorted set, list or stream. A counter is its decimal text. A collection
of over 4 MiB takes several consecutive lines, each with the offset of its items.

An export reads the cluster like `anser backup --no-snapshot`, but has no checksums: check the exit
status.")]
pub struct ExportArgs {
    /// Keyspace to export
    #[arg(value_parser = parse::keyspace, default_value = parse::KEYSPACE_DEFAULT)]
    keyspace: KeyspaceName,
    #[command(flatten)]
    scan: FullScanArgs,
    #[command(flatten)]
    client: ClientArgs,
}

impl ExportArgs {
    pub async fn run(self) -> Result<(), Failure> {
        let exported =
            self.client.within(self.scan.timeout).run(async |client| self.export(client).await).await;
        exported.map_err(|failure| failure.at(format_args!("export {}", self.keyspace)))
    }

    async fn export(&self, client: &Client) -> Result<(), Failure> {
        let started = Instant::now();
        let definition = definitions(client).await?.into_iter().find(|known| known.name == self.keyspace);
        let definition = definition.ok_or_else(|| no_keyspace(&self.keyspace))?;
        let keyspace = definition.keyspace();
        let allows_plain = keyspace.blind == Blind::Supersede && keyspace.ttl_ms.is_none();
        let mut sink = OutputSink::start(sink::stdout()?);
        let mut scan = FullScan::prepare(client, &self.scan, slice::from_ref(&definition)).await;
        scan.shows_progress = !output::to_terminal();
        let mut lines = Vec::new();
        let mut keys = 0_u64;
        let mut oversized = 0_u64;
        let mut listed = Vec::new();
        let mut clashes = 0_u64;
        let mut snapshots = Snapshots::new(SnapshotChoice::Off);
        let read = scan.read(&definition, &mut snapshots, async |saved: SavedKey| {
            row::append(&mut lines, &saved, allows_plain).map_err(Failure::bug)?;
            keys += u64::from(!saved.is_continuation());
            clashes += u64::from(saved.hidden() > 0);
            // Only such a key can also exceed the line limit of `load`.
            if siblings::excess(&saved.versions) > 0 {
                oversized += 1;
                listed.extend((listed.len() < LISTED_MAX).then(|| output::key(&saved.key).to_string()));
            }
            if lines.len() < CHUNK_BYTES {
                Ok(())
            } else {
                sink.write(printable(mem::take(&mut lines))).await
            }
        });
        let incomplete = |failure: Failure| failure.and("the export is incomplete");
        read.await.map_err(incomplete)?;
        sink.write(printable(lines)).await.map_err(incomplete)?;
        sink.finish().await.map_err(incomplete)?;
        scan.omissions.warn();
        if oversized > 0 {
            output::note(&format!(
                "warning: `anser load` cannot store {oversized} keys that exceed {}; resolve their \
                 siblings and export again; they include {}",
                siblings::limits(),
                listed.join(", ")
            ));
        }
        if clashes > 0 {
            output::note(&format!(
                "warning: {clashes} keys were created concurrently with several types; all are exported, but \
                 `anser load` stores only the first"
            ));
        }
        let seconds = started.elapsed().as_secs_f64();
        let rate = keys as f64 / seconds.max(f64::EPSILON);
        output::note(&format!("exported {keys} keys in {seconds:.2} s ({rate:.0} keys/s)"));
        Ok(())
    }
}

/// Whole lines, with the escapes that a terminal needs.
fn printable(lines: Vec<u8>) -> Vec<u8> {
    if output::to_terminal() { output::for_stdout(&lines).into_owned() } else { lines }
}
