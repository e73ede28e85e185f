//! Tests of pipelines whose replies hold the only copy of their jobs.

use super::super::threads::{Fault, run_with_faults};
use super::*;
use anser_model::types::operation::Command;
use anser_proto::consensus::register::ExecuteRequest;

/// Pushes two items that together exceed the limit on replies. After a larger first one, the second would
/// wait for a flush, which these replicas never run.
async fn fill_large_list(worker: &mut Client<'_>) {
    for (length, kib) in [(1, 7500), (2, 9500)] {
        let reply = worker.run(&format!("RPUSH large {}", "x".repeat(kib << 10))).await;
        assert_eq!(reply, Frame::Integer(length));
    }
}

#[test]
fn trim_does_not_run_after_a_refused_read() {
    for removal in ["LTRIM large 2 -1", "DEL large", "SET large empty", "MSET other x large empty"] {
        run(async |worker, other, _| {
            fill_large_list(worker).await;
            send(worker, &format!("LRANGE large 0 -1\n{removal}\n")).await;
            assert!(worker.read().await.is_error());
            let reply = worker.read().await;
            assert!(
                matches!(&reply, Frame::Error(error) if error.to_string().contains("not run")),
                "{reply:?}"
            );
            assert_eq!(other.run("LLEN large").await, Frame::Integer(2));
        });
    }
}

#[test]
fn delete_does_not_run_after_a_failed_pop() {
    let fault = |execute: &ExecuteRequest| {
        let is_pop = execute.request.commands.iter().any(Command::hands_over_data);
        is_pop.then_some(Fault::Refusal(Failure::Unavailable { needed: 2, alive: 1 }))
    };
    run_with_faults(fault, async |[mut worker, ..], _| {
        worker.run("RPUSH jobs a").await;
        send(&mut worker, "LPOP jobs 9\nPING\nDEL jobs\n").await;
        assert!(worker.read().await.is_error() && !worker.read().await.is_error());
        assert!(is_error(&worker.read().await, "ERR not run"));
        assert_eq!(worker.run("LLEN jobs").await, Frame::Integer(1));
    });
}

#[test]
fn delete_does_not_run_after_a_refused_script_or_block_that_reads() {
    // Five copies of the list exceed the limit on replies.
    let script =
        "local all = {} for i = 1, 5 do all[i] = redis.call('LRANGE', KEYS[1], 0, -1) end return all";
    for (read, queued) in [
        (format!("EVAL \"{script}\" 1 large"), 0),
        (format!("MULTI\n{}INCR batches\nEXEC", "LRANGE large 0 -1\n".repeat(5)), 7),
    ] {
        Setup::real(true).run(async |worker| {
            fill_large_list(worker).await;
            send(worker, &format!("{read}\nDEL large\n")).await;
            for _ in 0..queued {
                worker.read().await;
            }
            assert!(worker.read().await.is_error(), "{read}");
            assert!(is_error(&worker.read().await, "ERR not run"), "{read}");
            assert_eq!(worker.run("LLEN large").await, Frame::Integer(2), "{read}");
        });
    }
}

#[test]
fn trim_far_behind_a_refused_read_runs_only_in_the_next_pipeline() {
    const BETWEEN: usize = 3000;
    run(async |worker, other, _| {
        fill_large_list(worker).await;
        send(worker, &format!("LRANGE large 0 -1\n{}DEL large\n", "PING\n".repeat(BETWEEN))).await;
        assert!(worker.read().await.is_error());
        for _ in 0..BETWEEN {
            worker.read().await;
        }
        assert!(is_error(&worker.read().await, "ERR not run"));
        assert_eq!(other.run("LLEN large").await, Frame::Integer(2));
        assert_eq!(worker.run("DEL large").await, Frame::Integer(1));
    });
}

