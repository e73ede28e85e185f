//! Commands on keys of any type, and on whole keyspaces.

use super::{Parsed, Request, is, keys, on_keys};
use crate::action::{Action, KeyspaceAction, TransactionAction};
use crate::combine::Combination;
use crate::errors;
use anser_model::operation::{Command, KeyCommand};
use bytes::Bytes;

/// `DEL` and `EXISTS`.
pub(crate) fn count(request: &Request, command: KeyCommand) -> Parsed {
    on_keys(request.rest(1), Command::Key(command), Combination::Count)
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
