//! Tests of block reads that complete within the drain that requested them.

use super::*;
use crate::drain::INLINE_FETCHES_MAX;

/// Delivers the commands in one batch, followed by one that is answered, and waits for that answer.
async fn run(commands: &[&'static str]) -> Fixture {
    let fixture = Fixture::new(config());
    let batch = commands.iter().chain(&["last"]).zip(0..).map(|(command, seq)| ask(seq, command));
    fixture.actor.deliver(batch.collect());
    until(|| fixture.recorder.answers().contains_key(&(commands.len() as u64))).await;
    fixture
}

#[test]
fn cached_blocks_arrive_before_the_next_message() {
    in_virtual_time(async {
        let fixture = run(&["cached:1", "uncached", "cached:0"]).await;
        let events = ["timeout", "cached:1", "fetched", "fetched", "uncached", "cached:0", "fetched", "last"];
        assert_eq!(fixture.log.of_generation(0), events);
        assert_eq!(fixture.recorder.disk_calls.load(SeqCst), 1, "for the uncached block");
    });
}

#[test]
fn full_batch_of_cached_reads_takes_one_drain() {
    in_virtual_time(async {
        let fixture = run(&[&["first"], &["cached:0"; 62][..]].concat()).await;
        assert_eq!(fixture.log.ticks_of("fetched").len(), 62);
        assert_eq!(fixture.recorder.send_calls.load(SeqCst), 1);
        assert_eq!(fixture.recorder.disk_calls.load(SeqCst), 0);
    });
}

#[test]
fn long_chain_of_reads_continues_on_the_disk_threads() {
    in_virtual_time(async {
        let fixture = run(&["cached:1000"]).await;
        assert_eq!(fixture.log.ticks_of("fetched").len(), INLINE_FETCHES_MAX);
        assert_eq!(fixture.recorder.disk_calls.load(SeqCst), 1);
    });
}

#[test]
fn panic_over_a_block_discards_only_the_effects_of_that_step() {
    in_virtual_time(async {
        let fixture = run(&["first", "poisoned-block"]).await;
        assert_eq!(fixture.recorder.answers(), answers(&[(0, "ok"), (1, "Crashed"), (2, "ok")]));
        assert_eq!(fixture.recorder.disk_calls.load(SeqCst), 0);
    });
}
