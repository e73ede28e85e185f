//! A disk read returns the data that was written, or an error: corruption is never accepted as data.

/// Checks the reads from a corrupt disk. `misread` names a corrupt item that was accepted.
pub(crate) fn check(misread: Option<String>) -> Result<(), String> {
    misread.map_or(Ok(()), |item| Err(format!("corruption went undetected in {item}")))
}
