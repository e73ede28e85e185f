//! Tests of commands whose outcome an outage leaves in doubt.

use super::*;
use anser_proto::Version;

#[test]
fn command_in_doubt_learns_its_result_after_an_outage() {
    for (line, onset, expected) in [
        ("LPOP jobs", Onset::LostReply, Frame::bulk("a")),
        ("LPOP jobs", Onset::LostRequest, Frame::bulk("a")),
        ("BLPOP jobs 1", Onset::LostReply, popped("a")),
        ("LMOVE jobs active LEFT LEFT", Onset::LostCommitReply, Frame::bulk("a")),
        ("BLMOVE jobs active LEFT LEFT 1", Onset::LostCommitReply, Frame::bulk("a")),
    ] {
        run(async |worker, _, outage| {
            outage.begin(onset, 40);
            assert_eq!(worker.run(line).await, expected, "{line}");
            assert_eq!(worker.run("LLEN jobs").await, Frame::Integer(1), "{line}");
        });
    }
}

#[test]
fn pop_that_began_before_an_upgrade_never_asks_for_a_kept_reply() {
    run(async |worker, _, outage| {
        worker.fake.batches.take();
        worker.fake.cluster_version.set(Version::SIX);
        outage.begin(Onset::LostReply, 1);
        send(worker, "LPOP jobs\n").await;
        sleep(Duration::from_secs(1)).await;
        worker.fake.cluster_version.set(Version::NEWEST);
        assert_eq!(worker.read().await, Frame::bulk("a"));
        let is_kept = |attempt: &ClientRequest| matches!(attempt, ClientRequest::Execute(execute) if execute.request.keeping().is_some());
        let attempts = worker.fake.batches.take().concat();
        assert_eq!(Vec::from_iter(attempts.iter().map(is_kept)), [false; 2]);
    });
}

#[test]
fn write_in_doubt_that_takes_nothing_is_answered_before_its_client_times_out() {
    run(async |producer, _, outage| {
        outage.begin(Onset::LostReply, 30);
        let sent = Instant::now();
        assert!(is_error(&producer.run("RPUSH jobs c").await, "UNKNOWN"));
        assert_eq!(sent.elapsed().as_secs(), 4);
    });
}

#[test]
fn block_in_doubt_learns_its_verdict_after_a_long_outage() {
    for (lines, onset) in [
        (["LPOP jobs", "INCR taken"], Onset::LostCommitReply),
        (["LPOP jobs", "LLEN jobs"], Onset::LostReply),
    ] {
        run(async |worker, _, outage| {
            outage.begin(onset, 40);
            let expected = Frame::Array(vec![Frame::bulk("a"), Frame::Integer(1)]);
            assert_eq!(worker.exec(lines.map(request)).await, expected, "{lines:?}");
            assert_eq!(worker.run("LLEN jobs").await, Frame::Integer(1), "{lines:?}");
        });
    }
}

#[test]
fn block_of_a_single_write_learns_its_verdict_after_a_long_outage() {
    run(async |producer, _, outage| {
        outage.begin(Onset::LostReply, 40);
        assert_eq!(producer.exec([request("RPUSH jobs c")]).await, Frame::Array(vec![Frame::Integer(3)]));
    });
}

#[test]
fn pipelined_read_and_delete_learn_their_result_after_an_outage() {
    run(async |worker, _, outage| {
        worker.run("SET job a").await;
        outage.begin(Onset::LostReply, 40);
        send(worker, "GET job\nDEL job\nQUIT\n").await;
        assert_eq!(remaining_output(worker).await, "$1\r\na\r\n:1\r\n+OK\r\n");
    });
}

#[test]
fn commit_in_doubt_leaves_the_admission_to_others() {
    run(async |worker, _, outage| {
        outage.begin(Onset::LostCommitReply, 40);
        let store = outage.service.upgrade().unwrap().store.clone();
        let admission = async {
            sleep(Duration::from_secs(20)).await;
            let keyspace = store.keyspace(0).unwrap();
            // A transaction takes nine permits.
            let all = (0..store.config().requests_max / 9)
                .map(|_| store.admit_transaction(&keyspace, Instant::now()));
            assert!(futures_util::future::join_all(all).await.iter().all(Result::is_ok));
        };
        let (reply, ()) = tokio::join!(worker.run("LMOVE jobs active LEFT LEFT"), admission);
        assert_eq!(reply, Frame::bulk("a"));
    });
}

