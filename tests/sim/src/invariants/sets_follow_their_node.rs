//! I-336: a plain `SET` is stamped above every write of its key that its node has answered. Exempt are
//! timestamps over a second ahead of the clock of the node or the executor, those that an executor answered
//! while its hybrid clock was over a second ahead of the node's clock, and those from before its coordinator
//! restarted or its clock was set back.

use anser_model::Hlc;

/// Checks a `Set` that has arrived after its node had answered a write with the timestamp `answered`.
pub(crate) fn check(request: usize, issued: Hlc, answered: Hlc) -> Result<(), String> {
    if issued > answered {
        return Ok(());
    }
    Err(format!(
        "request {request} is stamped {issued:?}, after its node had answered a write at {answered:?}"
    ))
}
