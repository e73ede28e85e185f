//! Tests of the segment format, of conditional creation, and of the choice of a point.
//!
//! I-305: a segment is created whole, and never replaced. A writer that finds other bytes under its name
//! stops.
//!
//! I-306: a segment is used only if it has its hashes, its name and its predecessor.

use super::fuzzing::{decode_items, read_segment};
use super::*;
use crate::backup::format::SegmentItem;
use crate::backup::format::fuzzing::segment_body;
use crate::bulk::saved::SavedKey;
use anser_client::{Key, StoredValue};
use anser_model::{KeyspaceId, PartitionId};
use anser_proto::feed::read::FeedPosition;
use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey};
use std::ffi::OsStr;
use std::fs;
use std::os::unix::ffi::OsStrExt;
use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

/// Bytes of format 1. Every release must read them.
fn golden(name: &str) -> Vec<u8> {
    let hex = include_str!("golden.txt").lines().find_map(|line| line.strip_prefix(name)).unwrap().trim();
    (0..hex.len()).step_by(2).map(|at| u8::from_str_radix(&hex[at..at + 2], 16).unwrap()).collect()
}

fn empty() -> (TempDir, Repository) {
    let directory = tempfile::tempdir().unwrap();
    let repository = Repository::open(directory.path().to_str().unwrap()).unwrap();
    (directory, repository)
}

fn origin(generation: u64) -> Preamble {
    Preamble::origin("0f".to_owned(), BackupPart::ALL, generation)
}

/// Writes a segment with a point for each time. The odd times are those of exact points.
async fn write_points(repository: &Repository, generation: u64, times_ms: &[u64]) {
    let mut preamble = origin(generation);
    for &time_ms in times_ms {
        preamble = Preamble { time_ms, ..preamble.successor() };
        let number = preamble.number;
        let point = Point { first_segment: number, last_segment: number, started_ms: 0, ended_ms: time_ms };
        if time_ms % 2 == 1 {
            preamble.progress.newest_exact = Some(point);
            preamble.progress.complete_ms.get_or_insert(time_ms);
        } else {
            preamble.progress.newest_round = Some(point);
        }
        let segment = preamble.seal(b"body");
        assert!(repository.create(&preamble, segment).await.unwrap());
    }
}

#[test]
fn preamble_has_its_golden_bytes() {
    let point =
        |n: u64| Some(Point { first_segment: n, last_segment: n + 1, started_ms: n + 2, ended_ms: n + 3 });
    let keyspace = KeyspaceProgress {
        cursor: Some("c".to_owned()),
        is_read: true,
        behind_since: Some(PointStart { segment: 26, time_ms: 27 }),
        round: point(28),
        ..KeyspaceProgress::new(KeyspaceId(8))
    };
    let progress = Progress {
        keyspaces: vec![keyspace],
        open_round: Some(PointStart { segment: 9, time_ms: 10 }),
        first_round: point(11),
        newest_round: point(15),
        first_exact: None,
        newest_exact: point(19),
        complete_ms: Some(23),
        first_weight: 24,
        later_weight: 25,
        access: Some(SavedAccess { segment: 32, time_ms: 33 }),
        ..Progress::default()
    };
    let encoded = golden("preamble");
    let mut segment = b"\x89ANSERSG\x01".to_vec();
    segment.extend((encoded.len() as u32).to_le_bytes());
    segment.extend(&encoded);
    let hash = *blake3::hash(&segment).as_bytes();
    segment.extend(hash);
    let expected = Preamble {
        part: BackupPart { number: 2, count: 3 },
        number: 5,
        previous: [0xaa; 32],
        time_ms: 6,
        kind: SegmentKind::Exact,
        continues_batch: true,
        batches: 7,
        progress,
        is_encrypted: true,
        body_hash: [0xbb; 32],
        hash,
        ..origin(4)
    };
    assert_eq!(Preamble::decode(&segment, segment.len() as u64), Ok(expected));
    assert!(read_segment(&encoded));
}

/// Decodes the golden preamble, followed by these bytes.
fn with_annex(annex: &[u8]) -> Result<Preamble, Defect> {
    let segment = preamble::frame(&[&golden("preamble"), annex].concat());
    Preamble::decode(&segment, segment.len() as u64)
}

