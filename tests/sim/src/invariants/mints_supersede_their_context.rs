//! I-4 at minting: no version covered by a write's context remains live on the replica that mints the write.
//! This holds while the key has had fewer writes than a replica remembers request IDs.

use super::short_id;
use crate::oracle::{Mint, Oracle};

/// Checks one mint.
pub(crate) fn check(oracle: &Oracle, mint: &Mint) -> Result<(), String> {
    let seen =
        |beside: &&usize| oracle.token_covers(mint.write, **beside) && !oracle.may_be_forgotten(**beside);
    match mint.beside.iter().find(seen) {
        None => Ok(()),
        Some(old) => Err(format!(
            "{}, minted as {}, did not supersede {}, which its context covers",
            short_id(&oracle.writes[mint.write].rid),
            mint.dot,
            short_id(&oracle.writes[*old].rid)
        )),
    }
}
