//! Which files `--keep` deletes, night after night.
//!
//! I-92: retention leaves every remaining backup in the directory restorable.

use super::*;
use crate::backup::format::{BackupEncoder, BackupHeader, BackupSummary, BaseId};
use crate::bulk::saved::SavedKey;
use crate::bulk::saved::{BackupPart, SavedKeyspace};
use anser_client::access::AccessList;
use anser_client::keyspaces::Keyspace;
use anser_client::linearizable::Mode;
use anser_client::{Key, KeyspaceName, StoredValue};
use bytes::Bytes;
use tempfile::TempDir;

/// What a job backs up.
#[derive(Clone, Copy)]
struct Origin {
    cluster_id: &'static str,
    part: BackupPart,
    keys: u64,
    /// The day of its base.
    base: Option<u8>,
    /// The key of a collection with lost pages.
    lost: Option<&'static str>,
}

const SHOP: Origin = Origin { cluster_id: "0a", part: BackupPart::ALL, keys: 40, base: None, lost: None };

/// A directory of backups, which are named by their day.
struct Store(TempDir);

impl Store {
    /// A directory with backups of [`SHOP`] from these days.
    fn with(days: &[u8]) -> Store {
        let store = Store(tempfile::tempdir().unwrap());
        for day in days {
            store.write(*day, SHOP);
        }
        store
    }

    fn path(&self, day: u8) -> PathBuf {
        self.0.path().join(format!("shop-202601{day:02}T000000Z.anser"))
    }

    fn write(&self, day: u8, Origin { cluster_id, part, keys, base, lost }: Origin) -> BackupContents {
        let id = |day: u8| BaseId::of(&File::open(self.path(day)).unwrap(), &self.path(day), day.into());
        let header = BackupHeader {
            started_at_ms: day.into(),
            cluster_name: "shop".to_owned(),
            cluster_id: cluster_id.to_owned(),
            part,
            keyspaces: vec![SavedKeyspace::new(&Keyspace::first(), Mode::Available)],
            access: AccessList::default(),
            base: base.map(|day| id(day).unwrap()),
        };
        let (mut encoder, mut file) = BackupEncoder::start(header);
        encoder.keyspace(0);
        for number in 0..keys {
            let key = Key::new(number.to_string()).unwrap();
            let versions = vec![StoredValue::new(Bytes::new(), None)];
            file.extend(encoder.key(SavedKey {
                key,
                versions,
                collections: Vec::new(),
                revision: None,
                piece: None,
            }));
        }
        let mut summary = BackupSummary { keys, ..BackupSummary::default() };
        if let Some(key) = lost {
            summary.lost.add(&KeyspaceName::default(), Key::new(key).unwrap());
        }
        file.extend(encoder.finish(summary));
        fs::write(self.path(day), file).unwrap();
        self.verify(day)
    }

    fn verify(&self, day: u8) -> BackupContents {
        BackupContents::verify(File::open(self.path(day)).unwrap(), &self.path(day), &[]).unwrap()
    }

    /// Runs a job with `--keep 3` that starts and ends on these days. Returns the reasons in its warnings.
    fn run(&self, start: u8, end: u8, origin: Origin) -> Vec<String> {
        let contents = self.write(start, origin);
        let pattern = self.0.path().join("shop-{time}.anser");
        let series = Series::of(&pattern).unwrap();
        let keep = NonZeroUsize::new(3).unwrap();
        let plan = plan(&series, &self.path(start), &self.path(end), &contents, keep).unwrap();
        plan.obsolete.iter().for_each(|path| fs::remove_file(path).unwrap());
        plan.spared.into_iter().map(|(_, reason)| reason).collect()
    }

    fn days(&self) -> Vec<u8> {
        (1..=31).filter(|day| self.path(*day).exists()).collect()
    }
}

#[test]
fn newest_backups_are_kept_while_the_cluster_grows_or_shrinks_moderately() {
    let store = Store::with(&[1, 2, 3]);
    for (day, keys) in [(4, 10), (5, 400), (6, 100)] {
        assert!(store.run(day, day, Origin { keys, ..SHOP }).is_empty());
        assert_eq!(store.days(), [day - 2, day - 1, day]);
    }
}

#[test]
fn good_backups_survive_those_of_another_cluster_or_part_or_an_emptied_cluster() {
    for (origin, expected) in [
        (Origin { cluster_id: "0b", ..SHOP }, "another cluster"),
        (Origin { part: BackupPart { number: 1, count: 2 }, ..SHOP }, "part 1/1 instead of 1/2"),
        (Origin { keys: 0, ..SHOP }, "40 keys"),
        (Origin { keys: 9, ..SHOP }, "40 keys"),
    ] {
        let store = Store::with(&[1, 2, 3]);
        for day in 4..=9 {
            let reasons = store.run(day, day, origin);
            assert!(reasons.len() == 3 && reasons.iter().all(|one| one.contains(expected)), "{reasons:?}");
        }
        assert_eq!(store.days(), [1, 2, 3, 7, 8, 9], "{expected}");
    }
}

