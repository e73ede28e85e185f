//! Commands on keys of any type, and on whole keyspaces.

use super::{Parsed, Request, integer, is, keys, on_keys};
use crate::action::{Action, KeyspaceAction, TransactionAction};
use crate::combine::Combination;
use crate::errors;
use crate::render::Shape;
use anser_model::types::operation::{Command, KeyCommand, PieceCommand};
use bytes::Bytes;

/// `DEL` and `EXISTS`.
pub(crate) fn count(request: &Request, command: KeyCommand) -> Parsed {
    on_keys(request.rest(1), Command::Key(command), Combination::Count)
}

/// `MEMORY USAGE`. `SAMPLES` has no effect, since a paged collection records its size.
pub(crate) fn memory_usage(request: &Request) -> Parsed {
    for option in request.rest(3).chunks(2) {
        let [name, count] = option else { return Err(errors::syntax()) };
        if !is(name, "samples") || integer(count)? < 0 {
            return Err(errors::syntax());
        }
    }
    let shape = Shape::Size { key_bytes: request.at(2)?.len() };
    request.on_key_at(2, Command::Piece(PieceCommand::ReadUpTo(0)), shape)
}

pub(crate) fn watch(request: &Request) -> Parsed {
    let names: Vec<Bytes> = request.rest(1).iter().filter(|name| !name.is_empty()).cloned().collect();
    Ok(Action::Transaction(TransactionAction::Watch(keys(&names)?)))
}

pub(crate) fn flush(request: &Request, action: KeyspaceAction) -> Parsed {
    if is_flush_mode(request.rest(1)) { Ok(Action::Keyspace(action)) } else { Err(errors::syntax()) }
}

/// Whether the options of a flush are valid. They have no effect: every flush is synchronous.
pub(super) fn is_flush_mode(options: &[Bytes]) -> bool {
    options.len() <= 1 && options.iter().all(|option| is(option, "sync") || is(option, "async"))
}
