//! I-47: the commands of a request take effect together. They reach one batch complete and in order, and a
//! state includes all of a batch or nothing.

use crate::oracle::{TypedHistory, TypedRequest};
use anser_model::KeyState;
use anser_model::types::operation::Command;

/// Checks one request of a batch.
pub(crate) fn check_request(commands: &[Command], sent: Option<&TypedRequest>) -> Result<(), String> {
    if sent.is_some_and(|sent| sent.commands == commands) {
        return Ok(());
    }
    Err(format!("a batch contains {commands:?}, which is not a whole request"))
}

/// Whether a state consists of whole changes that the oracle knows.
pub(crate) fn is_whole(history: &TypedHistory, state: &KeyState) -> bool {
    state.seen().iter().all(|(writer, stamp)| history.change_at(*writer, *stamp).is_some())
        && state.watermark().is_none_or(|watermark| history.has_watermark(watermark))
}

/// Checks a stored state.
pub(crate) fn check(history: &TypedHistory, state: &KeyState) -> Result<(), String> {
    if is_whole(history, state) {
        return Ok(());
    }
    Err(format!("a timestamp of this state is not the end of a batch that was stored: {state:?}"))
}
