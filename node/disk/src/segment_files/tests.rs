//! Tests of segment files: torn writes, corruption and file reuse.

use super::*;
use std::ops::ControlFlow;

struct Directory {
    root: tempfile::TempDir,
}

impl Directory {
    fn new() -> Directory {
        Directory { root: tempfile::tempdir().unwrap() }
    }

    fn open(&self) -> Result<SegmentFiles, StoreError> {
        SegmentFiles::open(self.root.path().join("segments"))
    }

    fn path(&self, name: &str) -> PathBuf {
        self.root.path().join("segments").join(name)
    }

    /// Corrupts a segment's file.
    fn damage(&self, segment: u64, damage: impl FnOnce(&mut Vec<u8>)) {
        let path = self.path(&segment.to_string());
        let mut content = fs::read(&path).unwrap();
        damage(&mut content);
        fs::write(path, content).unwrap();
    }
}

fn append(files: &SegmentFiles, segment: u64, number: u64, content: &[u8]) {
    files.append(segment, &number.to_be_bytes(), content).unwrap();
}

/// The contents of a segment's records, in order.
fn read(files: &SegmentFiles, segment: u64) -> Result<Vec<Vec<u8>>, StoreError> {
    let mut found = Vec::new();
    let visited = files.walk(segment, &mut |key, content| {
        assert_eq!(key, (found.len() as u64).to_be_bytes());
        found.push(content.to_vec());
        ControlFlow::Continue(())
    });
    visited.map(|()| found)
}

fn records(files: &SegmentFiles, segment: u64) -> Vec<Vec<u8>> {
    read(files, segment).unwrap()
}

fn content(number: u64) -> Vec<u8> {
    vec![u8::try_from(number).unwrap() + 1; 700 + 100 * usize::try_from(number).unwrap()]
}

/// Creates a segment with `count` records, each synced.
fn written(directory: &Directory, segment: u64, count: u64) -> SegmentFiles {
    let files = directory.open().unwrap();
    files.begin(segment).unwrap();
    for number in 0..count {
        append(&files, segment, number, &content(number));
        files.sync().unwrap();
    }
    files
}

#[test]
fn torn_unsynced_records_are_dropped_and_earlier_ones_kept() {
    let directory = Directory::new();
    let files = written(&directory, 3, 5);
    append(&files, 3, 5, &content(5));
    append(&files, 3, 6, &content(6));
    let all: Vec<Vec<u8>> = (0..7).map(content).collect();
    assert_eq!(records(&files, 3), all);
    assert_eq!(records(&directory.open().unwrap(), 3), all);
    // Neither of the last two was durable.
    let first = all[5].clone();
    directory.damage(3, |file| {
        let place = file.windows(first.len()).position(|at| at == first).unwrap();
        file[place + 300] ^= 1;
    });
    let files = directory.open().unwrap();
    assert_eq!(records(&files, 3), all[..5]);
    files.seal_all().unwrap();
    let files = directory.open().unwrap();
    assert_eq!(records(&files, 3), all[..5]);
    assert!(files.append(3, &5_u64.to_be_bytes(), b"more").is_err(), "the segment is sealed");
}

#[test]
fn corrupt_durable_record_is_detected() {
    let directory = Directory::new();
    let files = written(&directory, 3, 5);
    files.seal(3).unwrap();
    drop(files);
    let path = directory.path("3");
    let sound = fs::read(&path).unwrap();
    let end = sound.iter().rposition(|byte| *byte != 0).unwrap();
    for at in (0..end).step_by(97) {
        directory.damage(3, |file| file[at] ^= 8);
        match read(&directory.open().unwrap(), 3) {
            Err(StoreError::Corrupt(_)) => {}
            Err(error) => panic!("{error}"),
            // A corrupt seal is detected only once a later segment has records.
            Ok(records) => {
                assert!(records.len() == 5 && at + record::HEADER_BYTES > end, "byte {at} of {end}")
            }
        }
        fs::write(&path, &sound).unwrap();
    }
}

