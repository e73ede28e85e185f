//! The meaning of a put's context in a linearizable keyspace: a condition on the key's revision.

use crate::client::{ContextArg, Failure};
use crate::replace;
use alloc::string::ToString;
use anser_model::token::{BadToken, RevisionToken};
use anser_model::types::operation::Condition;
use anser_model::{Key, KeyspaceId};

/// The condition that the context of a put to `key` stands for.
///
/// # Errors
/// [`Failure::BadContext`], unless the context is blind or is a token that one of `mac_keys` has sealed.
pub fn condition_of(
    context: &ContextArg,
    mac_keys: &[[u8; 32]],
    keyspace: KeyspaceId,
    key: &Key,
) -> Result<Condition, Failure> {
    let open = |text| RevisionToken::open(text, mac_keys, keyspace, key);
    let refusal = |why: BadToken| Failure::BadContext(why.to_string());
    match context {
        ContextArg::Blind => Ok(Condition::None),
        ContextArg::Sibling => {
            Err(Failure::BadContext("a linearizable keyspace has no siblings; omit the context".to_string()))
        }
        ContextArg::Token(text) => match replace::read_token(text) {
            None => open(text).map(RevisionToken::condition).map_err(refusal),
            Some("") => Ok(Condition::None),
            // The token only orders the put after its read, which consensus does anyway.
            Some(read) => match open(read) {
                Ok(_) | Err(BadToken::ReadOnly) => Ok(Condition::None),
                Err(why) => Err(refusal(why)),
            },
        },
    }
}
