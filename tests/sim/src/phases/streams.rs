//! Reads the streams of the recovered cluster, and checks all requests and calls on them.

use super::collections::REQUESTS_US;
use crate::clients::streams::final_plan;
use crate::cluster::Cluster;
use crate::invariants::{streams_have_one_history, streams_match_the_model};
use crate::oracle::ledgers::{CallFate, CallHistory};
use crate::oracle::streams::{STREAMS, stream_key};
use crate::recorder::{Invariant, Recorder, Situation};
use crate::world::World;
use anser_model::types::operation::{Command, GroupCommand, Reply, StreamCommand, StreamReply};

pub(super) fn check_streams(world: &mut World) {
    if !world.cluster.profile.has_streams {
        return;
    }
    let Some(c) = world.cluster.clients.iter().position(|client| client.collections.is_some()) else {
        return;
    };
    let mut last_writes = Vec::new();
    for stream in 0..STREAMS.len() {
        let Cluster { clients, callers, recorder, .. } = &mut world.cluster;
        let client = clients[c].collections.as_mut().expect("a client of collections");
        client.must_succeed = true;
        client.submit(final_plan(stream), None, &mut callers.record.borrow_mut().calls, recorder.now());
        last_writes.extend(client.stream_call);
        world.begin(c);
        world.require(Invariant::RegistersMakeProgress, REQUESTS_US, |cluster| cluster.clients[c].is_idle());
    }
    let calls = completed_calls(&world.cluster);
    let recorder = &mut world.cluster.recorder;
    let ordered = streams_have_one_history::check(calls, &last_writes);
    if let Ok(calls) = &ordered {
        recorder.verify(Invariant::StreamsMatchTheModel, streams_match_the_model::check(calls));
        calls.iter().for_each(|call| cover_call(recorder, call));
    }
    recorder.verify(Invariant::StreamsHaveOneHistory, ordered.map(drop));
}

/// All calls, with the replies that were decided but never reached their clients.
fn completed_calls(cluster: &Cluster) -> Vec<CallHistory> {
    let history = cluster.oracle.collections.as_ref().expect("a profile with collections");
    let mut calls = cluster.callers.record.borrow().calls.clone();
    for used in calls.iter_mut().flat_map(|call| &mut call.streams) {
        if let Some(rid) = used.unanswered
            && let Some(replies) = history.decided_replies(stream_key(used.stream), rid)
        {
            used.replies = replies.to_vec();
        }
    }
    calls
}

/// Counts the situations of a call that has taken effect.
fn cover_call(recorder: &mut Recorder, call: &CallHistory) {
    let written = call.streams.iter().filter(|used| used.is_write).count();
    recorder.sometimes_if(Situation::StreamsWrittenTogether, written > 1);
    recorder.sometimes_if(Situation::UnknownStreamWriteApplied, call.fate == CallFate::Unknown);
    for used in &call.streams {
        for (command, reply) in used.commands.iter().zip(&used.replies) {
            if let Command::Stream { command, .. } = command
                && let StreamCommand::Group { command: GroupCommand::Acknowledge(_), .. } = &**command
            {
                recorder.sometimes_if(Situation::EntryAcknowledged, *reply != Reply::Integer(0));
            }
        }
        for reply in used.stream_replies() {
            match reply {
                StreamReply::Id(id) => {
                    recorder.sometimes_if(Situation::StreamAheadOfClock, id.ms > used.now_ms())
                }
                StreamReply::Claimed { entries, deleted, .. } => {
                    recorder.sometimes_if(Situation::IdleEntryClaimed, !entries.is_empty());
                    recorder.sometimes_if(Situation::PendingOutlivedEntry, !deleted.is_empty());
                }
                _ => {}
            }
        }
    }
}
