//! The steps of the demo, and the measurements that they collect.

use super::concurrent::each;
use super::files::Files;
use anser_client::{Client, ContextArg, GetOptions, Key, KeyspaceName, Level, PutOptions};
use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use serde::Serialize;
use std::sync::Arc;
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
            && self.keys_on_all_replicas == self.files + self.writes_while_down
    }
}

/// The state of a running demo.
pub(super) struct Scenario {
    client: Client,
    keyspace: KeyspaceName,
    files: Arc<Files>,
    pub measurements: Measurements,
}

impl Scenario {
    pub(super) fn new(client: Client, files: Arc<Files>) -> Scenario {
        let measurements = Measurements {
            files: files.len(),
            bytes: files.values().map(Bytes::len).sum(),
            ..Measurements::default()
        };
        Scenario { client, keyspace: KeyspaceName::default(), files, measurements }
    }

    /// Stores every file.
    pub(super) async fn load(&mut self) -> Result<()> {
        let started = Instant::now();
        let failures =
            self.put_all(self.files.iter().map(|(path, content)| (path.clone(), content.clone()))).await;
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

    async fn put_all(&self, items: impl Iterator<Item = (String, Bytes)>) -> Vec<String> {
        let results = each(items, |(key, value)| {
            let (client, keyspace) = (self.client.clone(), self.keyspace.clone());
            async move {
                let put = async {
                    let key = Key::new(key.clone())?;
                    anyhow::Ok(client.put(&keyspace, &key, value, PutOptions::default()).await?)
                };
                put.await.err().map(|error| format!("{key}: {error}"))
            }
        });
        results.await.into_iter().flatten().collect()
    }

    /// Reads and verifies every file, then prints `message`.
    pub(super) async fn read_back(&mut self, message: &str) -> Result<()> {
        let started = Instant::now();
        let wrong: Vec<String> =
            self.compare_all(GetOptions::default()).await.into_iter().filter_map(Result::err).collect();
        let seconds = started.elapsed().as_secs_f64();
        self.measurements.reads += self.files.len();
        self.measurements.reads_wrong += wrong.len();
        ensure!(wrong.is_empty(), "{} files did not read back: {}", wrong.len(), first(&wrong));
        eprintln!("   {message}: {:.0} reads/s.", self.files.len() as f64 / seconds);
        Ok(())
    }

    /// Reads every file. Returns, for each, the number of replicas that answered or an error message.
    async fn compare_all(&self, options: GetOptions) -> Vec<Result<usize, String>> {
        let files = self.files.clone();
        each(files.keys().cloned().collect::<Vec<_>>(), |path| {
            let (client, keyspace, files, options) =
                (self.client.clone(), self.keyspace.clone(), files.clone(), options.clone());
            async move {
                let key = Key::new(path.clone()).map_err(|error| error.to_string())?;
                let found =
                    client.get(&keyspace, &key, options).await.map_err(|error| format!("{path}: {error}"))?;
                if found.value().is_some() && found.value() == files.get(&path) {
                    Ok(usize::from(found.receipt.answered))
                } else {
                    Err(format!("{path}: wrong content, {} versions", found.versions.len()))
                }
            }
        })
        .await
    }

    /// Writes new keys while a node is down.
    pub(super) async fn write_while_down(&mut self) -> Result<()> {
        let started = Instant::now();
        let writes: Files = (0..WRITES_WHILE_DOWN)
            .map(|i| (format!("while-down/{i}"), Bytes::from(format!("written while a node was down, {i}"))))
            .collect();
        let failures = self.put_all(writes.clone().into_iter()).await;
        let seconds = started.elapsed().as_secs_f64();
        self.measurements.writes_while_down = writes.len();
        self.measurements.writes_failed = failures.len();
        ensure!(failures.is_empty(), "{} writes failed: {}", failures.len(), first(&failures));
        let mut all = (*self.files).clone();
        all.extend(writes);
        self.files = Arc::new(all);
        eprintln!(
            "   Writes continue: {WRITES_WHILE_DOWN} new keys, no failures, {:.0} writes/s.",
            WRITES_WHILE_DOWN as f64 / seconds
        );
        Ok(())
    }

    /// Creates siblings with two concurrent writes, and resolves them with a third.
    pub(super) async fn conflict(&mut self) -> Result<()> {
        let key = Key::new("cart")?;
        let (client, keyspace) = (&self.client, &self.keyspace);
        let before = client.put(keyspace, &key, "bread", PutOptions::default()).await?;
        let seen = |token: &str| PutOptions {
            context: ContextArg::Token(token.to_owned()),
            ..PutOptions::default()
        };
        client.put(keyspace, &key, "bread, milk", seen(&before.context)).await?;
        client.put(keyspace, &key, "bread, eggs", seen(&before.context)).await?;
        let both = client.get(keyspace, &key, GetOptions::default()).await?;
        self.measurements.siblings = both.versions.len();
        let shown: Vec<String> = both
            .versions
            .iter()
            .map(|version| format!("{:?}", String::from_utf8_lossy(&version.value)))
            .collect();
        eprintln!(
            "4. Two clients update the same cart concurrently. Both versions are kept as siblings: {}.",
            shown.join(" and ")
        );
        client.put(keyspace, &key, "bread, milk, eggs", seen(&both.context)).await?;
        let resolved = client.get(keyspace, &key, GetOptions::default()).await?;
        self.measurements.siblings_settled = resolved.versions.len();
        let value = resolved.value().context("the cart's siblings were not resolved")?;
        eprintln!(
            "   A third client reads both and writes the merged cart: {:?}.",
            String::from_utf8_lossy(value)
        );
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
        let everywhere = GetOptions { level: Some(Level::All), ..GetOptions::default() };
        let results = self.compare_all(everywhere).await;
        self.measurements.reads += results.len();
        let wrong: Vec<String> = results.iter().filter_map(|result| result.clone().err()).collect();
        self.measurements.reads_wrong += wrong.len();
        ensure!(
            wrong.is_empty(),
            "{} keys did not read back from all replicas: {}",
            wrong.len(),
            first(&wrong)
        );
        self.measurements.keys_on_all_replicas = results.len();
        eprintln!("   All {} keys read back at consistency level `all`.", results.len());
        Ok(())
    }
}

fn first(failures: &[String]) -> &str {
    failures.first().map_or("", String::as_str)
}
