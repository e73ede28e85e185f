//! Backups whose file names differ only in their time, and the deletion of the oldest.
//!
//! Invariant: only files whose names match the pattern exactly are deleted, and never the backup that was
//! just written, even if the clock has gone back.

use super::destination::directory_of;
use crate::failure::Failure;
use crate::output;
use std::fs;
use std::num::NonZeroUsize;
use std::path::{Path, PathBuf};
use std::time::SystemTime;
use time::OffsetDateTime;

/// The part of a file name that stands for the time.
const PLACEHOLDER: &str = "{time}";
/// The form of a time, in which 0 stands for any digit. Such times sort chronologically.
const TIME_FORM: &str = "00000000T000000Z";

/// A path whose file name contains [`PLACEHOLDER`].
pub(super) struct Series<'a> {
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
        let ((year, month, day), (hour, minute, second)) = (time.to_calendar_date(), time.to_hms());
        let (month, before, after) = (u8::from(month), self.before, self.after);
        let name = format!("{before}{year:04}{month:02}{day:02}T{hour:02}{minute:02}{second:02}Z{after}");
        self.pattern.with_file_name(name)
    }

    /// Deletes the oldest backups, so that `keep` remain including `written`, and the partial files of killed
    /// runs that started before it.
    pub fn delete_old(&self, written: &Path, keep: NonZeroUsize) -> Result<(), Failure> {
        let directory = directory_of(self.pattern);
        let entries = fs::read_dir(directory).and_then(Iterator::collect::<Result<Vec<_>, _>>);
        let entries = entries
            .map_err(|error| Failure::usage(format!("cannot list {}: {error}", directory.display())))?;
        let names = entries.iter().filter_map(|entry| entry.file_name().into_string().ok()).collect();
        for name in self.obsolete(names, &written.file_name().unwrap_or_default().to_string_lossy(), keep) {
            let path = self.pattern.with_file_name(name);
            fs::remove_file(&path)
                .map_err(|error| Failure::usage(format!("cannot delete {}: {error}", path.display())))?;
            output::note(&format!("deleted {}", path.display()));
        }
        Ok(())
    }

    /// The names to delete, oldest first.
    fn obsolete(&self, mut names: Vec<String>, written: &str, keep: NonZeroUsize) -> Vec<String> {
        names.sort();
        let is_other_backup = |name: &&String| self.extension(name) == Some("") && *name != written;
        let is_abandoned = |name: &&String| {
            let is_partial = |extension: &str| extension.starts_with('.') && extension.ends_with(".partial");
            self.extension(name).is_some_and(is_partial) && name.as_str() < written
        };
        let surplus = names.iter().filter(is_other_backup).count().saturating_sub(keep.get() - 1);
        let old = names.iter().filter(is_other_backup).take(surplus);
        old.chain(names.iter().filter(is_abandoned)).cloned().collect()
    }

    /// The rest of a file name that starts with the name of a backup of this series.
    fn extension<'a>(&self, name: &'a str) -> Option<&'a str> {
        let (time, rest) = name.strip_prefix(self.before)?.split_at_checked(TIME_FORM.len())?;
        let fits = |(byte, form): (u8, u8)| if form == b'0' { byte.is_ascii_digit() } else { byte == form };
        rest.strip_prefix(self.after).filter(|_| time.bytes().zip(TIME_FORM.bytes()).all(fits))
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
    fn only_old_files_of_the_series_are_obsolete() {
        let series = Series::of(Path::new("shop-{time}.anser")).unwrap();
        let day = |day: u8| format!("shop-2026010{day}T000000Z.anser");
        let partial = |at: u8| format!("{}.x1Y2z3.partial", day(at));
        let foreign = ["shop-latest.anser", "shop-eu-20260101T000000Z.anser", "shop-2026010xT000000Z.anser"];
        let mut names = vec![day(3), day(1), day(4), day(2), partial(2), partial(5), day(1) + ".gpg"];
        names.extend(foreign.map(str::to_owned));
        let obsolete =
            |written, keep| series.obsolete(names.clone(), &day(written), NonZeroUsize::new(keep).unwrap());
        assert_eq!(obsolete(4, 2), [day(1), day(2), partial(2)]);
        assert_eq!(obsolete(4, 9), [partial(2)]);
        assert_eq!(obsolete(1, 1), [day(2), day(3), day(4)], "the clock has gone back");
    }
}
