//! The lines that `scan`, `range`, `watch` and `feed` print.

use crate::failure::Failure;
use crate::output::json::{self, CollectionJson, EntryJson};
use crate::output::{self, write_escaped};
use anser_client::scan::ScanEntry;
use anser_client::{Key, Revision};
use bytes::Bytes;
use serde::Serialize;
use std::io::{self, Write};

/// The format of the lines.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LineFormat {
    Json,
    /// The stored bytes.
    Raw,
    /// Text with escapes, for a terminal.
    Escaped,
}

impl LineFormat {
    pub fn choose(is_json: bool) -> LineFormat {
        match (is_json, output::to_terminal()) {
            (true, _) => LineFormat::Json,
            (false, true) => LineFormat::Escaped,
            (false, false) => LineFormat::Raw,
        }
    }

    /// Writes a key or a value.
    pub fn write(self, out: &mut impl Write, bytes: &[u8]) -> io::Result<()> {
        if self == LineFormat::Escaped { write_escaped(out, bytes) } else { out.write_all(bytes) }
    }
}

pub(super) fn write_json(out: &mut impl Write, document: &impl Serialize) -> io::Result<()> {
    if output::to_terminal() {
        out.write_all(&output::for_stdout(&serde_json::to_vec(document)?))?;
    } else {
        serde_json::to_writer(&mut *out, document)?;
    }
    out.write_all(b"\n")
}

/// Fails a finished listing that lacks the elements of `lost` collections, since scripts miss warnings.
pub(super) fn require_no_lost_pages(lost: u64) -> Result<(), Failure> {
    if lost == 0 {
        return Ok(());
    }
    Err(Failure::usage(format!(
        "{lost} of the listed collections have lost pages; delete or restore those keys"
    )))
}

pub(super) fn write_entry(out: &mut impl Write, entry: &ScanEntry, format: LineFormat) -> io::Result<()> {
    if entry.has_lost_pages() {
        output::note(&format!(
            "warning: the collection {} has lost pages, so its elements are not listed; delete the key, or \
             restore it from a backup",
            output::key(&entry.key)
        ));
    }
    let large =
        entry.large.as_ref().map(|it| CollectionJson::large(it.type_name, it.length, it.expires_at_ms));
    if format == LineFormat::Json {
        let collections =
            entry.collections.iter().map(json::collection).chain(large.map(Ok)).collect::<Result<_, _>>()?;
        let revision = entry.revision().map(Revision::get);
        return write_json(
            out,
            &EntryJson::new(&entry.key, &json::shown(&entry.versions), collections, revision),
        );
    }
    if let Some(large) = large {
        return write_values(out, &entry.key, [serde_json::to_vec(&large)?.into()].into_iter(), format);
    }
    let collections = entry.collections.iter().map(|collection| Bytes::from(collection.to_json()));
    let values = collections.chain(entry.versions.iter().map(|version| version.value.clone()));
    write_values(out, &entry.key, values, format)
}

/// Writes the key, a tab and the value for each value. Without any, writes only the key.
pub(super) fn write_values(
    out: &mut impl Write,
    key: &Key,
    values: impl Iterator<Item = Bytes>,
    format: LineFormat,
) -> io::Result<()> {
    let mut values = values.peekable();
    if values.peek().is_none() {
        format.write(out, key.as_bytes())?;
        out.write_all(b"\n")?;
    }
    for value in values {
        format.write(out, key.as_bytes())?;
        out.write_all(b"\t")?;
        format.write(out, &value)?;
        out.write_all(b"\n")?;
    }
    Ok(())
}

/// The result of a command whose output has failed. A closed pipe ends it successfully.
pub(super) fn write_failure(error: &io::Error) -> Result<(), Failure> {
    match error.kind() {
        io::ErrorKind::BrokenPipe => Ok(()),
        _ => Err(Failure::usage(format!("cannot write to stdout: {error}"))),
    }
}
