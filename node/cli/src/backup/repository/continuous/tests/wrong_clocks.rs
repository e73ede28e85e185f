//! Tests of a writer whose clock is or was wrong.

use super::{BANK, add_batch, add_round, complete, confirmed, empty, scope, start};
use crate::backup::repository::continuous::expiry::Expiry;
use crate::clock::now_ms;
use std::time::Duration;

const HOUR_MS: u64 = 3_600_000;

#[tokio::test]
async fn nothing_is_stored_or_lost_while_the_clocks_disagree() {
    let (_directory, repository) = empty();
    let mut appender = start(&repository).await;
    add_batch(&mut appender, "first").await;
    appender.clock.set_nodes_ms(now_ms() + HOUR_MS);
    appender.end_round(true).await.unwrap_err();
    appender.recover().await.unwrap_err();
    appender.clock.present().unwrap_err();
    assert!(repository.generations().await.unwrap().is_empty());
    appender.clock.set_nodes_ms(now_ms());
    appender.recover().await.unwrap();
    assert_eq!(appender.stored.batches, 1);
}

#[tokio::test]
async fn new_generation_is_never_dated_before_its_predecessor() {
    let (_directory, repository) = empty();
    let mut appender = start(&repository).await;
    appender.clock.set_nodes_ms(now_ms() + 50_000);
    complete(&mut appender, 0).await;
    // The restarted writer has the right time, and gives up the damaged generation.
    repository.delete(1, 1).await.unwrap();
    let mut restarted = start(&repository).await;
    add_round(&mut restarted, &scope(), &[0, BANK]).await;
    assert_eq!(restarted.stored.generation, 2);
    assert!(restarted.stored.progress.newest_round.unwrap().started_ms > appender.stored.time_ms);
}

#[tokio::test]
async fn backdated_successor_erases_no_fresh_history() {
    let (_directory, repository) = empty();
    let mut appender = start(&repository).await;
    complete(&mut appender, now_ms()).await;
    let mut successor = appender.successor(&scope());
    successor.progress.complete_ms = Some(now_ms() - HOUR_MS);
    complete(&mut successor, 0).await;
    let mut expiry = Expiry::new(repository.clone(), Duration::from_secs(1800));
    expiry.run(confirmed(now_ms()), Duration::MAX).await.unwrap();
    assert_eq!(repository.generations().await.unwrap(), [1, 2]);
}
