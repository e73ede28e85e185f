//! Backups whose file names differ only in their time.

use crate::failure::Failure;
use crate::files::directory_of;
use std::ffi::OsStr;
use std::fs::{self, DirEntry};
use std::io;
use std::path::{Path, PathBuf};
use std::time::SystemTime;
use time::OffsetDateTime;

/// The part of a file name that stands for the time.
const PLACEHOLDER: &str = "{time}";
/// The form of a time, in which 0 stands for any digit. Such times sort chronologically.
const TIME_FORM: &str = "00000000T000000Z";

/// A path whose file name contains [`PLACEHOLDER`].
pub(crate) struct Series<'a> {
    pattern: &'a Path,
    before: &'a str,
    after: &'a str,
}

impl Series<'_> {
    /// `None` if the file name has no placeholder.
    pub fn of(pattern: &Path) -> Option<Series<'_>> {
        let (before, after) = pattern.file_name()?.to_str()?.split_once(PLACEHOLDER)?;
        Some(Series { pattern, before, after })
    }

    /// The path of the backup that starts at `time`.
    pub fn at(&self, time: SystemTime) -> PathBuf {
        let time = OffsetDateTime::from(time);
        let (year, month, day) = time.to_calendar_date();
        let (hour, minute, second) = time.to_hms();
        let month = u8::from(month);
        let before = self.before;
        let after = self.after;
        let name = format!("{before}{year:04}{month:02}{day:02}T{hour:02}{minute:02}{second:02}Z{after}");
        self.pattern.with_file_name(name)
    }

    /// The directory of the backups.
    pub fn directory(&self) -> &Path {
        directory_of(self.pattern)
    }

    /// Whether this is the file name of a backup of this series.
    pub fn contains(&self, name: &str) -> bool {
        let time = name.strip_prefix(self.before).and_then(|rest| rest.strip_suffix(self.after));
        let fits = |(byte, form): (u8, u8)| if form == b'0' { byte.is_ascii_digit() } else { byte == form };
        time.is_some_and(|time| {
            time.len() == TIME_FORM.len() && time.bytes().zip(TIME_FORM.bytes()).all(fits)
        })
    }

    /// The regular files of this series, in the order of the times in their names.
    pub fn files(&self) -> Result<Vec<PathBuf>, Failure> {
        let mut files = self.entries()?;
        files.retain(|path| path.file_name().and_then(OsStr::to_str).is_some_and(|name| self.contains(name)));
        files.retain(|path| path.is_file());
        files.sort();
        Ok(files)
    }

    /// Everything in the directory of the backups.
    pub fn entries(&self) -> Result<Vec<PathBuf>, Failure> {
        let directory = self.directory();
        let path = |entry: io::Result<DirEntry>| Ok(self.pattern.with_file_name(entry?.file_name()));
        let paths = fs::read_dir(directory).and_then(|entries| entries.map(path).collect());
        paths.map_err(|error| Failure::usage(format!("cannot list {}: {error}", directory.display())))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::{Duration, UNIX_EPOCH};

    #[test]
    fn placeholder_in_the_file_name_becomes_the_utc_time() {
        let series = Series::of(Path::new("/backups/shop-{time}.anser")).unwrap();
        let leap_day = UNIX_EPOCH + Duration::from_secs(1_709_175_845);
        assert_eq!(series.at(leap_day), Path::new("/backups/shop-20240229T030405Z.anser"));
        assert!(Series::of(Path::new("/{time}/shop.anser")).is_none());
    }

    #[test]
    fn only_exact_matches_belong_to_the_series() {
        let series = Series::of(Path::new("shop-{time}.anser")).unwrap();
        assert!(series.contains("shop-20260101T000000Z.anser"));
        for name in [
            "shop-latest.anser",
            "shop-eu-20260101T000000Z.anser",
            "shop-2026010xT000000Z.anser",
            "shop-20260101T000000Z-kept.anser",
            "shop-20260101T000000Z.anser.gpg",
            "shop-20260101T000000Z.anser.x1Y2z3.partial",
        ] {
            assert!(!series.contains(name), "{name}");
        }
    }
}