#[test]
fn move_in_doubt_is_given_up_once_its_client_has_left() {
    run(async |worker, _, outage| {
        outage.begin(Onset::LostCommitReply, 50);
        send(worker, "LMOVE jobs active LEFT LEFT\n").await;
        sleep(Duration::from_secs(20)).await;
        worker.stream.shutdown().await.unwrap();
        assert!(remaining_output(worker).await.starts_with("-UNKNOWN"));
    });
}

#[test]
fn pop_in_doubt_is_given_up_if_its_client_leaves_behind_further_commands() {
    run(async |worker, _, outage| {
        outage.begin(Onset::LostReply, 100);
        send(worker, "LPOP jobs\nPING\nPING\n").await;
        sleep(Duration::from_secs(20)).await;
        worker.stream.shutdown().await.unwrap();
        assert!(remaining_output(worker).await.starts_with("-UNKNOWN"));
    });
}

#[test]
fn pop_in_doubt_outlasts_the_start_of_a_decommission() {
    run(async |worker, _, outage| {
        outage.begin(Onset::LostReply, 30);
        send(worker, "LPOP jobs\n").await;
        sleep(Duration::from_secs(1)).await;
        outage.begin_decommission();
        assert_eq!(remaining_output(worker).await, "$1\r\na\r\n");
    });
}

#[test]
fn pop_in_doubt_of_a_closing_connection_ends_with_its_client_or_its_node() {
    for is_node_removed in [false, true] {
        run(async |worker, _, outage| {
            outage.begin(Onset::LostReply, 100);
            send(worker, "LPOP jobs\n").await;
            sleep(Duration::from_secs(1)).await;
            outage.begin_decommission();
            sleep(Duration::from_secs(20)).await;
            if is_node_removed {
                worker.fake.mailboxes.set_removed();
            } else {
                worker.stream.shutdown().await.unwrap();
            }
            assert!(remaining_output(worker).await.starts_with("-UNKNOWN"));
        });
    }
}

#[test]
fn failed_publication_does_not_replace_a_popped_element() {
    run(async |worker, _, _| {
        worker.fake.drops_publications.set(true);
        let reply = worker.exec(["LPOP jobs", "PUBLISH news taken"].map(request)).await;
        assert_eq!(reply, Frame::Array(vec![Frame::bulk("a"), Frame::Integer(0)]));
        assert!(is_error(&worker.exec([request("PUBLISH news alone")]).await, "UNKNOWN"));

        // Virtual time would jump to the next timeout while the script runs on its thread.
        tokio::time::resume();
        let script = "redis.call('PUBLISH', 'news', 'taken') return redis.call('LPOP', KEYS[1])";
        let reply = worker.exec([super::super::eval(script, "1 jobs")]).await;
        assert_eq!(reply, Frame::Array(vec![Frame::bulk("b")]));
    });
}

#[test]
fn stopping_gateway_asks_for_a_pop_in_doubt_until_its_time_is_up() {
    for (outage_s, expected) in [(11, "$1\r\na\r\n"), (40, "-UNKNOWN")] {
        run(async |worker, _, outage| {
            outage.begin(Onset::LostReply, outage_s);
            send(worker, "LPOP jobs\n").await;
            sleep(Duration::from_secs(10)).await;
            outage.stop_gateway().await;
            let output = remaining_output(worker).await;
            assert!(output.starts_with(expected), "{outage_s} s: {output:?}");
        });
    }
}

#[test]
fn stopping_gateway_reports_a_block_in_doubt_whenever_it_stops() {
    for stops_after_ms in [10_000, 10_500, 11_000, 11_500] {
        run(async |worker, _, outage| {
            outage.begin(Onset::LostCommitReply, 40);
            send(worker, "MULTI\nLPOP jobs\nINCR taken\nEXEC\n").await;
            sleep(Duration::from_millis(stops_after_ms)).await;
            outage.stop_gateway().await;
            let output = remaining_output(worker).await;
            assert!(output.contains("-UNKNOWN"), "{stops_after_ms} ms: {output:?}");
        });
    }
}
