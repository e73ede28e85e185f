//! The current build reads and changes a saved data directory that has a range tombstone with its pending
//! flush, a short paged list with packed results, and a stream with pages of format 2. `save_queues.sh`
//! created the fixture.

use crate::data::{check_directories, start_saved};
use anser_testkit::{READY_WITHIN, Setup, wait_for};
use redis::Commands;

#[test]
fn saved_range_tombstone_is_read_and_flushed() {
    for archive in crate::of_releases("queues.tar.gz") {
        let mut cluster = start_saved(&archive, Setup { words: &["--nodes", "1"], ..Setup::default() });
        let url = format!("redis://{}/2", cluster.nodes[0].quic);
        let mut connection = redis::Client::open(url).unwrap().get_connection().unwrap();
        let flushes = || cluster.metric("anser_collection_flushes_total", &[]);
        let pages = || cluster.cli("scan db2 --count --pages").exits(0).text();

        let items = vec!["first".to_owned(), "x".repeat(1_000_000), "last".to_owned()];
        assert!(connection.lrange("trimmed", 0, -1) == Ok(items.clone()));
        assert_eq!(connection.rpush("trimmed", "new"), Ok(4));
        wait_for("the pending flush ends", READY_WITHIN, || flushes() > 0.0);
        assert!(connection.lrange("trimmed", 0, 2) == Ok(items));
        assert_eq!(connection.del("trimmed"), Ok(1));

        let read = redis::cmd("XRANGE").arg("events").arg("-").arg("+").query(&mut connection);
        let entry = |number| (format!("{number}-0"), ("f".to_owned(), "x".repeat(8200)));
        let entries: Vec<Vec<(String, (String, String))>> = read.unwrap();
        assert!(entries.concat() == Vec::from_iter((1..=400).map(entry)));
        let trimmed = redis::cmd("XTRIM").arg("events").arg("MAXLEN").arg(50).query(&mut connection);
        assert_eq!(trimmed, Ok(350));
        assert_eq!(connection.del("events"), Ok(1));

        let jobs = Vec::from_iter((1..=40).map(|job| format!("{job:0100}")));
        assert_eq!(connection.lpop("busy", 100.try_into().ok()), Ok(jobs));
        wait_for("all pages are deleted", READY_WITHIN, || pages() == "0\n");
        cluster.stop();
        check_directories(&cluster);
    }
}
