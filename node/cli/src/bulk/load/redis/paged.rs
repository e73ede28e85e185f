//! Reads a long collection in pages, and notices most changes that happen meanwhile.

use super::commands::{self, Strings, too_large};
use super::connection::ReadError;
use super::link::RedisLink;
use super::pieces::Size;
use super::spool::Spool;
use crate::failure::Failure;
use anser_client::Key;
use anser_model::types::operation::Kind;
use std::{env, io, mem};

/// A longer collection is read in pages of up to about this length.
pub(super) const PAGE_ELEMENTS_MAX: usize = 1_000;
/// Pages grow while they are smaller than this.
const PAGE_BYTES: usize = 1024 * 1024;

/// A collection that is read in pages.
pub(super) struct PagedRead<'a> {
    pub key: &'a Key,
    pub kind: Kind,
    /// Whether single fields of a hash may have expiry times.
    pub may_expire_fields: bool,
    pub size: Size,
}

/// Some elements of a collection.
struct Page {
    strings: Strings,
    /// The cursor of the next page, if there is one.
    next: Option<u64>,
}

impl PagedRead<'_> {
    /// Reads all elements. The pages start small, and grow while their replies are small.
    pub fn run(mut self, link: &mut RedisLink) -> Result<Spool, ReadError> {
        let PagedRead { key, kind, .. } = self;
        let length: usize = link.call(commands::length(key, kind))?;
        let mut spool = Spool::new(kind);
        let mut elements_read = 0;
        let mut next = Some(0);
        let mut count = 1;
        let mut last_item = None;
        // A collection that keeps growing would never end. A scan can also return an element twice.
        while let Some(cursor) = next
            && elements_read <= length.saturating_mul(2)
        {
            let mut page = match self.read_page(link, cursor, count) {
                Err(ReadError::TooLarge) if count > 1 => {
                    count = 1;
                    continue;
                }
                Err(ReadError::TooLarge) => return Err(too_large()),
                page => page?,
            };
            // Pushes and pops can move the items of a list without changing its length.
            if kind == Kind::List {
                let overlap = mem::replace(&mut last_item, page.strings.last().cloned());
                if overlap.is_some() && page.strings.first() != overlap.as_ref() {
                    break;
                }
                page.strings.drain(..usize::from(overlap.is_some()));
            }
            count = next_count(count, page.strings.iter().map(Vec::len).sum());
            next = page.next;
            for element in commands::elements(kind, page.strings)? {
                elements_read += 1;
                self.size.add(kind, &element)?;
                spool.push(&element).map_err(cannot_spool)?;
            }
        }
        let final_length: usize = link.call(commands::length(key, kind))?;
        if next.is_some() || elements_read < length || final_length != length {
            return Err(changed());
        }
        Ok(spool)
    }

    fn read_page(&self, link: &mut RedisLink, cursor: u64, count: u64) -> Result<Page, ReadError> {
        let request = commands::page(self.key, self.kind, cursor, count);
        if self.kind == Kind::List {
            let strings: Strings = link.call(request)?;
            return Ok(Page { next: (strings.len() as u64 > count).then_some(cursor + count), strings });
        }
        let (next, strings): (u64, Strings) = link.call(request)?;
        if self.kind == Kind::Map && self.may_expire_fields && !strings.is_empty() {
            let fields: Vec<&[u8]> = strings.iter().step_by(2).map(Vec::as_slice).collect();
            let ttls: Vec<i64> = link.call(commands::field_ttls(self.key, &fields))?;
            if ttls.iter().any(|ttl| *ttl >= 0) {
                let reason = "some of its fields have expiry times, and in Anser only whole keys expire";
                return Err(ReadError::Refused(reason.to_owned()));
            }
        }
        Ok(Page { strings, next: (next != 0).then_some(next) })
    }
}

/// The length of the next page, after one with this length and size.
pub(super) fn next_count(count: u64, page_bytes: usize) -> u64 {
    let wanted = if page_bytes < PAGE_BYTES { count * 2 } else { count / 2 };
    wanted.clamp(1, PAGE_ELEMENTS_MAX as u64)
}

pub(super) fn changed() -> ReadError {
    let reason = "it changed or expired while it was read; stop its writers, and run the command again";
    ReadError::Refused(reason.to_owned())
}

pub(super) fn cannot_spool(error: io::Error) -> ReadError {
    ReadError::Fatal(Failure::usage(format!(
        "cannot buffer a large collection in {}: {error}; free some space there, or set TMPDIR",
        env::temp_dir().display()
    )))
}
