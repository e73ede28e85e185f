//! `anser store stat`: lists the contents of a data directory.

use super::DirectoryArgs;
use super::survey::StoreSurvey;
use crate::failure::Failure;
use crate::output;
use anser_node::config::ByteSize;
use anser_node::disk::FORMAT;
use anser_storage::StoreKey;
use anser_storage::store::check::{SegmentStats, TableStats};
use bytes::Bytes;
use serde::Serialize;
use std::collections::BTreeMap;

/// Number of largest partitions that are listed.
const PARTITIONS_SHOWN: usize = 10;
/// Keys are truncated to this many bytes.
const KEY_BYTES_SHOWN: usize = 40;

/// Arguments of `anser store stat`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  anser store stat anser-dev/n1/data
  anser store stat anser-dev/n1/data --json | jq '.tables | map(.bytes) | add'

The node must be stopped. Like `anser store check`, this reads the whole directory and never modifies
it. If the directory is corrupt, the intact parts are listed and the exit status is 2.

Keys are shown as PARTITION/KEYSPACE_ID/KEY. A key counts once per SSTable that contains it, and once
per unflushed commit log record.")]
pub struct StatArgs {
    #[command(flatten)]
    directory: DirectoryArgs,
}

/// Output of `store stat --json`.
#[derive(Debug, Serialize)]
struct StatJson {
    node: Option<String>,
    #[serde(rename = "folder")]
    directory: Option<String>,
    shards: Option<u32>,
    format: u32,
    bytes_on_disk: u64,
    manifest_changes: u64,
    void_trees: u64,
    /// Merkle trees (one per partition and keyspace) that were dropped, but whose data is still on disk.
    dropped_hash_trees: usize,
    tables: Vec<TableJson>,
    value_tables: Vec<ValueTableJson>,
    segments: Vec<SegmentJson>,
    slots: Vec<SlotJson>,
    partitions: usize,
    largest_partitions: Vec<PartitionJson>,
    largest_group: Option<GroupJson>,
    damaged: usize,
}

/// The key group with the most keys in SSTables, which fills the largest Merkle leaf.
#[derive(Debug, Serialize)]
struct GroupJson {
    first: String,
    keys: u64,
}

#[derive(Debug, Serialize)]
struct TableJson {
    table: u64,
    shard: u32,
    keys: u64,
    blocks: u64,
    bytes: u64,
    first: String,
    last: String,
}

#[derive(Debug, Serialize)]
struct ValueTableJson {
    table: u64,
    shard: u32,
    bytes: u64,
    /// The part that SSTables reference. The rest is garbage.
    referenced_bytes: u64,
}

#[derive(Debug, Serialize)]
struct SegmentJson {
    segment: u64,
    pieces: u64,
    records: u64,
    unflushed: u64,
    bytes: u64,
    torn: bool,
}

#[derive(Debug, Serialize)]
struct SlotJson {
    slot: u8,
    bytes: u64,
}

#[derive(Debug, PartialEq, Eq, Serialize)]
struct PartitionJson {
    partition: u16,
    keys: u64,
}

impl StatArgs {
    pub(super) async fn run(self) -> Result<(), Failure> {
        let at = |failure: Failure| failure.at(format_args!("store stat {}", self.directory.dir.display()));
        let survey = StoreSurvey::of(&self.directory, "reading").await.map_err(at)?;
        let stat = StatJson::of(&survey);
        if self.directory.json {
            output::json(&stat)?;
        } else {
            output::line(&text(&stat))?;
        }
        survey.require_intact().map_err(at)
    }
}