#[test]
fn trim_does_not_run_while_the_error_of_its_read_waits_behind_another_reply() {
    let mut has_refused = false;
    let fault = move |execute: &ExecuteRequest| {
        if execute.key.as_bytes() == "slow" {
            return Some(Fault::LostReply);
        }
        let is_first_read = execute.request.is_read() && !std::mem::replace(&mut has_refused, true);
        is_first_read.then_some(Fault::Refusal(Failure::NotAllowed))
    };
    run_with_faults(fault, async |[mut worker, mut other, ..], _| {
        worker.run("RPUSH large a b").await;
        send(&mut worker, "GET slow\nLRANGE large 0 -1\n").await;
        tokio::time::sleep(Duration::from_millis(500)).await;
        send(&mut worker, "LTRIM large 2 -1\n").await;
        assert!(worker.read().await.is_error() && worker.read().await.is_error());
        assert!(is_error(&worker.read().await, "ERR not run"));
        assert_eq!(other.run("LLEN large").await, Frame::Integer(2));
    });
}

#[test]
fn delete_runs_for_no_key_of_a_failed_read_of_several_keys() {
    let fault = |execute: &ExecuteRequest| {
        (execute.key.as_bytes() == "slow" && execute.request.is_read()).then_some(Fault::LostReply)
    };
    run_with_faults(fault, async |[mut worker, mut other, ..], _| {
        worker.run("MSET job payload unrelated payload").await;
        send(&mut worker, "MGET job slow\nDEL job\nDEL unrelated\n").await;
        assert!(worker.read().await.is_error());
        assert!(is_error(&worker.read().await, "ERR not run"));
        assert_eq!(worker.read().await, Frame::Integer(1));
        assert_eq!(other.run("GET job").await, Frame::bulk("payload"));
    });
}

#[test]
fn deletes_follow_the_overlapping_reads_of_several_keys() {
    run(async |worker, _, _| {
        worker.run("MSET a 1 b 2").await;
        send(worker, "MGET a b a\nDEL b\nMGET b a\nDEL a b\n").await;
        let [one, two] = ["1", "2"].map(Frame::bulk);
        assert_eq!(worker.read().await, Frame::Array(vec![one.clone(), two, one.clone()]));
        assert_eq!(worker.read().await, Frame::Integer(1));
        assert_eq!(worker.read().await, Frame::Array(vec![Frame::Null, one]));
        assert_eq!(worker.read().await, Frame::Integer(1));
    });
}

#[test]
fn trim_runs_after_an_error_that_redis_has_too() {
    run(async |worker, _, _| {
        send(worker, "SMEMBERS jobs\nDEL jobs\n").await;
        assert!(is_error(&worker.read().await, "WRONGTYPE"));
        assert_eq!(worker.read().await, Frame::Integer(1));
    });
}

#[test]
fn client_that_reads_late_gets_every_job_that_was_taken() {
    const JOBS: usize = 120;
    let config = Config { buffer_bytes_max: 512 << 20, ..fake::config() };
    run_with(config, async |worker, other, _| {
        let job = "x".repeat(1 << 20);
        for number in 0..JOBS {
            other.run(&format!("SET job{number} {job}")).await;
        }
        let takes: String = (0..JOBS).map(|number| format!("GETDEL job{number}\n")).collect();
        send(worker, &takes).await;
        sleep(Duration::from_secs(5)).await;
        send(worker, "SET result done\n").await;
        sleep(Duration::from_secs(1)).await;
        let mut refused = 0;
        for number in 0..JOBS {
            let is_refused = worker.read().await.is_error();
            assert_eq!(other.run(&format!("EXISTS job{number}")).await, Frame::Integer(is_refused.into()));
            refused += usize::from(is_refused);
        }
        assert!((1..JOBS - 64).contains(&refused), "{refused}");
        assert_eq!(worker.read().await, Frame::OK);
    });
}

