//! Checks both catalogues and every listed volume: each row by offset, as a node reads it, and then through
//! sled's own interface, on a copy of one volume at a time.
//!
//! Deliberately absent: the tables within. They are checked afterwards, with parity applied, so damage that
//! is reported only here costs no key.

use super::report::{CorruptPart, InspectEvent};
use crate::durable::remove_dir_if_exists;
use crate::table_store::TableStore;
use crate::volumes::{FILE, Volumes, verify_through_sled};
use anser_storage::volume::RowMap;
use std::path::Path;
use std::{fs, io};

/// The copy of the current volume, within the temporary directory.
const COPY: &str = "volume";

/// Reports each damaged catalogue and volume. `scratch` is the temporary directory.
pub(super) fn check(tables: &TableStore, scratch: &Path, report: &mut dyn FnMut(InspectEvent)) {
    for fault in tables.catalogue_faults() {
        report(InspectEvent::Corruption(CorruptPart {
            place: "a catalogue",
            description: format!("{}: {}", fault.name, fault.error),
            meaning: "nothing is lost; at its next start the node rewrites it from the other catalogue",
        }));
    }
    let volumes = &tables.volumes;
    for map in volumes.usage().iter().filter_map(|volume| volumes.map(volume.id)) {
        if let Err(problem) = check_volume(volumes, &map, &scratch.join(COPY)) {
            report(InspectEvent::Corruption(CorruptPart {
                place: "a volume",
                description: format!("volume {}: {problem}", map.id),
                meaning: "no key is lost unless a table is reported too; the node restores data from parity when it \
                          reads it, and scrubbing replaces the volume",
            }));
        }
    }
}

fn check_volume(volumes: &Volumes, map: &RowMap, copy: &Path) -> Result<(), String> {
    let damaged = volumes.damaged_rows(map).map_err(|error| error.to_string())?;
    if let Some(first) = damaged.first() {
        let count = damaged.len();
        return Err(format!("checksum mismatch in {count} of {} rows, first in row {first}", map.rows.len()));
    }
    copy_volume(&volumes.path_of(map.id), copy).map_err(|error| format!("cannot copy it: {error}"))?;
    verify_through_sled(copy, &map.rows).map_err(|error| error.to_string())
}

/// Replaces `copy` with a volume's rows. sled creates its other files again, so damage to them is harmless.
fn copy_volume(volume: &Path, copy: &Path) -> io::Result<()> {
    remove_dir_if_exists(copy)?;
    fs::create_dir(copy)?;
    fs::copy(volume.join(FILE), copy.join(FILE)).map(drop)
}
