//! Single-step tests of the expiry time that a put gets from its keyspace.

use crate::rig::*;
use anser_model::Hlc;
use anser_proto::client::PutRequest;

#[test]
fn keyspace_ttl_counts_from_the_timestamp_unless_that_is_far_ahead() {
    for (issued_ms, start_ms) in [(WALL_MS - 70, WALL_MS - 70), (WALL_MS + 1_200_000, WALL_MS)] {
        let mut record = record(3);
        record.keyspaces[0].ttl_ms = Some(5000);
        let mut rig = Rig::serving(record, 10);
        let sent = rig.put(PutRequest { issued: Hlc::from_ms(issued_ms), ..put_minted_by(true) });
        assert_eq!(write_of(&sent[0]).expires, Some(start_ms + 5000));
    }
}
