//! I-260 to I-263: in their serial order, all commands on a stream get the replies of a plain model.
//!
//! So IDs only grow, and an entry exists until it is trimmed or deleted. A group gets each entry as new once,
//! in order, and it is then pending until it is acknowledged or dropped. A rejected command has no effect.
//! The model runs a call at the time of its evaluation, so later replies reveal a replica that used another.

use crate::oracle::ledgers::CallHistory;
use crate::oracle::streams::STREAMS;
use crate::oracle::streams::model::{StreamModel, modelled_part};

/// Checks the calls that have a place in the [history](super::streams_have_one_history).
pub(crate) fn check(calls: &[CallHistory]) -> Result<(), String> {
    let mut uses = Vec::from_iter(calls.iter().flat_map(|call| call.visits.iter().zip(&call.streams)));
    // The reads of a state precede the write that ends it.
    uses.sort_by_key(|(visit, _)| (visit.length, visit.has_appended));
    let mut models = STREAMS.map(|_| StreamModel::default());
    for (_, used) in uses {
        let now_ms = used.now_ms();
        for (index, command) in used.commands.iter().enumerate() {
            let expected = models[used.stream].run(command, now_ms);
            let reply = used.replies.get(index).map(modelled_part);
            if reply.as_ref() != Some(&expected) {
                return Err(format!("{command:?} got {reply:?} instead of {expected:?}, in {used:?}"));
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::invariants::streams_have_one_history;
    use crate::oracle::ledgers::CallFate;
    use crate::oracle::streams::{StreamPlan, StreamUse};
    use anser_model::types::operation::{Command, GroupCommand, NewStreamId, StreamCommand};

    /// Confirmed calls that create a group, add an entry, deliver it, and find no other. The stream forgets
    /// the call `lost` at once.
    fn history(lost: Option<usize>) -> Vec<CallHistory> {
        let create = GroupCommand::Create { after: None, entries_read: None, creates_key: true };
        let fields = vec![("f".into(), "v".into())];
        let add = StreamCommand::Add { id: NewStreamId::Generated, fields, creates_key: true, trim: None };
        let read = GroupCommand::ReadNew { consumer: "c".into(), count: 1, needs_ack: true }.on("g".into());
        let mut kept: Vec<Command> = Vec::new();
        let mut calls = Vec::new();
        for (number, command) in [create.on("g".into()), add, read.clone(), read].into_iter().enumerate() {
            let mut model = StreamModel::default();
            for earlier in &kept {
                model.run(earlier, 7);
            }
            let plan = StreamPlan { stream: 0, commands: vec![command.into()], is_write: true };
            let mut used = StreamUse::new(number, plan);
            used.replies = used.commands.iter().map(|command| model.run(command, 7)).collect();
            if lost != Some(number) {
                kept.extend_from_slice(&used.commands);
            }
            let at = number as u64;
            calls.push(CallHistory {
                fate: CallFate::Confirmed(at),
                streams: vec![used],
                ..CallHistory::new(at)
            });
        }
        calls
    }

    fn passes(calls: Vec<CallHistory>) -> bool {
        streams_have_one_history::check(calls, &[3]).and_then(|calls| check(&calls)).is_ok()
    }

    #[test]
    fn only_an_unknown_delivery_may_be_either_kept_or_lost() {
        let fates = [CallFate::Confirmed(2), CallFate::Unknown, CallFate::Failed];
        let verdicts = |lost| {
            fates.map(|fate| {
                let mut calls = history(lost);
                calls[2].fate = fate;
                passes(calls)
            })
        };
        assert_eq!(verdicts(None), [true, true, false]);
        assert_eq!(verdicts(Some(2)), [false, true, true]);
    }

    #[test]
    fn repeated_or_skipped_delivery_is_found() {
        for (from, to) in [(2, 3), (3, 2)] {
            let mut calls = history(None);
            calls[to].streams[0].replies[1] = calls[from].streams[0].replies[1].clone();
            assert!(!passes(calls));
        }
    }
}
