//! Converts the replies of commands to the results of calls.

use crate::codec::Codec;
use crate::request::operation::Unfit;
use anser_model::types::operation::Reply;
use bytes::Bytes;

pub(super) fn decode<C: Codec>(element: Bytes) -> Result<C::Value, Unfit> {
    C::decode(element).map_err(|why| Unfit::Decode(format!("a collection of {}", C::describe()), why))
}

pub(super) fn done(reply: Reply) -> Result<(), Unfit> {
    if reply == Reply::Done { Ok(()) } else { Err(Unfit::Reply) }
}

pub(super) fn integer(reply: Reply) -> Result<i64, Unfit> {
    if let Reply::Integer(number) = reply { Ok(number) } else { Err(Unfit::Reply) }
}

pub(super) fn count(reply: Reply) -> Result<u64, Unfit> {
    u64::try_from(integer(reply)?).map_err(|_| Unfit::Reply)
}

/// Whether a count is positive.
pub(super) fn flag(reply: Reply) -> Result<bool, Unfit> {
    Ok(count(reply)? > 0)
}

/// The elements of a reply that has none, one or several.
pub(super) fn items<C: Codec>(reply: Reply) -> Result<Vec<C::Value>, Unfit> {
    let items = match reply {
        Reply::Nil => Vec::new(),
        Reply::Bytes(item) => vec![item],
        Reply::Items(items) => items,
        Reply::OptionalItems(items) => items.into_iter().flatten().collect(),
        _ => return Err(Unfit::Reply),
    };
    items.into_iter().map(decode::<C>).collect()
}

/// The element of a reply that has at most one.
pub(super) fn item<C: Codec>(reply: Reply) -> Result<Option<C::Value>, Unfit> {
    Ok(items::<C>(reply)?.pop())
}
