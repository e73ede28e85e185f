//! The current build reads and changes the streams and sketches of a saved data directory, and reads their
//! backup and export. `save_streams.sh` created the fixtures.

use crate::data::{check_directories, start_saved};
use anser_testkit::Setup;
use redis::{Connection, FromRedisValue, Value};

/// The estimate of Redis for the numbers from 1 to 5,000.
const DENSE_COUNT: u64 = 4985;

fn run<T: FromRedisValue>(connection: &mut Connection, line: &str) -> T {
    let words: Vec<&str> = line.split(' ').collect();
    redis::cmd(words[0]).arg(&words[1..]).query(connection).unwrap_or_else(|error| panic!("{line}: {error}"))
}

#[test]
fn saved_streams_and_sketches_are_read_and_changed() {
    for archive in crate::of_releases("streams.tar.gz") {
        let mut cluster = start_saved(&archive, Setup { words: &["--nodes", "1"], ..Setup::default() });
        let dir = cluster.dir.display().to_string();
        assert_ne!(cluster.cli("scan db2 --count --pages").exits(0).text(), "0\n");
        cluster.cli(&format!("restore {dir}/streams.anser --keyspace db2 --into db3")).exits(0);
        for database in [0, 2, 3] {
            let url = format!("redis://{}/{database}", cluster.nodes[0].quic);
            let connection = &mut redis::Client::open(url).unwrap().get_connection().unwrap();
            if database != 0 {
                cluster.cli(&format!("load {dir}/streams.jsonl --keyspace db{database} --verify")).exits(0);
                continue_streams(connection);
            }
            assert_eq!(run::<u64>(connection, "PFCOUNT dense"), DENSE_COUNT);
            assert_eq!(run::<u64>(connection, "PFADD sparse ada edsger"), 1);
            assert_eq!(run::<u64>(connection, "PFCOUNT sparse"), 3);
        }
        cluster.stop();
        check_directories(&cluster);
    }
}

fn continue_streams(connection: &mut Connection) {
    assert_eq!(run::<u64>(connection, "XLEN jobs"), 59);
    assert_eq!(run::<String>(connection, "XADD empty 7-* field value"), "7-1");
    assert_eq!(run::<String>(connection, "XADD jobs 60-* field value"), "60-1");
    assert_eq!(run::<Vec<Value>>(connection, "XPENDING jobs workers - + 9 ada").len(), 2);
    run::<Value>(connection, "XREADGROUP GROUP workers grace COUNT 1 STREAMS jobs >");
    assert_eq!(run::<u64>(connection, "XACK jobs workers 2-0 3-0 4-0"), 3);
}