impl StatJson {
    fn of(survey: &StoreSurvey) -> StatJson {
        let by_partition = by_partition(&survey.tables, &survey.segments);
        let mut tables: Vec<TableJson> = survey.tables.iter().map(TableJson::of).collect();
        tables.sort_by_key(|table| (table.shard, table.table));
        StatJson {
            node: survey.whose.map(|whose| whose.node.to_string()),
            directory: survey.whose.map(|whose| whose.directory.to_string()),
            shards: survey.whose.map(|whose| whose.shards),
            format: survey.whose.map_or(FORMAT, |whose| whose.format),
            bytes_on_disk: survey.on_disk,
            manifest_changes: survey.manifest.changes,
            void_trees: survey.void_trees,
            dropped_hash_trees: survey
                .manifest
                .drops
                .marks()
                .iter()
                .flat_map(|mark| mark.trees.iter())
                .count(),
            tables,
            value_tables: value_tables(&survey.tables),
            segments: survey.segments.iter().map(SegmentJson::of).collect(),
            slots: survey.slots.iter().map(|(slot, bytes)| SlotJson { slot: *slot, bytes: *bytes }).collect(),
            partitions: by_partition.len(),
            largest_partitions: largest(by_partition),
            largest_group: survey
                .largest_group
                .as_ref()
                .map(|(keys, first)| GroupJson { first: format_key(first), keys: *keys }),
            damaged: survey.damaged,
        }
    }
}

impl TableJson {
    fn of(seen: &TableStats) -> TableJson {
        TableJson {
            table: seen.entry.id,
            shard: seen.entry.shard,
            keys: seen.keys,
            blocks: seen.blocks,
            bytes: seen.entry.bytes,
            first: format_key(&seen.first),
            last: format_key(&seen.last),
        }
    }
}

impl SegmentJson {
    fn of(seen: &SegmentStats) -> SegmentJson {
        let SegmentStats { segment, pieces, records, unflushed, bytes, torn, by_partition: _ } = *seen;
        SegmentJson { segment, pieces, records, unflushed, bytes, torn }
    }
}

/// The value tables that some SSTables reference, by shard and ID.
fn value_tables(sstables: &[TableStats]) -> Vec<ValueTableJson> {
    let mut all = BTreeMap::new();
    for sstable in sstables {
        let shard = sstable.entry.shard;
        for reference in &sstable.values {
            let table = reference.table.0;
            let unreferenced =
                ValueTableJson { table, shard, bytes: reference.table_bytes, referenced_bytes: 0 };
            all.entry((shard, table)).or_insert(unreferenced).referenced_bytes += reference.bytes;
        }
    }
    all.into_values().collect()
}

/// Formats a store key as `partition/keyspace ID/key`.
fn format_key(key: &Bytes) -> String {
    let Some((partition, keyspace, key)) = StoreKey::parse(key.clone()).and_then(|key| key.parts()) else {
        return String::new();
    };
    let bytes = key.as_bytes();
    let (first, rest) = bytes.split_at(bytes.len().min(KEY_BYTES_SHOWN));
    let more = if rest.is_empty() { "" } else { "..." };
    format!("{}/{}/{}{more}", partition.0, keyspace.0, first.escape_ascii())
}

/// Key counts per partition, summed over the SSTables and the commit log.
fn by_partition(tables: &[TableStats], segments: &[SegmentStats]) -> BTreeMap<u16, u64> {
    let in_tables = tables.iter().flat_map(|table| &table.by_partition);
    let in_log = segments.iter().flat_map(|segment| &segment.by_partition);
    let mut all = BTreeMap::new();
    for (partition, keys) in in_tables.chain(in_log) {
        *all.entry(partition.0).or_default() += keys;
    }
    all
}

/// The partitions with the most keys, largest first.
fn largest(by_partition: BTreeMap<u16, u64>) -> Vec<PartitionJson> {
    let all = by_partition.into_iter().map(|(partition, keys)| PartitionJson { partition, keys });
    let mut all: Vec<PartitionJson> = all.collect();
    all.sort_by_key(|of| (std::cmp::Reverse(of.keys), of.partition));
    all.truncate(PARTITIONS_SHOWN);
    all
}

