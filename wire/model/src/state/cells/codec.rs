//! The encoding of a key state with cells.
//!
//! The encoding is canonical, and `read` accepts no other. A cell refers to its writer by index in `seen`,
//! and a timestamp is an *age*: its distance below a later one. A cell outside the context therefore cannot
//! be encoded. Below, numbers are sizes in bytes, and fields without one are varints.
//!
//! ```text
//! kind 4 | a state of kind 1, 2, 5 or 6 | seen: count, (writer 8, timestamp 8)*
//!        | deadlines: count, (2 * writer index + has time, age, age of since, time?)*
//!        | cells, to the end: (tag, (length, name)?, age, entry or share)*
//! tag   = 32 * writer index + 16 * has the previous cell's name + 8 * is a share + type
//! entry = length, content; nothing in a set. That of a string is a sketch, from data format 12 on
//! share = age of added, total, then 0 if never reset, or 1 + age of reset and, unless that age is 0, total
//! ```
//!
//! The ages of a dot and of `added` are relative to the writer's timestamp in `seen`, that of `since` to the
//! dot, and that of `reset` to `added`. Totals have 128 bits and are zigzag encoded.
//!
//! A deadline typically takes 10 to 20 bytes. Beyond its name and content, an entry takes 3 to 10 bytes, and
//! a share 15 to 45.

use super::{Cell, CellDot, Cells, Content, Deadline, KINDS, Seen, Share, Summary, Total};
use crate::encoding::{ByteReader, put_length, put_length_prefixed, put_varint};
use crate::hlc::Hlc;
use crate::types::operation::{Kind, Score};
use crate::types::sketch::Sketch;
use alloc::vec::Vec;
use bytes::Bytes;
use xxhash_rust::xxh3::xxh3_128;

pub(in crate::state) const KIND: u8 = 4;
const TAG_KIND: u64 = 7;
const TAG_SHARE: u64 = 8;
const TAG_SAME_NAME: u64 = 16;
const TAG_WRITER_SHIFT: u32 = 5;
const WRITER_BYTES: usize = 16;
const DEADLINE_BYTES_MIN: usize = 3;
const DEADLINE_BYTES_MAX: usize = 40;

impl Cells {
    /// A slight overestimate of the encoded size.
    pub(in crate::state) fn encoded_size_hint(&self) -> usize {
        20 + WRITER_BYTES * self.seen.0.len()
            + DEADLINE_BYTES_MAX * self.deadlines.len()
            + self.elements.len()
    }

    pub(in crate::state) fn encode_into(&self, out: &mut Vec<u8>) {
        self.put_header(out);
        out.extend_from_slice(&self.elements);
    }

    /// A hash of the encoding, for digests and fingerprints. It must never change.
    pub(in crate::state) fn hash(&self) -> u128 {
        let mut bytes = Vec::with_capacity(self.encoded_size_hint() - self.elements.len());
        self.put_header(&mut bytes);
        bytes.extend_from_slice(&xxh3_128(&self.elements).to_le_bytes());
        xxh3_128(&bytes)
    }

    fn put_header(&self, out: &mut Vec<u8>) {
        put_length(out, self.seen.0.len());
        for dot in self.seen.dots() {
            out.extend_from_slice(&dot.writer.to_le_bytes());
            out.extend_from_slice(&dot.stamp.0.to_le_bytes());
        }
        put_length(out, self.deadlines.len());
        for Deadline { dot, since, at_ms } in &self.deadlines {
            let (index, latest) = locate(&self.seen, *dot);
            put_varint(out, 2 * index + u64::from(at_ms.is_some()));
            put_varint(out, latest.0 - dot.stamp.0);
            put_varint(out, dot.stamp.0 - since.0);
            at_ms.iter().for_each(|at_ms| put_varint(out, *at_ms));
        }
    }

    /// Reads and validates the rest of the input. No entry or deadline may be older than `swept`.
    pub(in crate::state) fn read(
        reader: &mut ByteReader<'_>,
        swept: Hlc,
        keep: impl Fn(&[u8]) -> Bytes,
    ) -> Option<Cells> {
        let writers = 0..reader.count(WRITER_BYTES)?;
        let seen = Seen(writers.map(|_| Some((reader.u64()?, Hlc(reader.u64()?)))).collect::<Option<_>>()?);
        let deadlines = 0..reader.count(DEADLINE_BYTES_MIN)?;
        let deadlines: Vec<_> = deadlines.map(|_| read_deadline(reader, &seen)).collect::<Option<_>>()?;
        let is_valid = !seen.0.is_empty()
            && seen.0.is_sorted_by(|a, b| a.0 < b.0)
            && deadlines.is_sorted_by(|a, b| a.dot < b.dot)
            && deadlines.iter().all(|deadline| deadline.dot.stamp >= swept);
        let elements = is_valid.then_some(reader.take(reader.rest().len())?)?;
        let summary = validate(CellReader::new(&seen, elements), swept)?;
        Some(Cells { seen, deadlines, elements: keep(elements), summary })
    }