#[test]
fn files_from_the_future_neither_displace_backups_nor_are_deleted() {
    let store = Store::with(&[1, 28, 29, 30]);
    for day in 2..=5 {
        let reasons = store.run(day, day, SHOP);
        assert!(reasons.len() == 3 && reasons.iter().all(|one| one.contains("future")), "{reasons:?}");
    }
    assert_eq!(store.days(), [3, 4, 5, 28, 29, 30]);
}

#[test]
fn slow_job_leaves_the_backups_of_later_jobs_alone() {
    let store = Store::with(&[2, 3, 4]);
    assert!(store.run(1, 4, SHOP).is_empty());
    assert_eq!(store.days(), [1, 2, 3, 4]);
}

#[test]
fn damaged_files_go_first_and_those_of_a_later_release_stay() {
    let store = Store::with(&[1, 2, 3]);
    let mut file = fs::read(store.path(1)).unwrap();
    fs::write(store.path(4), &file[..file.len() - 1]).unwrap();
    fs::write(store.path(5), "").unwrap();
    file[8] = 2;
    fs::write(store.path(1), file).unwrap();
    let reasons = store.run(6, 6, SHOP);
    assert!(reasons.len() == 1 && reasons[0].contains("format version 2"), "{reasons:?}");
    assert_eq!(store.days(), [1, 2, 3, 6]);
}

#[test]
fn chain_is_deleted_once_no_kept_backup_needs_it() {
    let store = Store::with(&[]);
    for (day, oldest) in (1..).zip([1, 1, 1, 1, 1, 1, 5, 5, 5, 5, 9]) {
        store.run(day, day, Origin { base: (day % 4 != 1).then_some(day - 1), ..SHOP });
        assert_eq!(store.days(), Vec::from_iter(oldest..=day));
    }
}

#[test]
fn every_remaining_backup_can_be_restored() {
    for seed in 0..20 {
        let mut random = fastrand::Rng::with_seed(seed);
        let store = Store::with(&[]);
        for day in 1..=15 {
            let earlier = random.choice(store.days());
            let base = if earlier.is_some() && random.u8(..4) > 0 { earlier } else { None };
            let keys = if random.u8(..8) == 0 { 40 } else { 2 };
            store.run(day, day, Origin { base, keys, ..SHOP });
            for day in store.days() {
                store.verify(day);
            }
        }
    }
}

#[test]
fn bases_of_other_series_and_of_running_jobs_stay() {
    for name in ["before-upgrade.anser", "shop-20260120T000000Z.anser.x1Y2z3.partial"] {
        let store = Store::with(&[1, 2, 3, 4]);
        store.write(20, Origin { base: Some(1), ..SHOP });
        fs::rename(store.path(20), store.0.path().join(name)).unwrap();
        store.run(5, 5, SHOP);
        assert_eq!(store.days(), [1, 3, 4, 5], "{name}");
    }
}

#[test]
fn backup_without_its_base_displaces_no_intact_one() {
    let store = Store::with(&[1, 2, 3]);
    store.write(4, Origin { base: Some(3), ..SHOP });
    fs::remove_file(store.path(3)).unwrap();
    store.run(5, 5, SHOP);
    assert_eq!(store.days(), [1, 2, 4, 5], "its base may only have moved");
    store.run(6, 6, SHOP);
    store.run(7, 7, SHOP);
    assert_eq!(store.days(), [5, 6, 7]);
}

#[test]
fn renamed_base_stays() {
    let store = Store::with(&[2, 3, 4]);
    store.write(20, Origin { keys: 41, ..SHOP });
    store.write(21, Origin { base: Some(20), ..SHOP });
    fs::rename(store.path(20), store.path(1)).unwrap();
    store.run(5, 5, SHOP);
    assert_eq!(store.days(), [1, 3, 4, 5, 21]);
}

#[test]
fn files_before_one_of_a_later_release_may_be_its_bases() {
    let store = Store::with(&[1, 3, 4, 5]);
    fs::write(store.path(2), b"\x89ANSERBK\x02").unwrap();
    store.run(6, 6, SHOP);
    assert_eq!(store.days(), [1, 2, 4, 5, 6]);
}

#[test]
fn backups_from_before_a_collection_lost_pages_are_spared() {
    let store = Store::with(&[1]);
    store.write(2, Origin { lost: Some("other"), ..SHOP });
    for day in 3..=7 {
        assert_eq!(store.run(day, day, Origin { lost: Some("jobs"), ..SHOP }).len(), 2);
    }
    assert_eq!(store.days(), [1, 2, 5, 6, 7]);
}
