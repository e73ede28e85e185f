//! Chains of incremental backups in real files: their contents, their size, and their damage.
//!
//! I-90: a chain yields exactly the keys that its last scan returned.
//!
//! I-91: a chain with a missing, damaged or foreign file is refused.

use super::*;
use crate::backup::format::{BackupHeader, BackupSummary, BadBackup, BaseId};
use crate::bulk::saved::Piece;
use crate::bulk::saved::{BackupPart, SavedKeyspace};
use anser_client::access::AccessList;
use anser_client::keyspaces::Keyspace;
use anser_client::linearizable::Mode;
use anser_client::types::StoredCollection;
use anser_client::{Revision, StoredValue};
use anser_model::types::operation::Collection;
use fastrand::Rng;
use std::fs;
use tempfile::TempDir;

/// The keys that a scan returned, by keyspace.
type Scan = Vec<(SavedKeyspace, Vec<SavedKey>)>;

/// A directory in which each file is the base of the next.
struct Files(TempDir);

impl Files {
    fn new() -> Files {
        Files(tempfile::tempdir().unwrap())
    }

    fn path(&self, number: u64) -> PathBuf {
        self.0.path().join(number.to_string())
    }

    fn open(&self, number: u64) -> Result<Chain<File>, BadBackup> {
        Chain::open(File::open(self.path(number)).unwrap(), &self.path(number), &[])
    }

    /// Returns the size of the file.
    async fn write(&self, number: u64, scan: &Scan) -> usize {
        let base = number.checked_sub(1);
        let id = |base| BaseId::of(&File::open(self.path(base)).unwrap(), &self.path(base), base).unwrap();
        let mut difference = base.map(|base| BaseDiff::start(&self.path(base), self.open(base).unwrap()));
        let (mut encoder, mut file) = BackupEncoder::start(BackupHeader {
            started_at_ms: number,
            cluster_name: "shop".to_owned(),
            cluster_id: "0a".to_owned(),
            part: BackupPart::ALL,
            keyspaces: scan.iter().map(|(definition, _)| definition.clone()).collect(),
            access: AccessList::default(),
            base: base.map(id),
        });
        for (index, (definition, keys)) in scan.iter().enumerate() {
            encoder.keyspace(index);
            difference.iter_mut().for_each(|difference| difference.select(&definition.name));
            for saved in keys.iter().cloned() {
                file.extend(match &mut difference {
                    Some(difference) => difference.encode(&mut encoder, saved, |_| 0).await.unwrap(),
                    None => encoder.key(saved),
                });
            }
        }
        let summary = BackupSummary { keys: encoder.keys(), ..BackupSummary::default() };
        file.extend(encoder.finish(summary));
        fs::write(self.path(number), &file).unwrap();
        file.len()
    }

    fn read(&self, number: u64) -> Result<Scan, BadBackup> {
        let mut chain = self.open(number)?;
        let mut scan: Scan =
            chain.header().keyspaces.iter().map(|known| (known.clone(), Vec::new())).collect();
        while let Some(entry) = chain.next()? {
            scan[entry.keyspace].1.push(entry.saved);
        }
        Ok(scan)
    }
}

fn keyspace(name: &str, mode: Mode) -> SavedKeyspace {
    SavedKeyspace::new(&Keyspace { name: KeyspaceName::new(name).unwrap(), ..Keyspace::first() }, mode)
}

fn plain(number: usize, value: u128) -> SavedKey {
    let key = Key::new(format!("{number:06}")).unwrap();
    let versions = vec![StoredValue::new(value.to_string(), None)];
    SavedKey { key, versions, collections: Vec::new(), revision: None, piece: None }
}

