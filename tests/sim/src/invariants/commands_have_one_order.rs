//! I-49: while all coordinators choose the same executor, the commands that write a key take effect in one
//! order, including a plain `SET` unless its keyspace has timestamp order.

use crate::oracle::{Replay, TypedRequest, comparable_replies};
use anser_model::Hlc;

/// Checks two concurrent requests, and the requests immediately before and after them. The one before must
/// determine the key's value, and none may depend on the time.
pub(crate) fn check(
    before: &TypedRequest,
    [a, b]: [&TypedRequest; 2],
    after: &TypedRequest,
) -> Result<(), String> {
    let explains = |order: &[&TypedRequest; 3]| {
        let mut replay = Replay::of_value(None, Hlc::default(), None);
        replay.run(&before.commands);
        order
            .iter()
            .all(|it| comparable_replies(&replay.run(&it.commands)) == comparable_replies(&it.replies))
    };
    if [[a, b, after], [b, a, after]].iter().any(explains) {
        return Ok(());
    }
    let [a, b, after] = [a, b, after].map(|it| format!("{:?} got {:?}", it.commands, it.replies));
    Err(format!("after {:?}, no order explains that {a} and {b}, and then {after}", before.commands))
}
