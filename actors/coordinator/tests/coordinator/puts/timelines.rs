//! Tests of the timelines that sampled and slow puts report.

use crate::rig::*;
use anser_machine::{Count, Machine, Op, OutcomeKind, Timeline, WriteTimes};
use anser_model::KeyspaceId;

fn timelines(rig: &Rig) -> Vec<Timeline> {
    let timeline =
        |count: &Count| if let Count::Timeline(found) = count { Some((**found).clone()) } else { None };
    rig.counts.iter().filter_map(timeline).collect()
}

/// Runs a put that is minted after 10 us, synced locally after 30 us, and by a peer after 70 us.
fn put_in_70_us(rig: &mut Rig) {
    let request = put_minted_by(true);
    let mint = rig.put(request.clone()).remove(0);
    rig.tick = rig.tick.plus_us(10);
    let stores = rig.minted(&mint, &minted(&request));
    rig.tick = rig.tick.plus_us(20);
    rig.durable(&mint);
    rig.tick = rig.tick.plus_us(40);
    assert_eq!(rig.durable(&stores[0]).len(), 1);
}

#[test]
fn put_is_slow_once_its_time_in_the_mailbox_is_included() {
    let mut rig = Rig::reporting_slow(75);
    rig.machine.note_mailbox_wait(4);
    put_in_70_us(&mut rig);
    assert_eq!(timelines(&rig), []);

    let started = rig.tick;
    rig.machine.note_mailbox_wait(5);
    put_in_70_us(&mut rig);
    let write =
        WriteTimes { asked: started, minted: Some(started.plus_us(10)), synced: Some(started.plus_us(30)) };
    let expected = Timeline {
        op: Op::Put,
        keyspace: Some(KeyspaceId(1)),
        outcome: OutcomeKind::Ok,
        is_forwarded: false,
        is_sampled: false,
        is_slow: true,
        mailbox_us: 5,
        started,
        write: Some(write),
        answered: started.plus_us(70),
    };
    assert_eq!(timelines(&rig), [expected]);
}

#[test]
fn forwarded_put_that_times_out_reports_the_stage_that_it_reached() {
    let mut rig = Rig::reporting_slow(1_000);
    let request = put_minted_by(true);
    let mint = rig.forwarded(request.clone()).remove(0);
    rig.minted(&mint, &minted(&request));
    let write = WriteTimes { asked: rig.tick, minted: Some(rig.tick), synced: None };
    rig.pass(TIMEOUT_US);
    let [timeline] = &timelines(&rig)[..] else { panic!("{:?}", rig.counts) };
    assert_eq!((timeline.outcome, timeline.is_forwarded), (OutcomeKind::Unknown, true));
    assert_eq!(timeline.write, Some(write));
}

#[test]
fn fast_puts_are_sampled() {
    let mut rig = Rig::new();
    (0..200).for_each(|_| put_in_70_us(&mut rig));
    let flags: Vec<_> =
        timelines(&rig).iter().map(|timeline| (timeline.is_sampled, timeline.is_slow)).collect();
    assert_eq!(flags, [(true, false); 3]);
}
