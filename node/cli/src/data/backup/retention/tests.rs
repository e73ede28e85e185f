//! Which files `--keep` deletes, night after night.

use super::*;
use crate::data::backup_file::{Definition, Encoder, Header, Part, Summary};
use crate::data::saved::SavedKey;
use anser_client::access::AccessList;
use anser_client::keyspaces::Keyspace;
use anser_client::linearizable::Mode;
use anser_client::{Key, StoredValue};
use bytes::Bytes;
use tempfile::TempDir;

/// What a job backs up.
#[derive(Clone, Copy)]
struct Origin {
    cluster_id: &'static str,
    part: Part,
    keys: u64,
}

const SHOP: Origin = Origin { cluster_id: "0a", part: Part::ALL, keys: 40 };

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

    fn write(&self, day: u8, Origin { cluster_id, part, keys }: Origin) -> Contents {
        let header = Header {
            started_at_ms: 0,
            cluster_name: "shop".to_owned(),
            cluster_id: cluster_id.to_owned(),
            part,
            keyspaces: vec![Definition::new(&Keyspace::first(), Mode::Available)],
            access: AccessList::default(),
        };
        let (mut encoder, mut file) = Encoder::start(header);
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
        file.extend(encoder.finish(Summary { keys, ..Summary::default() }));
        fs::write(self.path(day), file).unwrap();
        Contents::verify(&File::open(self.path(day)).unwrap()).unwrap()
    }

    /// Runs a job with `--keep 3` that starts and ends on these days. Returns the reasons in its warnings.
    fn run(&self, start: u8, end: u8, origin: Origin) -> Vec<String> {
        let contents = self.write(start, origin);
        let files = Series::of(&self.0.path().join("shop-{time}.anser")).unwrap().files().unwrap();
        let plan = plan(files, &self.path(start), &self.path(end), &contents, NonZeroUsize::new(3).unwrap());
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
        (Origin { part: Part { number: 1, count: 2 }, ..SHOP }, "part 1/1 instead of 1/2"),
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
