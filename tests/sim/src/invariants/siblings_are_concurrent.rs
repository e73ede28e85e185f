//! I-4: siblings are concurrent; neither has superseded the other.

use super::short_id;
use crate::oracle::Oracle;

/// Checks the writes returned by one read.
pub(crate) fn check(oracle: &Oracle, writes: &[usize]) -> Result<(), String> {
    for older in writes {
        for newer in writes {
            let superseded = &oracle.writes[*older];
            let by = &oracle.writes[*newer];
            // A write that was minted twice may appear with the dot of the mint that removed nothing.
            let removed =
                by.dots.len() == 1 && superseded.superseded_by.iter().any(|(write, _)| write == newer);
            if older != newer
                && !oracle.may_be_forgotten(*older)
                && (removed || oracle.token_covers(*newer, *older))
            {
                return Err(format!(
                    "a read returned {} beside {}, which superseded it",
                    short_id(&superseded.rid),
                    short_id(&by.rid)
                ));
            }
        }
    }
    Ok(())
}
