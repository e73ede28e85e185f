//! Collects the files of a directory as the demo's data set.

use bytes::Bytes;
use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

/// Maximum number of files.
const FILES_MAX: usize = 5_000;
/// Larger files are skipped.
const FILE_BYTES_MAX: u64 = 4 << 20;
/// Maximum total size of the files.
const BYTES_MAX: u64 = 128 << 20;
/// Build output and other generated directories, which are skipped.
const SKIPPED: [&str; 3] = ["target", "node_modules", "anser-dev"];

/// File contents by relative path.
pub(super) type DemoFiles = BTreeMap<String, Bytes>;

/// Reads the files below `directory`, up to the limits, skipping hidden files and symbolic links. If there
/// are none, generates sample data.
pub(super) fn collect(directory: &Path) -> DemoFiles {
    let mut files = DemoFiles::new();
    let mut bytes = 0;
    let mut directories = vec![directory.to_owned()];
    while let Some(next) = directories.pop() {
        let mut entries: Vec<_> = fs::read_dir(&next).into_iter().flatten().flatten().collect();
        entries.sort_by_key(fs::DirEntry::file_name);
        for entry in entries {
            let name = entry.file_name().to_string_lossy().into_owned();
            let Ok(metadata) = entry.metadata() else { continue };
            if name.starts_with('.') || SKIPPED.contains(&name.as_str()) {
                continue;
            }
            if metadata.is_dir() {
                directories.push(entry.path());
            } else if metadata.is_file()
                && metadata.len() <= FILE_BYTES_MAX
                && bytes + metadata.len() <= BYTES_MAX
            {
                let path = entry.path();
                let relative = path.strip_prefix(directory).unwrap_or(&path).to_string_lossy().into_owned();
                if let (Ok(content), true) = (fs::read(&path), files.len() < FILES_MAX) {
                    bytes += metadata.len();
                    files.insert(relative, content.into());
                }
            }
        }
    }
    if files.is_empty() {
        files = (0..100)
            .map(|i| (format!("sample-{i}"), Bytes::from(format!("content {i}\n").repeat(i + 1))))
            .collect();
    }
    files
}
