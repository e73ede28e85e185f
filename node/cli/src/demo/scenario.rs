//! The steps of the demo, and the measurements that they collect.

use super::files::DemoFiles;
use super::linearizable::TICKETS;
use anser_client::{Client, KeyspaceHandle, Level};
use anyhow::{Context, Result, bail, ensure};
use bytes::Bytes;
use serde::Serialize;
use std::time::Instant;

/// Number of keys written while a node is down.
const WRITES_WHILE_DOWN: usize = 500;

/// The demo's measurements, as printed with `--json`.
#[derive(Clone, Debug, Default, Serialize)]
pub(super) struct Measurements {
    /// Files stored.
    pub files: usize,
    /// Total size of the files.
    pub bytes: usize,
    /// Reads that were verified.
    pub reads: usize,
    /// Reads that failed or returned a wrong value.
    pub reads_wrong: usize,
    /// Writes made while a node was down.
    pub writes_while_down: usize,
    /// Writes that failed while the node was down.
    pub writes_failed: usize,
    /// Siblings created by two concurrent writes.
    pub siblings: usize,
    /// Versions left after a write with the siblings' context.
    pub siblings_settled: usize,
    /// Successful conditional writes among those that raced for one key.
    pub seat_bookings: usize,
    /// Distinct numbers returned by concurrent increments of one counter.
    pub distinct_tickets: usize,
    /// Duration of the repair after the killed node was restarted.
    pub seconds_to_equal: f64,
    /// Keys that were finally read at consistency level `all`, which includes the restarted node.
    pub keys_on_all_replicas: usize,
    /// Duration of the whole demo.
    pub seconds: f64,
}

impl Measurements {
    /// Whether every step had the expected result.
    pub(super) fn nothing_lost(&self) -> bool {
        self.reads_wrong == 0
            && self.writes_failed == 0
            && self.siblings == 2
            && self.siblings_settled == 1
            && self.seat_bookings == 1
            && self.distinct_tickets == TICKETS
            && self.keys_on_all_replicas == self.files + self.writes_while_down
    }
}

/// The state of a running demo.
pub(super) struct Scenario {
    client: Client,
    keyspace: KeyspaceHandle,
    files: DemoFiles,
    pub measurements: Measurements,
}

impl Scenario {
    pub(super) fn new(client: Client, files: DemoFiles) -> Scenario {
        let measurements = Measurements {
            files: files.len(),
            bytes: files.values().map(Bytes::len).sum(),
            ..Measurements::default()
        };
        Scenario { keyspace: client.keyspace("default"), client, files, measurements }
    }

    /// Stores every file.
    pub(super) async fn load(&mut self) -> Result<()> {
        let started = Instant::now();
        let failures = self.put_all(&self.files).await;
        ensure!(failures.is_empty(), "{} files could not be stored: {}", failures.len(), first(&failures));
        let seconds = started.elapsed().as_secs_f64();
        eprintln!(
            "2. Stored {} files ({:.1} MB) on 3 replicas each, acknowledged once durable on 2: {seconds:.1} \
             s, {:.0} files/s.",
            self.measurements.files,
            self.measurements.bytes as f64 / 1e6,
            self.measurements.files as f64 / seconds
        );
        Ok(())
    }

    /// Stores the files. Returns a message for each failure.
    async fn put_all(&self, files: &DemoFiles) -> Vec<String> {
        let results = files.keys().zip(self.keyspace.put_many(files).await);
        results.filter_map(|(path, stored)| Some(format!("{path}: {}", stored.err()?))).collect()
    }

    /// Reads and verifies every file, then prints `message`.
    pub(super) async fn read_back(&mut self, message: &str) -> Result<()> {
        let started = Instant::now();
        let wrong = self.compare_all(None).await;
        let seconds = started.elapsed().as_secs_f64();
        self.measurements.reads += self.files.len();
        self.measurements.reads_wrong += wrong.len();
        ensure!(wrong.is_empty(), "{} files did not read back: {}", wrong.len(), first(&wrong));
        eprintln!("   {message}: {:.0} reads/s.", self.files.len() as f64 / seconds);
        Ok(())
    }

