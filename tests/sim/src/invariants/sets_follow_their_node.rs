//! I-336: a lone `Set` is stamped above every write of its key that its node has answered, in both orders.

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
