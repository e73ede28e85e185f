//! Runs Apache Kvrocks with a primary and two replicas, each of which syncs its write-ahead log.
//!
//! Kvrocks (<https://kvrocks.apache.org>) serves the Redis protocol from RocksDB, so its data need not fit in
//! memory. The benchmark is written for conda-forge's 2.14.0:
//!
//! ```sh
//! micromamba create -y -p ~/kvrocks -c conda-forge kvrocks
//! BENCH_KVROCKS=~/kvrocks/bin/kvrocks BENCH_STORES=anser,kvrocks cargo measure peers -- disk/
//! ```
//!
//! - Guarantees. A put is acknowledged once the primary has synced it and `WAIT 1 0` confirms one replica. A
//!   get reads only the primary, and can return a write that no replica has yet. Nothing replaces a failed
//!   primary, and connections are unencrypted.
//! - Memory. Kvrocks has no overall limit. Its block cache gets half of Anser's, and each of its up to four
//!   memtables an eighth, at most 256 MiB. Blob files are enabled, for values from 4 KiB.
//! - Rows. Use it for the `disk/` rows. In the load of 100-byte values it can stop answering, which ends the
//!   run.
//! - Clients. They are those of [Redis](crate::redis), except that `WAIT` follows the replies to the `SET`s:
//!   in a pipeline, its reply can overtake theirs. Kvrocks runs both with one pipelined connection and with a
//!   connection for each request in flight.

use crate::network::Network;
use crate::program;
use crate::redis::{Redis, Wait};
use anser_testkit::{Running, free_port};
use std::path::{Path, PathBuf};

/// Kvrocks has no memory limit. Its block cache, which includes indexes and filters, gets this share (one in
/// n) of Anser's.
const CACHE_SHARE: u64 = 2;
/// The share of each of its up to four memtables.
const MEMTABLE_SHARE: u64 = 8;
/// The size of Anser's largest memtable.
const MEMTABLE_MIB_MAX: u64 = 256;
/// The flushed logs that are kept for replicas that lag. By default they take up to 16 GiB.
const ARCHIVED_LOG_MIB: u64 = 512;

/// The path of the Kvrocks binary, if it is installed.
pub fn program() -> Option<PathBuf> {
    program::find("BENCH_KVROCKS", "kvrocks")
}

/// Starts the servers, each with about `memory_bytes`, and waits until both replicas are connected.
pub async fn start(program: &Path, memory_bytes: u64) -> Redis {
    let directory = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let primary = free_port(3);
    let start = |port| server(program, directory.path(), port, primary, memory_bytes >> 20);
    let servers = (primary..primary + 3).map(start).collect();
    Redis::once_replicating(servers, primary, directory, Wait::AfterReplies, &Network::Loopback).await
}

fn server(program: &Path, directory: &Path, port: u16, primary: u16, memory_mib: u64) -> Running {
    let directory = directory.join(port.to_string());
    std::fs::create_dir(&directory).unwrap();
    let mut settings = vec![
        "bind 127.0.0.1".to_owned(),
        format!("port {port}"),
        "dir .".to_owned(),
        "rocksdb.write_options.sync yes".to_owned(),
        // A replica syncs before each acknowledgement, instead of after each write.
        "replication-group-sync yes".to_owned(),
        // A replica waits during a write stall, instead of failing the write.
        "replication-no-slowdown no".to_owned(),
        // Separates values from 4 KiB, as Anser does.
        "rocksdb.enable_blob_files yes".to_owned(),
        format!("rocksdb.block_cache_size {}", memory_mib / CACHE_SHARE),
        format!("rocksdb.write_buffer_size {}", (memory_mib / MEMTABLE_SHARE).min(MEMTABLE_MIB_MAX)),
        format!("rocksdb.wal_size_limit_mb {ARCHIVED_LOG_MIB}"),
    ];
    if port != primary {
        settings.push(format!("slaveof 127.0.0.1 {primary}"));
    }
    std::fs::write(directory.join("kvrocks.conf"), settings.join("\n")).unwrap();
    program::start(program, &["--config", "kvrocks.conf"], &directory)
}