#[tokio::test]
async fn annex_has_its_golden_bytes() {
    let annex = ["annex", "lineage", "timeline", "ancestry", "unread"].map(golden).concat();
    let mut preamble = Preamble { is_encrypted: false, ..with_annex(&annex).unwrap() };
    let mut expected = with_annex(&[]).unwrap().progress;
    let name = anser_model::KeyspaceName::default();
    expected.scope = RepositoryScope::All;
    expected.omitted = OmittedKeyspaces::seal(&[(KeyspaceId(34), name.clone())], &[]).await.unwrap();
    expected.existing = vec![KeyspaceId(38)];
    expected.gaps = vec![Gap { from_ms: 35, to_ms: 36 }];
    expected.ring_version = Some(52);
    expected.parts_found = 53;
    expected.lineage = Some(Lineage {
        generation: 39,
        last_segment: 40,
        last_ms: 41,
        keep_for_ms: Some(42),
        access: Some(progress::AccessDate { epoch: 50, time_ms: 51 }),
    });
    let reading = MachineTime { boot: 47, uptime_ms: 48, wall_ms: 49 };
    expected.timeline = Some(Timeline {
        epoch: 43,
        confirmed_ms: 44,
        steps_ms: 45,
        longest_step_ms: 46,
        reading,
        behind_ms: 54,
    });
    expected.ancestry = Ancestry::starting_at(55);
    let changes = [anser_model::ring::ChangeId(58)];
    expected.ancestry.advance(&RingHistory::new(56, &changes, &[(KeyspaceId(57), name.clone())], 59));
    expected.keyspaces[0].unread.in_round = true;
    expected.keyspaces[0].is_copied = true;
    expected.keyspaces[0].site_change = Some(SiteChange { from: Some("dc".to_owned()), before_ms: 37 });
    assert_eq!(preamble.progress, expected);
    assert_eq!(preamble.omitted_names(&[]).await, Ok(vec![name]));
    let sealed = preamble.seal(b"");
    assert!(sealed[..sealed.len() - blake3::OUT_LEN].ends_with(&annex));
    assert!(read_segment(&[golden("preamble"), annex].concat()));
}

#[test]
fn copy_outlasts_a_writer_that_drops_the_annex() {
    let followed = with_annex(&[]).unwrap();
    assert_eq!(followed.progress.scope, RepositoryScope::Feeds);
    let mut copied = followed;
    copied.progress.keyspaces[0].cursor = None;
    let segment = preamble::frame(&postcard::to_allocvec(&copied).unwrap());
    let progress = Preamble::decode(&segment, segment.len() as u64).unwrap().progress;
    assert_eq!(progress.scope, RepositoryScope::All);
    assert!(progress.keyspaces[0].is_copied);
}

#[test]
fn annex_can_be_extended_but_not_truncated() {
    let parts = ["annex", "lineage", "timeline", "ancestry", "unread"].map(golden);
    let annex = parts.concat();
    assert_eq!(with_annex(&golden("annex")).unwrap().progress.lineage, None);
    assert_eq!(with_annex(&[&annex, b"later".as_slice()].concat()).unwrap().progress.gaps.len(), 1);
    assert_eq!(with_annex(&[2]), Err(Defect::Version(2)));
    let part_ends = [1, 2, 3, 4].map(|count| parts[..count].concat().len());
    for end in (1..annex.len()).filter(|end| !part_ends.contains(end)) {
        assert_eq!(with_annex(&annex[..end]), Err(Defect::Corrupt), "{end}");
    }
}

#[test]
fn only_the_longest_gaps_are_recorded() {
    let mut progress = Progress::default();
    let mut ended_ms = 0;
    for minutes in [0, 600].into_iter().chain(1..40) {
        ended_ms += minutes * 60_000;
        progress.add_round(Point { first_segment: 1, last_segment: 1, started_ms: 0, ended_ms });
    }
    let minutes: Vec<u64> = progress.gaps.iter().map(|gap| (gap.to_ms - gap.from_ms) / 60_000).collect();
    assert_eq!(minutes, [600].into_iter().chain(25..40).collect::<Vec<u64>>());
}

#[test]
fn items_have_their_golden_bytes() {
    let key = Key::new("a").unwrap();
    let deleted = Key::new("b").unwrap();
    let from = FeedPosition::of_key(PartitionId(1), 2, &key, false);
    let to = FeedPosition::of_key(PartitionId(1), 3, &deleted, true);
    let versions = vec![StoredValue::new(Bytes::from_static(b"v"), None)];
    let saved = SavedKey { key, versions, collections: Vec::new(), revision: None, piece: None };
    let expected = [
        SegmentItem::Key { position: from.clone(), saved },
        SegmentItem::Deleted { position: to.clone(), key: deleted },
        SegmentItem::Resync { from, to },
        SegmentItem::BatchEnd,
    ];
    assert_eq!(decode_items(&segment_body(&golden("records"))).unwrap(), expected.map(|item| (0, item)));
    assert!(read_segment(&golden("records")));
}

#[test]
fn every_truncated_or_changed_segment_is_refused() {
    let segment = origin(1).successor().seal(b"body");
    assert!(Preamble::unseal(&segment).is_ok());
    for at in 0..segment.len() {
        assert_eq!(Preamble::unseal(&segment.slice(..at)), Err(Defect::Truncated), "{at}");
        let mut changed = segment.to_vec();
        changed[at] ^= 1;
        let defect = Preamble::unseal(&changed.into()).unwrap_err();
        assert!(!matches!(defect, Defect::Version(_)), "{at}");
    }
}

