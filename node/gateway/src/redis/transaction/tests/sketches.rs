//! The commands on sketches: alone, in blocks and in scripts.

use super::{Setup, eval, is_error, request};
use anser_resp::Frame;

#[test]
fn sketches_merge_alone_and_in_blocks_of_both_modes() {
    for is_linearizable in [false, true] {
        Setup::real(is_linearizable).run(async move |client| {
            client.run("PFADD monday a b").await;
            let add = eval("return redis.call('PFADD', KEYS[1], 'b', 'c')", "1 tuesday");
            assert_eq!(client.call(add).await, Frame::Integer(1));
            assert_eq!(client.run("PFMERGE week monday absent tuesday").await, Frame::OK);
            assert_eq!(client.run("PFCOUNT week").await, Frame::Integer(3));

            let block = ["DEL week", "PFMERGE week week monday", "PFADD monday d", "PFCOUNT week"];
            let replies = vec![Frame::Integer(1), Frame::OK, Frame::Integer(1), Frame::Integer(2)];
            assert_eq!(client.exec(block.map(request)).await, Frame::Array(replies));

            client.run("SET text x").await;
            assert!(is_error(&client.run("PFMERGE week monday text").await, "WRONGTYPE Key is not"));
            assert_eq!(client.run("PFCOUNT week").await, Frame::Integer(2));
        });
    }
}

#[test]
fn merge_sees_the_earlier_writes_of_its_block_or_is_refused() {
    for (is_linearizable, count) in [(false, 0), (true, 1)] {
        Setup::real(is_linearizable).run(async move |client| {
            let reply = client.exec(["PFADD day a", "PFMERGE week day"].map(request)).await;
            assert_eq!(is_error(&reply, "EXECABORT"), !is_linearizable);
            assert_eq!(client.run("PFCOUNT day").await, Frame::Integer(count));
            assert_eq!(client.run("PFCOUNT week").await, Frame::Integer(count));
        });
    }
}