/// Runs a test in which every read of the key `slow` fails. That key and `job` exist.
fn run_with_failing_read(test: impl AsyncFnOnce(&mut Client<'_>)) {
    let fault = |execute: &ExecuteRequest| {
        (execute.key.as_bytes() == "slow" && execute.request.is_read()).then_some(Fault::LostReply)
    };
    run_with_faults(fault, async |[mut worker, ..], _| {
        worker.run("SET job payload").await;
        worker.run("XADD slow 1-1 job payload").await;
        test(&mut worker).await;
    });
}

#[test]
fn block_or_script_removes_nothing_after_a_failed_read() {
    for (removal, queued, expected) in [
        ("MULTI\nINCR done\nDEL job\nEXEC", 3, "EXECABORT"),
        ("EVAL \"return redis.call('DEL', KEYS[1])\" 1 job", 0, "ERR not run"),
        ("FLUSHDB", 0, "ERR not run"),
        ("RENAME slow job", 0, "ERR not run"),
    ] {
        run_with_failing_read(async |worker| {
            send(worker, &format!("MGET job slow\n{removal}\n")).await;
            assert!(worker.read().await.is_error());
            for _ in 0..queued {
                assert!(!worker.read().await.is_error());
            }
            let reply = worker.read().await;
            assert!(is_error(&reply, expected), "{removal}: {reply:?}");
            assert_eq!(worker.run("EXISTS job done").await, Frame::Integer(1), "{removal}");
        });
    }
}

#[test]
fn block_that_removes_nothing_of_a_failed_read_runs() {
    run(async |worker, _, _| {
        fill_large_list(worker).await;
        send(worker, "LRANGE large 0 -1\nMULTI\nLLEN large\nDEL jobs\nEXEC\n").await;
        assert!(worker.read().await.is_error());
        for _ in ["MULTI", "LLEN", "DEL"] {
            worker.read().await;
        }
        assert_eq!(worker.read().await, Frame::Array([2, 1].map(Frame::Integer).into()));
    });
}

#[test]
fn trim_does_not_run_after_a_failed_read_of_a_stream_or_in_a_block() {
    for (read, queued) in [("XREAD STREAMS slow 0", 0), ("MULTI\nXRANGE slow - +\nEXEC", 2)] {
        run_with_failing_read(async |worker| {
            send(worker, &format!("{read}\nXTRIM slow MAXLEN 0\n")).await;
            for _ in 0..queued {
                assert!(!worker.read().await.is_error());
            }
            assert!(worker.read().await.is_error(), "{read}");
            assert!(is_error(&worker.read().await, "ERR not run"), "{read}");
            assert_eq!(worker.run("XTRIM slow MAXLEN 0").await, Frame::Integer(1), "{read}");
        });
    }
}

#[test]
fn delete_does_not_share_the_request_of_a_pop_that_may_be_refused() {
    run(async |worker, _, _| {
        worker.fake.batches.take();
        send(worker, "LPOP jobs 1\nDEL jobs\n").await;
        assert!(!worker.read().await.is_error() && !worker.read().await.is_error());
        let is_shared = |request: &ClientRequest| matches!(request, ClientRequest::Execute(execute) if execute.request.commands.len() > 1);
        assert!(!worker.fake.batches.take().iter().flatten().any(is_shared));
    });
}

#[test]
fn withheld_copy_protects_its_source() {
    run_with_failing_read(async |worker| {
        send(worker, "GET slow\nCOPY job slow REPLACE\nDEL job\n").await;
        assert!(worker.read().await.is_error());
        for _ in ["COPY", "DEL"] {
            assert!(is_error(&worker.read().await, "ERR not run"));
        }
        assert_eq!(worker.run("GET job").await, Frame::bulk("payload"));
    });
}

#[test]
fn protection_ends_although_a_shared_connection_never_runs_out_of_commands() {
    const BLOCK: &str = "MULTI\nINCR a\nEXEC\n";
    run(async |worker, _, _| {
        fill_large_list(worker).await;
        worker.fake.delay.set(Duration::from_millis(100));
        send(worker, &format!("LRANGE large 0 -1\n{}", BLOCK.repeat(4))).await;
        assert!(worker.read().await.is_error());
        // The blocks of other callers still wait, and this delete follows the error.
        send(worker, "DEL large\n").await;
        for _ in 0..4 * 3 {
            worker.read().await;
        }
        assert_eq!(worker.read().await, Frame::Integer(1));
    });
}

#[test]
fn pause_in_the_middle_of_a_command_does_not_end_the_protection() {
    run_with_failing_read(async |worker| {
        send(worker, "MGET job slow\nECHO hal").await;
        assert!(worker.read().await.is_error());
        sleep(Duration::from_secs(1)).await;
        send(worker, "f\nDEL job\n").await;
        assert_eq!(worker.read().await, Frame::bulk("half"));
        assert!(is_error(&worker.read().await, "ERR not run"));
    });
}

#[test]
fn script_does_not_delete_an_undeclared_key_after_its_refused_read() {
    Setup::real(true).run(async |worker| {
        fill_large_list(worker).await;
        let script = |key| format!("EVAL \"return redis.call('DEL', '{key}')\" 0\n");
        send(worker, &format!("LRANGE large 0 -1\n{}{}", script("other"), script("large"))).await;
        assert!(worker.read().await.is_error());
        assert_eq!(worker.read().await, Frame::Integer(0));
        assert!(is_error(&worker.read().await, "ERR not run"));
        assert_eq!(worker.run("DEL large").await, Frame::Integer(1));
    });
}

#[test]
fn withheld_script_does_not_prolong_the_protection() {
    Setup::real(true).run(async |worker| {
        fill_large_list(worker).await;
        // The pop delays the script until the delete has arrived.
        let script = "EVAL \"return redis.call('DEL', 'large')\" 1 declared";
        send(worker, &format!("LRANGE large 0 -1\nBLPOP gate 1\n{script}\n")).await;
        assert!(worker.read().await.is_error());
        send(worker, "DEL large\n").await;
        assert_eq!(worker.read().await, Frame::Null);
        assert!(is_error(&worker.read().await, "ERR not run"));
        assert_eq!(worker.read().await, Frame::Integer(1));
    });
}

#[test]
fn delete_does_not_run_after_a_block_that_is_refused_before_its_exec() {
    for start in ["MULTI\nGET job\nSELECT 5", "MULTI\nSELECT 5\nGET job", "WATCH slow\nMULTI\nGET job"] {
        run_with_failing_read(async |worker| {
            send(worker, &format!("{start}\nEXEC\nDEL job\n")).await;
            for _ in start.lines() {
                worker.read().await;
            }
            assert!(is_error(&worker.read().await, "EXECABORT"));
            assert!(is_error(&worker.read().await, "ERR not run"));
            assert_eq!(worker.run("DEL job").await, Frame::Integer(1));
        });
    }
}

#[test]
fn delete_runs_after_a_block_that_redis_aborts_too() {
    for mistake in ["GET", "NO_SUCH_COMMAND"] {
        run_with_failing_read(async |worker| {
            send(worker, &format!("MULTI\nGET job\n{mistake}\nEXEC\nDEL job\n")).await;
            for _ in ["MULTI", "GET", mistake, "EXEC"] {
                worker.read().await;
            }
            assert_eq!(worker.read().await, Frame::Integer(1), "{mistake}");
        });
    }
}

#[test]
fn pause_in_the_middle_of_a_block_does_not_end_the_protection() {
    run_with_failing_read(async |worker| {
        send(worker, "MGET job slow\nMULTI\nDEL job\n").await;
        for _ in ["MGET", "MULTI", "DEL"] {
            worker.read().await;
        }
        sleep(Duration::from_secs(1)).await;
        assert!(is_error(&worker.run("EXEC").await, "EXECABORT"));
        assert_eq!(worker.run("DEL job").await, Frame::Integer(1));
    });
}

#[test]
fn full_disk_protects_no_key() {
    let fault = |execute: &ExecuteRequest| {
        let is_refused = execute.key.as_bytes() == "full" && !execute.request.is_read();
        is_refused.then_some(Fault::Refusal(Failure::DiskFull))
    };
    run_with_faults(fault, async |[mut worker, ..], _| {
        worker.run("SET job payload").await;
        send(&mut worker, "MULTI\nGET job\nSET full copy\nEXEC\nDEL job\n").await;
        for _ in ["MULTI", "GET", "SET"] {
            worker.read().await;
        }
        assert!(worker.read().await.is_error());
        assert_eq!(worker.read().await, Frame::Integer(1));
    });
}

#[test]
fn only_large_pushes_outwait_the_backpressure_of_a_list_that_is_being_filled() {
    run(async |loader, _, _| {
        let large = format!("RPUSH large {}", "x".repeat(300_000));
        assert_eq!(loader.run(&large).await, Frame::Integer(1));
        let fake = loader.fake;
        for (push, succeeds) in [(large.as_str(), true), ("RPUSH large small", false)] {
            fake.is_holding.set(true);
            let release = async {
                sleep(Duration::from_secs(20)).await;
                fake.release();
            };
            let (reply, ()) = tokio::join!(loader.run(push), release);
            assert_eq!(!reply.is_error(), succeeds, "{reply:?}");
        }
    });
}