fn text(stat: &StatJson) -> String {
    let unknown = || "unknown".to_owned();
    let mut parts = vec![format!(
        "data directory {} of node {}: {} shards, format {}, {} on disk, {} manifest changes, {} obsolete \
         trees, {} dropped Merkle trees not yet reclaimed",
        stat.directory.clone().unwrap_or_else(unknown),
        stat.node.clone().unwrap_or_else(unknown),
        stat.shards.map_or_else(unknown, |shards| shards.to_string()),
        stat.format,
        ByteSize(stat.bytes_on_disk),
        stat.manifest_changes,
        stat.void_trees,
        stat.dropped_hash_trees
    )];
    let tables = stat.tables.iter().map(|table| {
        let numbers = [u64::from(table.shard), table.table, table.keys, table.blocks];
        let bytes = ByteSize(table.bytes).to_string();
        numbers.map(|number| number.to_string()).into_iter().chain([
            bytes,
            table.first.clone(),
            table.last.clone(),
        ])
    });
    parts.push(output::table(
        &["SHARD", "SSTABLE", "KEYS", "BLOCKS", "SIZE", "FIRST KEY", "LAST KEY"],
        tables,
    ));
    if !stat.value_tables.is_empty() {
        let rows = stat.value_tables.iter().map(|table| {
            let sizes = [table.bytes, table.referenced_bytes].map(|bytes| ByteSize(bytes).to_string());
            [table.shard.to_string(), table.table.to_string()].into_iter().chain(sizes)
        });
        parts.push(output::table(&["SHARD", "VALUE TABLE", "SIZE", "REFERENCED"], rows));
    }
    let segments = stat.segments.iter().map(|segment| {
        let numbers = [segment.segment, segment.pieces, segment.records, segment.unflushed];
        numbers.map(|number| number.to_string()).into_iter().chain([ByteSize(segment.bytes).to_string()])
    });
    parts.push(output::table(&["LOG SEGMENT", "PIECES", "RECORDS", "UNFLUSHED", "SIZE"], segments));
    let partitions = stat.largest_partitions.iter();
    let partitions = partitions.map(|of| [of.partition.to_string(), of.keys.to_string()]);
    parts.push(output::table(&["PARTITION", "KEYS"], partitions));
    if let Some(GroupJson { first, keys }) = &stat.largest_group {
        parts.push(format!("largest group in one Merkle leaf: {keys} keys in SSTables, from {first}"));
    }
    let slots = stat.slots.iter().map(|slot| [slot.slot.to_string(), ByteSize(slot.bytes).to_string()]);
    parts.push(output::table(&["SLOT", "SIZE"], slots));
    parts.join("\n\n")
}

#[cfg(test)]
mod tests {
    use super::*;
    use anser_model::ring::KeyPosition;
    use anser_model::{Key, KeyspaceId, PartitionId};

    #[test]
    fn keys_are_split_into_parts_and_truncated() {
        let key = |bytes: Vec<u8>| {
            StoreKey::new(PartitionId(5), KeyspaceId(1), KeyPosition(9), &Key::new(bytes).unwrap())
                .as_bytes()
                .clone()
        };
        assert_eq!(format_key(&key(b"a\xff".to_vec())), "5/1/a\\xff");
        assert_eq!(format_key(&key(vec![b'k'; 41])), format!("5/1/{}...", "k".repeat(40)));
        assert_eq!(format_key(&Bytes::new()), "");
    }

    #[test]
    fn the_largest_partitions_come_first() {
        let found = largest((0..20).map(|partition| (partition, u64::from(partition % 7))).collect());
        let found: Vec<(u16, u64)> = found.iter().map(|of| (of.partition, of.keys)).collect();
        assert_eq!(found[..4], [(6, 6), (13, 6), (5, 5), (12, 5)]);
        assert_eq!(found.len(), PARTITIONS_SHOWN);
    }
}