#[test]
fn newer_version_needs_its_hash() {
    let mut segment = b"\x89ANSERSG\x02\x03\0\0\0new".to_vec();
    let hash = *blake3::hash(&segment).as_bytes();
    segment.extend(hash);
    assert_eq!(Preamble::unseal(&segment.clone().into()), Err(Defect::Version(2)));
    segment[8] = 3;
    assert_eq!(Preamble::unseal(&segment.into()), Err(Defect::Corrupt));
}

#[tokio::test]
async fn segment_is_created_once_and_its_upload_can_be_repeated() {
    let (directory, repository) = empty();
    let leftover = directory.path().join("0000000001/0000000001#1");
    fs::create_dir(leftover.parent().unwrap()).unwrap();
    fs::write(&leftover, "a killed writer's fragment").unwrap();
    repository.probe().await.unwrap();
    let mut preamble = origin(1).successor();
    for (body, is_stored) in [(b"ours", true), (b"ours", true), (b"else", false)] {
        let segment = preamble.seal(body);
        assert_eq!(repository.create(&preamble, segment).await, Ok(is_stored));
    }
    let newest = repository.generations().await.unwrap().pop().unwrap();
    let generation = repository.generation(newest).await.unwrap();
    assert_eq!(repository.fetch(&generation, 1, None).await.unwrap().body, "ours");
    assert!(!leftover.exists());
}

#[tokio::test]
async fn stray_files_are_ignored() {
    let (directory, repository) = empty();
    write_points(&repository, 1, &[10, 20]).await;
    let root = directory.path();
    for parent in [root.to_path_buf(), root.join("0000000001")] {
        fs::write(parent.join("Icon\r"), "stray").unwrap();
        fs::write(parent.join("1800000000"), "named by its time").unwrap();
        fs::create_dir(parent.join("1800000001")).unwrap();
        std::os::unix::fs::symlink("loop", parent.join("loop")).unwrap();
        // Some file systems refuse invalid UTF-8.
        _ = fs::write(parent.join(OsStr::from_bytes(b"caf\xe9")), "stray");
    }
    fs::write(root.join("0000000002"), "no generation").unwrap();
    fs::create_dir(root.join("0000000001/0000000003")).unwrap();
    assert_eq!(repository.list_parts().await.unwrap(), [BackupPart::ALL]);
    assert_eq!(repository.generations().await.unwrap(), [1]);
    let generation = repository.generation(1).await.unwrap();
    assert_eq!(repository.newest_preamble(&generation).await.unwrap().number, 2);
    assert!(repository.generation(9).await.unwrap().segments.is_empty());
}

#[tokio::test]
async fn foreign_segments_are_refused() {
    let (directory, repository) = empty();
    let (other_directory, other) = empty();
    write_points(&repository, 1, &[10, 20]).await;
    write_points(&other, 1, &[12, 20, 30]).await;
    for (source, expected) in [("0000000002", Defect::Unlinked), ("0000000003", Defect::Misplaced)] {
        let source = other_directory.path().join("0000000001").join(source);
        fs::copy(source, directory.path().join("0000000001/0000000002")).unwrap();
        let generation = repository.generation(1).await.unwrap();
        let first = repository.preamble(&generation, 1).await.unwrap();
        let error = repository.fetch(&generation, 2, Some(&first)).await.unwrap_err();
        assert!(matches!(error, SegmentError::Damaged { defect, .. } if defect == expected), "{error}");
    }
}

#[tokio::test]
async fn probe_refuses_a_server_that_accepts_every_put() {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let endpoint = format!("http://{}", listener.local_addr().unwrap());
    tokio::spawn(async move {
        while let Ok((mut socket, _)) = listener.accept().await {
            let mut request: Vec<u8> = Vec::new();
            while !request.ends_with(b"twice.\n") {
                request.push(socket.read_u8().await.unwrap());
            }
            let reply = b"HTTP/1.1 200 OK\r\netag: \"1\"\r\ncontent-length: 0\r\nconnection: close\r\n\r\n";
            socket.write_all(reply).await.unwrap();
        }
    });
    let builder = AmazonS3Builder::new()
        .with_access_key_id("test")
        .with_secret_access_key("test")
        .with_endpoint(&endpoint)
        // Replaces any proxy of the environment.
        .with_proxy_url(&endpoint)
        .with_config(AmazonS3ConfigKey::Client(object_store::ClientConfigKey::NoSystemCertificates), "true");
    let repository =
        Repository { store: Store::bucket("backups/shop", builder).unwrap(), part: BackupPart::ALL };
    let failure = repository.probe().await.unwrap_err();
    assert!(failure.line.contains("--single-writer"), "{failure}");
}
