//! The current build reads and changes the registers of a saved data directory that keep unconfirmed replies.
//! `save_kept.sh` created the fixture.

use crate::data::{check_directories, start_saved};
use anser_testkit::Setup;
use redis::Commands;

#[test]
fn saved_registers_with_kept_replies_are_read_and_changed() {
    for archive in crate::of_releases("kept.tar.gz") {
        let mut cluster = start_saved(&archive, Setup { words: &["--nodes", "1"], ..Setup::default() });
        let url = format!("redis://{}/2", cluster.nodes[0].quic);
        let mut connection = redis::Client::open(url).unwrap().get_connection().unwrap();
        assert_eq!(connection.lpop("jobs", None), Ok("second".to_owned()));
        assert_eq!(connection.llen("jobs"), Ok(1));
        assert_eq!(connection.exists("token"), Ok(false));
        assert_eq!(connection.set_nx("token", "new"), Ok(true));
        cluster.stop();
        check_directories(&cluster);
    }
}