#[test]
fn missing_tail_of_a_sealed_segment_is_detected() {
    let directory = Directory::new();
    let files = written(&directory, 3, 5);
    files.seal(3).unwrap();
    files.begin(4).unwrap();
    append(&files, 4, 0, b"later");
    files.sync().unwrap();
    drop(files);
    let last = content(4);
    directory.damage(3, |file| {
        let place = file.windows(last.len()).position(|at| at == last).unwrap();
        file[place..].fill(0);
    });
    let files = directory.open().unwrap();
    let error = read(&files, 3).unwrap_err();
    assert_eq!(error, StoreError::Corrupt("log segment 3: the last records are missing".into()));
    assert_eq!(records(&files, 4), [b"later"], "other segments stay readable");
}

#[test]
fn reused_file_exposes_no_old_records() {
    let directory = Directory::new();
    let files = written(&directory, 3, 5);
    files.begin(4).unwrap();
    files.remove(3).unwrap();
    files.remove(4).unwrap();
    assert!(directory.path(SPARE).exists() && !directory.path("3").exists() && !directory.path("4").exists());
    let files = directory.open().unwrap();
    assert_eq!(files.segments(), Vec::<u64>::new());
    let before = fs::metadata(directory.path(SPARE)).unwrap().len();
    files.begin(5).unwrap();
    assert!(!directory.path(SPARE).exists());
    append(&files, 5, 0, b"new");
    files.sync().unwrap();
    assert_eq!(files.bytes(), before.max(fs::metadata(directory.path("5")).unwrap().len()));
    assert_eq!(records(&directory.open().unwrap(), 5), [b"new"]);
}

/// A user value may contain a segment file, and a reused file keeps its old content after the last record.
#[test]
fn user_data_is_not_mistaken_for_records() {
    let directory = Directory::new();
    let files = written(&directory, 9, 5);
    files.seal(9).unwrap();
    let mut copied = fs::read(directory.path("9")).unwrap();
    copied.truncate(copied.iter().rposition(|byte| *byte != 0).unwrap());
    drop(files);
    fs::remove_file(directory.path("9")).unwrap();
    let files = directory.open().unwrap();
    files.begin(3).unwrap();
    // One of the four shifts aligns the embedded headers.
    (0..4).for_each(|shift| append(&files, 3, shift, &copied[usize::try_from(shift).unwrap()..]));
    files.sync().unwrap();
    files.remove(3).unwrap();
    files.begin(9).unwrap();
    append(&files, 9, 0, b"new");
    files.sync().unwrap();
    drop(files);
    assert_eq!(records(&directory.open().unwrap(), 9), [b"new"]);
}

#[test]
fn sealing_a_short_segment_truncates_its_file() {
    let directory = Directory::new();
    let files = written(&directory, 1, 2);
    append(&files, 1, 2, &[7; 60_000]);
    for number in 3..20 {
        append(&files, 1, number, &[7; 60_000]);
    }
    files.seal(1).unwrap();
    files.remove(1).unwrap();
    files.begin(2).unwrap();
    assert!(files.bytes() > 1 << 20, "the first segment's file is reused");
    append(&files, 2, 0, b"small");
    files.seal(2).unwrap();
    assert!(files.bytes() < 100);
    assert_eq!(records(&directory.open().unwrap(), 2), [b"small"]);
}

#[test]
fn records_of_any_valid_length_are_read_in_order() {
    let directory = Directory::new();
    let files = directory.open().unwrap();
    files.begin(1).unwrap();
    let lengths = [1, 3, 4, anser_storage::store::VALUE_BYTES_MAX];
    for (number, length) in (0..).zip(lengths) {
        append(&files, 1, number, &vec![9; length]);
    }
    assert!(directory.open().is_ok());
    assert_eq!(records(&files, 1).iter().map(Vec::len).collect::<Vec<_>>(), lengths);
}

#[test]
fn writes_stop_after_a_failure() {
    let directory = Directory::new();
    let files = written(&directory, 1, 2);
    assert!(files.append(1, &7_u64.to_be_bytes(), b"not the next").is_err());
    assert!(files.append(1, &2_u64.to_be_bytes(), b"the next").is_err());
    assert!(files.sync().is_err());
    assert_eq!(records(&files, 1).len(), 2);
}
