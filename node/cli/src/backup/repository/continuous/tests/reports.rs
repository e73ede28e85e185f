//! Tests of what `--list`, `--verify`, the metrics and the preambles report.
//!
//! I-388: `--verify` succeeds only if every part has a point that can be restored.

use super::{BANK, CLUSTER, add_batch, add_round, complete, cursor_at, empty, scope, soon, start};
use crate::backup::repository::Preamble;
use crate::backup::repository::continuous::expiry::Expiry;
use crate::backup::repository::continuous::inspection::verify;
use crate::backup::repository::continuous::listing::ListedGeneration;
use crate::bulk::saved::BackupPart;
use crate::output;
use std::time::Duration;

#[tokio::test]
async fn unfinished_first_copy_fails_verification() {
    let (directory, repository) = empty();
    let url = directory.path().to_str().unwrap();
    let mut appender = start(&repository).await;
    add_batch(&mut appender, "first").await;
    appender.store().await.unwrap();
    assert!(verify(url, &[]).await.unwrap_err().line.contains("no restore point"));
    add_round(&mut appender, &scope(), &[0]).await;
    verify(url, &[]).await.unwrap();
}

#[tokio::test]
async fn listing_has_keyspaces_gaps_and_times() {
    let (_directory, repository) = empty();
    let mut appender = start(&repository).await;
    complete(&mut appender, 0).await;
    appender.progress.newest_round.as_mut().unwrap().ended_ms = 7;
    add_round(&mut appender, &scope(), &[0, BANK]).await;
    let generation = repository.generation(1).await.unwrap();
    let line = ListedGeneration::read(&repository, generation, &[]).await.unwrap().json();
    assert_eq!(line["keyspaces"][BANK]["name"], scope().header.keyspaces[BANK].name.as_str());
    assert_eq!(line["to"], output::utc_ms(appender.stored.time_ms));
    assert_eq!(line["gaps"][0]["from"], "1970-01-01T00:00:00.007Z");
}

#[tokio::test]
async fn generation_with_clear_text_is_not_listed_as_encrypted() {
    let (_directory, repository) = empty();
    for (number, is_first_encrypted) in [(1, false), (2, true)] {
        let mut preamble = Preamble::origin(CLUSTER.to_owned(), BackupPart::ALL, number);
        for is_encrypted in [is_first_encrypted, true] {
            preamble = Preamble { is_encrypted, ..preamble.successor() };
            let segment = preamble.seal(b"body");
            repository.create(&preamble, segment).await.unwrap();
        }
        let generation = repository.generation(number).await.unwrap();
        let line = ListedGeneration::read(&repository, generation, &[]).await.unwrap().json();
        assert_eq!(line["encrypted"], is_first_encrypted);
        assert_eq!(line["partly_encrypted"], !is_first_encrypted);
    }
}

#[tokio::test]
async fn change_of_site_is_recorded_and_inherited() {
    let (_directory, repository) = empty();
    let mut appender = start(&repository).await;
    assert_eq!(appender.note_site(0, Some("east")), None, "no point can have more");
    appender.end_batch(0, cursor_at(b"").to_string(), true);
    appender.end_round(true).await.unwrap();
    let mut saved = scope();
    saved.keep_saved(&appender.progress);
    let before_ms = appender.stored.time_ms;
    for appender in [&mut appender.successor(&saved), &mut appender] {
        assert_eq!(appender.note_site(0, None), None);
        assert_eq!(appender.note_site(0, Some("east")).unwrap().before_ms, before_ms);
    }
    saved.keep_saved(&appender.progress);
    assert!(appender.successor(&saved).progress.keyspaces[0].site_change.is_some());
}

#[tokio::test]
async fn retention_is_failing_until_it_succeeds() {
    let (directory, repository) = empty();
    complete(&mut start(&repository).await, 0).await;
    let mut expiry = Expiry::new(repository.clone(), Duration::ZERO);
    // This link cannot be listed, even by root.
    let obstacle = directory.path().join("0000000002");
    std::os::unix::fs::symlink(&obstacle, &obstacle).unwrap();
    expiry.run(soon(), Duration::MAX).await.unwrap_err();
    assert!(expiry.is_failing);
    std::fs::remove_file(obstacle).unwrap();
    expiry.run(soon(), Duration::MAX).await.unwrap();
    assert!(!expiry.is_failing);
}