    /// The entries and shares, sorted by element and then by dot.
    pub(super) fn iter(&self) -> CellReader<'_> {
        CellReader::new(&self.seen, &self.elements)
    }
}

/// The index of a dot's writer in the context, and that writer's latest timestamp.
fn locate(seen: &Seen, dot: CellDot) -> (u64, Hlc) {
    let found = seen.find(dot.writer).ok().and_then(|at| Some((at as u64, seen.0.get(at)?.1)));
    found
        .filter(|(_, latest)| dot.stamp <= *latest)
        .unwrap_or_else(|| unreachable!("{dot:?} is not in its context"))
}

/// Reads an age. The timestamp is never 0.
#[inline]
fn read_stamp(reader: &mut ByteReader<'_>, later: Hlc) -> Option<Hlc> {
    later.0.checked_sub(reader.canonical_varint()?).filter(|stamp| *stamp > 0).map(Hlc)
}

fn read_deadline(reader: &mut ByteReader<'_>, seen: &Seen) -> Option<Deadline> {
    let tag = reader.canonical_varint()?;
    let (writer, latest) = *seen.0.get(usize::try_from(tag / 2).ok()?)?;
    let stamp = read_stamp(reader, latest)?;
    let since = read_stamp(reader, stamp)?;
    let at_ms = if tag % 2 == 0 { None } else { Some(reader.canonical_varint()?) };
    Some(Deadline { dot: CellDot { stamp, writer }, since, at_ms })
}

/// Checks the order of the cells, and that each fits its type.
fn validate(mut cells: CellReader<'_>, swept: Hlc) -> Option<Summary> {
    let mut summary = Summary::default();
    let mut previous = None::<Cell<'_>>;
    while !cells.reader.rest().is_empty() {
        let (cell, has_same_name) = cells.read()?;
        let ascends = previous.is_none_or(|previous| match has_same_name {
            true => previous.kind == cell.kind && previous.id() < cell.id(),
            false => previous.element() < cell.element(),
        });
        let fits = match (cell.content, cell.kind) {
            (Content::Entry(_), Kind::Map | Kind::Set | Kind::List) => cell.dot.stamp >= swept,
            (Content::Entry(score), Kind::SortedSet) => {
                cell.dot.stamp >= swept && Score::from_bytes(score).is_some()
            }
            (Content::Share(_), Kind::Map | Kind::SortedSet) => true,
            (Content::Share(_), Kind::String) => cell.name.is_empty(),
            (Content::Entry(sketch), Kind::String) => {
                cell.dot.stamp >= swept && cell.name.is_empty() && Sketch::is_valid(sketch)
            }
            (Content::Share(_), Kind::Set | Kind::List) | (_, Kind::Stream) => false,
        };
        if !ascends || !fits {
            return None;
        }
        summary.add(&cell);
        previous = Some(cell);
    }
    Some(summary)
}

/// Decodes entries and shares in place.
pub(super) struct CellReader<'a> {
    seen: &'a Seen,
    reader: ByteReader<'a>,
    name: Option<&'a [u8]>,
}

impl<'a> CellReader<'a> {
    fn new(seen: &'a Seen, elements: &'a [u8]) -> CellReader<'a> {
        CellReader { seen, reader: ByteReader::new(elements), name: None }
    }

    /// Reads a cell, and whether it has the previous cell's name.
    #[inline]
    fn read(&mut self) -> Option<(Cell<'a>, bool)> {
        let reader = &mut self.reader;
        let tag = reader.canonical_varint()?;
        let kind = *KINDS.get(usize::try_from(tag & TAG_KIND).ok()?)?;
        let (writer, latest) = *self.seen.0.get(usize::try_from(tag >> TAG_WRITER_SHIFT).ok()?)?;
        let has_same_name = tag & TAG_SAME_NAME != 0;
        if !has_same_name {
            self.name = Some(read_bytes(reader)?);
        }
        let stamp = read_stamp(reader, latest)?;
        let content = match (tag & TAG_SHARE != 0, kind == Kind::Set) {
            (true, _) => Content::Share(read_share(reader, stamp, latest)?),
            (false, true) => Content::Entry(&[]),
            (false, false) => Content::Entry(read_bytes(reader)?),
        };
        Some((Cell { kind, name: self.name?, dot: CellDot { stamp, writer }, content }, has_same_name))
    }
}

