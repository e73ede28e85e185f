//! Commands on sets.

use super::source::EvaluatedKey;
use super::{Environment, Outcome, elements, integer, unchanged};
use crate::types::operation::{Kind, Reply, SetCommand};
use bytes::Bytes;

pub(super) fn apply(command: &SetCommand, source: EvaluatedKey<'_>, environment: &Environment) -> Outcome {
    let set = source.elements(Kind::Set)?;
    let items =
        |chosen: &[(Bytes, Bytes)]| Reply::Items(chosen.iter().map(|(member, _)| member.clone()).collect());
    match command {
        SetCommand::Add(members) => {
            elements::put_all(set, members.iter().map(|it| (it.clone(), Bytes::new())))
        }
        SetCommand::Remove(members) => elements::remove_named(set, members),
        SetCommand::Members => unchanged(Reply::Items(set.whole().names().cloned().collect())),
        SetCommand::Contains(members) => unchanged(Reply::Integers(
            members.iter().map(|member| set.get(member).is_some().into()).collect(),
        )),
        SetCommand::Length => unchanged(integer(set.len())),
        SetCommand::Random(count) => unchanged(items(&elements::choose(set, *count, environment)?)),
        SetCommand::Pop(count) => {
            let popped = elements::sample(set, *count, environment);
            Ok((items(&popped), elements::removals(set, popped.iter().map(|(member, _)| member))))
        }
    }
}
