//! Reads of streams that block, and those in blocks and scripts.

use super::threads::{block, run};
use super::{Setup, eval, is_error, request};
use anser_resp::Frame;

/// The reply with one entry, whose field `f` has the value `v`.
pub(super) fn delivered(key: &'static str, id: &'static str) -> Frame {
    let entry = Frame::Array(vec![Frame::bulk(id), Frame::Array(vec![Frame::bulk("f"), Frame::bulk("v")])]);
    Frame::Array(vec![Frame::Array(vec![Frame::bulk(key), Frame::Array(vec![entry])])])
}

/// I-268: a blocked read of streams resumes at the positions of its first read. A later entry ends its wait,
/// and so does the removal of its group. Also checked by `consumers_wait_in_order_until_their_group_is_gone`.
#[test]
fn entry_wakes_every_reader_behind_it() {
    run(async |[mut producer, mut first, mut second, mut ahead], blocked| {
        producer.run("XADD s 1 f v").await;
        block(&mut ahead, "XREAD BLOCK 0 STREAMS s 2", blocked).await;
        block(&mut first, "XREAD BLOCK 0 STREAMS other s $ $", blocked).await;
        block(&mut second, "XREAD BLOCK 0 STREAMS s s 1 9", blocked).await;
        producer.run("XADD s 2 f v").await;
        assert_eq!(first.read().await, delivered("s", "2-0"));
        assert_eq!(second.read().await, delivered("s", "2-0"));
        producer.run("XADD s 3 f v").await;
        assert_eq!(ahead.read().await, delivered("s", "3-0"));
        assert_eq!(first.run("XREAD BLOCK 1 STREAMS s $").await, Frame::Null);
    });
}

#[test]
fn consumers_wait_in_order_until_their_group_is_gone() {
    for (removal, code) in [("XGROUP DESTROY s g", "NOGROUP"), ("DEL s", "NOGROUP"), ("SET s v", "WRONGTYPE")]
    {
        run(async |[mut producer, mut consumers @ ..], blocked| {
            producer.run("XGROUP CREATE s g $ MKSTREAM").await;
            for consumer in &mut consumers {
                block(consumer, "XREADGROUP GROUP g c BLOCK 0 STREAMS s >", blocked).await;
            }
            producer.run("XADD s 1 f v").await;
            assert_eq!(consumers[0].read().await, delivered("s", "1-0"));
            producer.run(removal).await;
            for consumer in &mut consumers[1..] {
                assert!(is_error(&consumer.read().await, code), "{removal}");
            }
        });
    }
}

/// I-269: `XREADGROUP` checks all its groups before it delivers anything. The rejection of one stream never
/// replaces the deliveries of another. Also checked by
/// `error_of_one_stream_does_not_replace_the_deliveries_of_another`.
#[test]
fn missing_group_of_one_stream_prevents_every_delivery() {
    Setup::per_key(true).run(async |client| {
        client.run("XADD s 1 f v").await;
        client.run("XGROUP CREATE s g 0").await;
        let read = "XREADGROUP GROUP g c STREAMS s other > >";
        let error = client.run(read).await;
        assert!(is_error(&error, "NOGROUP"));
        assert_eq!(client.exec([request(read)]).await, Frame::Array(vec![error]));
        client.run("XGROUP CREATE other g 0 MKSTREAM").await;
        assert_eq!(client.run(read).await, delivered("s", "1-0"));
    });
}

#[test]
fn blocks_and_scripts_read_streams_without_waiting() {
    for setup in [Setup::real(true), Setup::per_key(true)] {
        setup.run(async |client| {
            let read = "XREAD BLOCK 0 STREAMS other s 0 0";
            let expected = vec![Frame::Null, Frame::bulk("1-0"), delivered("s", "1-0")];
            assert_eq!(client.exec([read, "XADD s 1 f v", read].map(request)).await, Frame::Array(expected));
            let script = |arguments| eval("return redis.pcall('XREAD', unpack(ARGV))", arguments);
            assert_eq!(client.call(script("1 s STREAMS s 0")).await, delivered("s", "1-0"));
            let refused = client.call(script("1 s BLOCK 1 STREAMS s 0")).await;
            assert!(is_error(&refused, "ERR XREAD command is not allowed with BLOCK"));
        });
    }
}

#[test]
fn available_keyspace_refuses_streams() {
    Setup::real(false).run(async |client| {
        let script = eval("return redis.call('XADD', KEYS[1], '*', 'f', 'v')", "1 s");
        for refused in [request("XADD s * f v"), request("XREAD BLOCK 0 STREAMS s $"), script] {
            assert!(format!("{:?}", client.call(refused).await).contains("cannot hold streams"));
        }
        assert!(is_error(&client.exec(["SET k v", "XADD s * f v"].map(request)).await, "EXECABORT"));
        assert_eq!(client.run("EXISTS k s").await, Frame::Integer(0));
    });
}
