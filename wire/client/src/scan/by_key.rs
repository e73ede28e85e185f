//! Reads the values of a typed scan key by key.
//!
//! A node fails a whole page of keys if one collection has a lost page, and does not name that key. The keys
//! are then listed without values and read here, so that the loss affects no other key.

use super::content::register_content;
use crate::error::{ErrorKind, Result, unexpected};
use crate::handle::KeyspaceHandle;
use anser_model::Key;
use anser_model::types::operation::{COMMAND_BYTES_MAX, Command, PieceCommand, Reply};
use anser_proto::drivers::snapshot::WholeContent;
use anser_proto::queries::range::{Boundary, PageOrder, RangeReply};
use anser_proto::queries::scan::ScannedKey;
use std::mem;

/// A page ends once its entries have this size.
const PAGE_BYTES: usize = 256 << 10;

/// Adds the values to a page of a linearizable keyspace. The page may then end earlier.
pub(super) async fn add_values(
    keyspace: &KeyspaceHandle,
    mut page: RangeReply,
    order: PageOrder,
) -> Result<RangeReply> {
    let mut bytes = 0;
    for listed in mem::take(&mut page.entries) {
        if bytes >= PAGE_BYTES
            && let Some(end) = page.entries.last().and_then(|last| boundary(last, &listed, order))
        {
            page.next = Some(end);
            break;
        }
        // The key may have been deleted since it was listed.
        if let Some(content) = read(keyspace, &listed.key).await? {
            let entry = ScannedKey { content: register_content(content), ..listed };
            bytes += entry.payload_bytes();
            page.entries.push(entry);
        }
    }
    Ok(page)
}

/// The boundary between two keys; `None` if a page must not separate them.
fn boundary(last: &ScannedKey, next: &ScannedKey, order: PageOrder) -> Option<Boundary> {
    match order {
        PageOrder::Positions if last.position == next.position => None,
        PageOrder::Positions => Some(Boundary::start_of(next.position)),
        PageOrder::Ascending | PageOrder::Descending => order.end_after(last.position, &last.key),
    }
}

/// Reads one key. A collection with a lost page is returned as its summary, which needs no page.
pub(super) async fn read(keyspace: &KeyspaceHandle, key: &Key) -> Result<Option<WholeContent>> {
    match read_up_to(keyspace, key, COMMAND_BYTES_MAX as u64).await {
        Err(error) if error.kind() == ErrorKind::DataLost => read_up_to(keyspace, key, 0).await,
        result => result,
    }
}

async fn read_up_to(keyspace: &KeyspaceHandle, key: &Key, bytes_max: u64) -> Result<Option<WholeContent>> {
    let target = &keyspace.target;
    let commands = [Command::Piece(PieceCommand::ReadUpTo(bytes_max))];
    let mut replies = target.client.shared.run_typed(target.name()?, key, &commands, target.options).await?;
    match replies.pop() {
        Some(Reply::Value(entry)) => Ok(entry.map(WholeContent::Entry)),
        Some(Reply::Summary(summary)) => Ok(Some(WholeContent::Large(summary))),
        other => Err(unexpected(&other, false)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use anser_proto::queries::scan::KeyContent;

    #[test]
    fn only_a_page_with_key_bounds_ends_within_a_position() {
        let at = |position, key: &'static str| ScannedKey {
            position,
            key: Key::new(key).unwrap(),
            content: KeyContent::Omitted,
        };
        let end = |next, order| boundary(&at(7, "a"), &at(next, "b"), order).map(|end| end.position);
        assert_eq!(end(7, PageOrder::Positions), None);
        assert_eq!(end(9, PageOrder::Positions), Some(9));
        assert_eq!(end(7, PageOrder::Ascending), Some(7));
    }
}
