//! I-4: siblings are concurrent; neither has superseded the other.

use super::shown;
use crate::oracle::Truth;

/// Checks the writes returned by one read.
pub(crate) fn check(truth: &Truth, writes: &[usize]) -> Result<(), String> {
    for older in writes {
        for newer in writes {
            let (settled, by) = (&truth.writes[*older], &truth.writes[*newer]);
            // A write that was minted twice may appear with the dot of the mint that removed nothing.
            let took_off = by.dots.len() == 1 && settled.settled_by.iter().any(|(write, _)| write == newer);
            if older != newer
                && !truth.may_be_forgotten(*older)
                && (took_off || settled.seen_by.contains(newer))
            {
                return Err(format!(
                    "a read returned {} beside {}, which superseded it",
                    shown(&settled.rid),
                    shown(&by.rid)
                ));
            }
        }
    }
    Ok(())
}
