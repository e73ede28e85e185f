//! Scripts and blocks of a client that may only read a linearizable keyspace, and so cannot lock its keys.

use super::{Client, Setup, eval, keyspace_name, request};
use crate::auth::DEFAULT_NAME;
use anser_model::ring::{AccessAction, AccessChange, CertificateName, Change, ChangeId, Permission};
use anser_proto::client::ClientRequest;
use anser_resp::Frame;

const LENGTH: &str = "return redis.call('LLEN', KEYS[1])";
const NO_GRANT: &str =
    "NOPERM User default has no write permission for keyspace tested; see `anser access grant`";

/// Runs a test with a read grant, on the string `text` and two paged lists. `moderate` can be copied, and
/// `large` cannot.
fn run_as_reader(test: impl AsyncFnOnce(&mut Client<'_>)) {
    let setup = Setup::real(true);
    setup.run(async move |client| {
        client.run("SET text 7").await;
        let item = "x".repeat(1_000_000);
        for (key, length) in [("moderate", 2), ("large", 5)] {
            for _ in 0..length {
                assert!(!client.run(&format!("RPUSH {key} {item}")).await.is_error());
            }
        }
        let grant = Change::Access(Box::new(AccessChange {
            operator: CertificateName::new("admin").unwrap(),
            name: CertificateName::new(DEFAULT_NAME).unwrap(),
            action: AccessAction::Grant(keyspace_name(), Permission::Read),
        }));
        client.fake.join(setup.record().next(ChangeId(2), &grant).unwrap().unwrap());
        client.fake.batches.take();

        test(&mut *client).await;

        for sent in client.fake.batches.take().concat() {
            let ClientRequest::Execute(execute) = sent else { continue };
            for command in &execute.request.commands {
                assert!(command.is_read() && !command.is_peek(), "a reader has sent {command:?}");
            }
        }
    });
}

#[test]
fn reader_runs_scripts_on_one_key_and_blocks_per_key() {
    run_as_reader(async |client| {
        assert_eq!(client.call(eval("return 1", "0")).await, Frame::Integer(1));
        let unused_key = eval("return redis.call('GET', KEYS[1])", "2 text large");
        assert_eq!(client.call(unused_key).await, Frame::bulk("7"));
        assert_eq!(client.call(eval(LENGTH, "1 moderate")).await, Frame::Integer(2));
        let reply = client.exec([request("LLEN large"), eval(LENGTH, "1 moderate")]).await;
        assert_eq!(reply, Frame::Array(vec![Frame::Integer(5), Frame::Integer(2)]));
    });
}

#[test]
fn reader_is_refused_whatever_needs_a_write_or_a_lock() {
    run_as_reader(async |client| {
        let refusal = Frame::error(NO_GRANT);
        for script in [
            eval("return redis.call('INCR', KEYS[1])", "1 text"),
            eval("return redis.call('LLEN', KEYS[2])", "2 text moderate"),
            eval("return redis.call('GET', 'text')", "0"),
            eval(LENGTH, "1 large"),
        ] {
            assert_eq!(client.call(script.clone()).await, refusal, "{script:?}");
            assert_eq!(client.exec([script.clone()]).await, refusal, "{script:?}");
            assert_eq!(client.exec([request("GET other"), script.clone()]).await, refusal, "{script:?}");
        }
        for line in ["RENAME text other", "LMOVE absent other LEFT LEFT", "WATCH text other"] {
            assert_eq!(client.run(line).await, refusal, "{line}");
        }
    });
}

#[test]
fn reader_counts_sketches_and_changes_none() {
    run_as_reader(async |client| {
        assert_eq!(client.run("PFCOUNT a b").await, Frame::Integer(0));
        for line in ["PFADD a x", "PFMERGE a b", "PFMERGE a text"] {
            assert!(super::is_error(&client.run(line).await, "NOPERM"), "{line}");
        }
    });
}