    /// Reads every file. Returns a message for each that is unreadable or differs.
    async fn compare_all(&self, level: Option<Level>) -> Vec<String> {
        let results = self.files.iter().zip(self.keyspace.get_many(self.files.keys()).level(level).await);
        let mismatches = results.filter_map(|((path, content), found)| match found {
            Ok(Some(value)) if value == content => None,
            Ok(Some(_)) => Some(format!("{path}: wrong content")),
            Ok(None) => Some(format!("{path}: missing")),
            Err(error) => Some(format!("{path}: {error}")),
        });
        mismatches.collect()
    }

    /// Writes new keys while a node is down.
    pub(super) async fn write_while_down(&mut self) -> Result<()> {
        let started = Instant::now();
        let writes: DemoFiles = (0..WRITES_WHILE_DOWN)
            .map(|i| (format!("while-down/{i}"), Bytes::from(format!("written while a node was down, {i}"))))
            .collect();
        let failures = self.put_all(&writes).await;
        let seconds = started.elapsed().as_secs_f64();
        self.measurements.writes_while_down = writes.len();
        self.measurements.writes_failed = failures.len();
        ensure!(failures.is_empty(), "{} writes failed: {}", failures.len(), first(&failures));
        self.files.extend(writes);
        eprintln!(
            "   Writes continue: {WRITES_WHILE_DOWN} new keys, no failures, {:.0} writes/s.",
            WRITES_WHILE_DOWN as f64 / seconds
        );
        Ok(())
    }

    /// Creates siblings with two concurrent writes, and resolves them with a third.
    pub(super) async fn conflict(&mut self) -> Result<()> {
        let carts = self.keyspace.clone().text();
        let before = carts.put("cart", "bread").await?;
        carts.put("cart", "bread, milk").context(&before.context).await?;
        carts.put("cart", "bread, eggs").context(&before.context).await?;
        let both = carts.entry("cart").await?;
        self.measurements.siblings = both.versions.len();
        let shown: Vec<String> = both.versions.iter().map(|version| format!("{:?}", version.value)).collect();
        eprintln!(
            "4. Two clients update the same cart concurrently. Both versions are kept as siblings: {}.",
            shown.join(" and ")
        );
        carts.put("cart", "bread, milk, eggs").context(both.context).await?;
        let resolved = carts.entry("cart").await?.versions;
        self.measurements.siblings_settled = resolved.len();
        let [merged] = resolved.as_slice() else { bail!("the cart's siblings were not resolved") };
        eprintln!("   A third client reads both and writes the merged cart: {:?}.", merged.value);
        Ok(())
    }

    /// Runs a repair, then reads every key from all replicas.
    pub(super) async fn repair(&mut self) -> Result<()> {
        let started = Instant::now();
        let repair = self.client.repair(None, |_| {}).await.context("repair failed")?;
        ensure!(repair.away.is_empty() && repair.full.is_empty(), "the repair skipped a node");
        self.measurements.seconds_to_equal = started.elapsed().as_secs_f64();
        eprintln!(
            "   Anti-entropy repair delivers the writes that it missed: all replicas are in sync after \
             {:.1} s.",
            self.measurements.seconds_to_equal
        );
        let wrong = self.compare_all(Some(Level::All)).await;
        self.measurements.reads += self.files.len();
        self.measurements.reads_wrong += wrong.len();
        ensure!(
            wrong.is_empty(),
            "{} keys did not read back from all replicas: {}",
            wrong.len(),
            first(&wrong)
        );
        self.measurements.keys_on_all_replicas = self.files.len();
        eprintln!("   All {} keys read back at consistency level `all`.", self.files.len());
        Ok(())
    }
}

fn first(failures: &[String]) -> &str {
    failures.first().map_or("", String::as_str)
}