/// A key that is usually the same as in other scans, and otherwise differs in one respect.
fn random_key(random: &mut Rng, number: usize, mode: Mode) -> Vec<SavedKey> {
    let is_register = mode == Mode::Linearizable;
    let mut saved = SavedKey { revision: is_register.then(|| Revision::new(1)), ..plain(number, 0) };
    let collections = vec![StoredCollection::new(Collection::list(["0".into()]), None)];
    let list = SavedKey { versions: Vec::new(), collections, ..saved.clone() };
    let piece = |offset| SavedKey { piece: Some(Piece { offset, is_last: offset == 1 }), ..list.clone() };
    match random.u8(..14) {
        0 | 1 => return Vec::new(),
        2 => saved.versions[0].value = "1".into(),
        3 => saved.versions[0].expires_at_ms = Some(5),
        4 if is_register => saved.revision = Some(Revision::new(2)),
        4 => saved.versions.push(StoredValue::new("sibling", None)),
        5 if is_register => return vec![piece(0), piece(1)],
        6 => saved = list,
        _ => {}
    }
    vec![saved]
}

fn random_scan(random: &mut Rng) -> Scan {
    let mut scan = Scan::new();
    for name in ["a", "b", "c"] {
        let mode = if (name == "b") == (random.u8(..8) > 0) { Mode::Linearizable } else { Mode::Available };
        let mut numbers = Vec::from_iter(0..8);
        // A keyspace that was created again has another order.
        if random.u8(..8) == 0 {
            random.shuffle(&mut numbers);
        }
        let keys = numbers.into_iter().flat_map(|number| random_key(random, number, mode)).collect();
        scan.push((keyspace(name, mode), keys));
    }
    if random.u8(..4) == 0 {
        random.shuffle(&mut scan);
        scan.pop();
    }
    scan
}

#[tokio::test]
async fn chain_yields_exactly_the_keys_of_its_last_scan() {
    for seed in 0..200 {
        let mut random = Rng::with_seed(seed);
        let files = Files::new();
        for number in 0..6 {
            let scan = random_scan(&mut random);
            files.write(number, &scan).await;
            assert_eq!(files.read(number).unwrap(), scan, "seed {seed}, file {number}");
        }
    }
}

#[tokio::test]
async fn one_percent_of_changes_takes_under_three_percent_of_the_space() {
    let mut random = Rng::with_seed(1);
    let keys = (0..10_000).map(|number| plain(number, random.u128(..))).collect();
    let mut scan = vec![(keyspace("a", Mode::Available), keys)];
    let files = Files::new();
    let full = files.write(0, &scan).await;
    for number in random.choose_multiple(0..10_000, 100) {
        scan[0].1[number] = plain(number, random.u128(..));
    }
    let incremental = files.write(1, &scan).await;
    assert!(incremental * 100 < full * 3, "{incremental} of {full} bytes");
}

#[tokio::test]
async fn chain_with_a_missing_damaged_or_replaced_file_is_refused() {
    let files = Files::new();
    let scan = |value| vec![(keyspace("a", Mode::Available), vec![plain(0, value)])];
    // No key is copied, so only the checks at the end read the first file.
    files.write(0, &scan(1)).await;
    files.write(1, &Scan::new()).await;
    files.write(2, &scan(2)).await;
    for path in [files.path(0), files.path(1)] {
        let original = fs::read(&path).unwrap();
        for at in 0..original.len() {
            let mut flipped = original.clone();
            flipped[at] ^= 1;
            for damaged in [&flipped, &original[..at]] {
                fs::write(&path, damaged).unwrap();
                let error = files.read(2).unwrap_err().to_string();
                assert!(error.contains(path.to_str().unwrap()), "byte {at}: {error}");
            }
        }
        fs::remove_file(&path).unwrap();
        assert!(files.read(2).unwrap_err().to_string().contains("is missing"));
        fs::write(&path, original).unwrap();
    }
    assert_eq!(files.read(2).unwrap(), scan(2));
    let mut opened_before = files.open(1).unwrap();
    files.write(0, &scan(3)).await;
    assert!(matches!(files.read(1), Err(BadBackup::DifferentBase(_))));
    assert!(matches!(opened_before.next(), Err(BadBackup::DifferentBase(_))));
}
