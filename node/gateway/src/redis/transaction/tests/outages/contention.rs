//! Tests of blocks that wait for the locks or the memory of other transactions.

use super::*;

#[test]
fn block_outwaits_contention_while_its_client_is_connected() {
    run(async |producer, _, outage| {
        outage.fail_locks(Onset::Contention, 10);
        let reply = producer.exec(["SET job:c queued", "RPUSH jobs c"].map(request)).await;
        assert_eq!(reply, Frame::Array(vec![Frame::OK, Frame::Integer(3)]));
    });
}

#[test]
fn block_outwaits_locks_that_no_peek_finds() {
    run(async |producer, _, outage| {
        outage.fail_locks(Onset::UnseenContention, 10);
        let reply = producer.exec(["SET job:c queued", "RPUSH jobs c"].map(request)).await;
        assert_eq!(reply, Frame::Array(vec![Frame::OK, Frame::Integer(3)]));
    });
}

#[test]
fn block_after_watch_outwaits_contention_and_notices_a_change_meanwhile() {
    let committed = Frame::Array(vec![Frame::OK, Frame::Integer(3)]);
    for (write, expected, length) in [("INCR unwatched", committed, 3), ("INCR watched", Frame::Null, 2)] {
        run(async |worker, other, outage| {
            for line in ["WATCH watched", "MULTI", "SET job:c queued", "RPUSH jobs c"] {
                worker.run(line).await;
            }
            outage.fail_locks(Onset::UnseenContention, 10);
            send(worker, "EXEC\n").await;
            sleep(Duration::from_secs(6)).await;
            assert_eq!(other.run(write).await, Frame::Integer(1));
            assert_eq!(worker.read().await, expected, "{write}");
            assert_eq!(other.run("LLEN jobs").await, Frame::Integer(length), "{write}");
        });
    }
}

#[test]
fn overdue_block_has_no_effect_once_its_client_has_left() {
    run(async |producer, other, outage| {
        outage.fail_locks(Onset::Contention, 2);
        producer.fake.delay.set(Duration::from_millis(400));
        send(producer, "MULTI\nSET job:c queued\nRPUSH jobs c\nEXEC\n").await;
        // The client leaves after the second attempt has asked for its lock, and before that is evaluated.
        while !outage.has_granted_lock.get() {
            sleep(Duration::from_millis(50)).await;
        }
        producer.stream.shutdown().await.unwrap();
        assert!(remaining_output(producer).await.contains("nothing was changed"));
        // The batch releases its keys after that reply, and these replicas let no command wait for a lock.
        sleep(Duration::from_secs(2)).await;
        assert_eq!(other.run("LLEN jobs").await, Frame::Integer(2));
    });
}

#[test]
fn block_before_further_commands_stops_trying_once_its_client_has_left() {
    run(async |producer, other, outage| {
        outage.fail_locks(Onset::Contention, 10);
        send(producer, "MULTI\nSET job:c queued\nRPUSH jobs c\nEXEC\nPING\nPING\n").await;
        sleep(Duration::from_secs(5)).await;
        producer.stream.shutdown().await.unwrap();
        assert!(remaining_output(producer).await.contains("nothing was changed"));
        assert_eq!(other.run("LLEN jobs").await, Frame::Integer(2));
    });
}

#[test]
fn block_does_not_fail_because_its_predecessor_has_waited_for_locks() {
    run(async |client, _, _| {
        client.fake.is_holding.set(true);
        send(client, &"MULTI\nINCR a\nINCR b\nEXEC\n".repeat(2)).await;
        sleep(Duration::from_millis(3500)).await;
        client.fake.release();
        for count in 1..=2 {
            for _ in ["OK", "QUEUED", "QUEUED"] {
                client.read().await;
            }
            assert_eq!(client.read().await, Frame::Array(vec![Frame::Integer(count); 2]));
        }
    });
}

#[test]
fn slow_block_commits_after_its_deadline_only_if_its_client_waits() {
    for (has_left, length) in [(false, 3), (true, 2)] {
        run(async |producer, other, _| {
            other.run("SETRANGE a 9999999 x").await;
            // The block is evaluated after its lock and a peek. The lock of `jobs` is then slow.
            producer.fake.delay.set(Duration::from_millis(100));
            send(producer, "MULTI\nEXPIRE a 999\nRPUSH jobs c\nEXEC\n").await;
            sleep(Duration::from_millis(150)).await;
            producer.fake.is_holding.set(true);
            sleep(Duration::from_secs(5)).await;
            if has_left {
                producer.stream.shutdown().await.unwrap();
            }
            sleep(Duration::from_secs(1)).await;
            producer.fake.release();
            sleep(Duration::from_secs(2)).await;
            assert_eq!(other.run("LLEN jobs").await, Frame::Integer(length));
        });
    }
}

#[test]
fn later_input_does_not_prolong_the_wait_of_commands_behind_a_failing_block() {
    run(async |client, other, outage| {
        outage.fail_locks(Onset::LostRequest, 50);
        send(client, "MULTI\nINCR a\nINCR b\nEXEC\nPING\nINCR old\n").await;
        sleep(Duration::from_millis(3500)).await;
        send(client, "PING\n").await;
        sleep(Duration::from_secs(5)).await;
        assert_eq!(other.run("EXISTS old").await, Frame::Integer(0));
    });
}

#[test]
fn blocks_whose_copies_exceed_the_budget_together_take_turns() {
    run(async |first, second, _| {
        for key in 0..8 {
            first.run(&format!("SETRANGE {key} 13999999 x")).await;
        }
        first.fake.delay.set(Duration::from_millis(100));
        let sent = Instant::now();
        let time = async |client: &mut Client<'_>, line| {
            assert_eq!(client.exec([request(line)]).await, Frame::Array(vec![Frame::Integer(4)]));
            sent.elapsed()
        };
        let (one, other) = tokio::join!(time(first, "EXISTS 0 1 2 3"), time(second, "EXISTS 4 5 6 7"));
        assert!(one.abs_diff(other) >= Duration::from_millis(300), "{one:?} and {other:?}");
    });
}
