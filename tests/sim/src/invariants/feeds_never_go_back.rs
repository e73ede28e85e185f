//! A change feed never reports an older state of a key than it has reported before, also after a crash of the
//! consumer. A consumer that changes its data centre starts anew.

use super::feed_rounds_are_complete::reflects;
use crate::oracle::Oracle;
use crate::oracle::feeds::MirroredKey;

/// Checks a report with these serials, before the mirror applies it.
pub(crate) fn check(
    oracle: &Oracle,
    slot: usize,
    mirrored: &MirroredKey,
    serials: &[u64],
) -> Result<(), String> {
    let is_register = oracle.slots[slot].is_register;
    for serial in serials.iter().filter(|serial| !mirrored.serials.contains(serial)) {
        let is_old = if is_register {
            mirrored.seen.last() >= Some(serial)
        } else {
            mirrored.seen.contains(serial) && !oracle.may_be_forgotten(*serial as usize)
        };
        if is_old {
            return Err(format!("{serials:?} was reported after {:?}", mirrored.seen));
        }
    }
    // The linearizability checker judges the absence of a register.
    if is_register {
        return Ok(());
    }
    let mut earlier = mirrored.serials.iter().filter(|serial| mirrored.seen.contains(*serial));
    match earlier.find(|serial| !reflects(oracle, serials, **serial as usize)) {
        None => Ok(()),
        Some(write) => Err(format!("{serials:?} was reported, which does not supersede write {write}")),
    }
}