impl<'a> Iterator for CellReader<'a> {
    type Item = Cell<'a>;

    #[inline]
    fn next(&mut self) -> Option<Cell<'a>> {
        self.read().map(|(cell, _)| cell)
    }
}

#[inline]
fn read_bytes<'a>(reader: &mut ByteReader<'a>) -> Option<&'a [u8]> {
    let length = usize::try_from(reader.canonical_varint()?).ok()?;
    reader.take(length)
}

fn read_share(reader: &mut ByteReader<'_>, created: Hlc, latest: Hlc) -> Option<Share> {
    let added = Total { stamp: read_stamp(reader, latest)?, units: read_units(reader)? };
    let lifetime = added.stamp.0.checked_sub(created.0)?;
    let reset = match reader.canonical_varint()?.checked_sub(1) {
        None => Total::default(),
        Some(0) => added,
        Some(age) if age <= lifetime => Total { stamp: Hlc(added.stamp.0 - age), units: read_units(reader)? },
        Some(_) => return None,
    };
    Some(Share { added, reset })
}

fn read_units(reader: &mut ByteReader<'_>) -> Option<i128> {
    let mut zigzag = 0_u128;
    for shift in (0..u128::BITS).step_by(7) {
        let byte = reader.byte()?;
        let bits = u128::from(byte & 0x7f);
        if (bits << shift) >> shift != bits || (byte == 0 && shift > 0) {
            return None;
        }
        zigzag |= bits << shift;
        if byte & 0x80 == 0 {
            return Some((zigzag >> 1).cast_signed() ^ -(zigzag & 1).cast_signed());
        }
    }
    None
}

fn put_units(out: &mut Vec<u8>, units: i128) {
    let mut zigzag = ((units << 1) ^ (units >> 127)).cast_unsigned();
    while zigzag >= 0x80 {
        out.push(zigzag as u8 | 0x80);
        zigzag >>= 7;
    }
    out.push(zigzag as u8);
}

/// Builds [`Cells`] from entries and shares that are pushed in order.
pub(super) struct CellWriter<'a> {
    seen: Seen,
    out: Vec<u8>,
    summary: Summary,
    element: Option<(Kind, &'a [u8])>,
}

impl<'a> CellWriter<'a> {
    /// `seen` must cover every timestamp of every cell.
    pub fn new(seen: Seen, expected_bytes: usize) -> CellWriter<'a> {
        CellWriter {
            seen,
            out: Vec::with_capacity(expected_bytes),
            summary: Summary::default(),
            element: None,
        }
    }

    pub fn push(&mut self, cell: Cell<'a>) {
        let out = &mut self.out;
        let (index, latest) = locate(&self.seen, cell.dot);
        let has_same_name = self.element.replace(cell.element()) == Some(cell.element());
        let same_name = if has_same_name { TAG_SAME_NAME } else { 0 };
        let share = if matches!(cell.content, Content::Share(_)) { TAG_SHARE } else { 0 };
        put_varint(out, index << TAG_WRITER_SHIFT | same_name | share | cell.kind as u64);
        if !has_same_name {
            put_length_prefixed(out, cell.name);
        }
        put_varint(out, latest.0 - cell.dot.stamp.0);
        match cell.content {
            Content::Entry(_) if cell.kind == Kind::Set => {}
            Content::Entry(content) => put_length_prefixed(out, content),
            Content::Share(Share { added, reset }) => {
                put_varint(out, latest.0 - added.stamp.0);
                put_units(out, added.units);
                let form = if reset == Total::default() { 0 } else { 1 + (added.stamp.0 - reset.stamp.0) };
                put_varint(out, form);
                if form > 1 {
                    put_units(out, reset.units);
                }
            }
        }
        self.summary.add(&cell);
    }

    pub fn finish(self, deadlines: Vec<Deadline>) -> Cells {
        Cells { seen: self.seen, deadlines, elements: self.out.into(), summary: self.summary }
    }
}

impl<'a> Extend<Cell<'a>> for CellWriter<'a> {
    fn extend<I: IntoIterator<Item = Cell<'a>>>(&mut self, cells: I) {
        cells.into_iter().for_each(|cell| self.push(cell));
    }
}
