//! Transactions through the SDK: their outcomes, and transfers that keep their total during faults.

use super::KEYSPACE;
use super::nodes::Nodes;
use anser_client::codec::{Json, Text};
use anser_client::{Client, ErrorKind, KeyspaceHandle, Result};
use anser_testkit::{SOON, Signal, block_on, wait_for};
use std::cell::Cell;
use std::hash::{BuildHasher, RandomState};
use std::time::{Duration, Instant};

type Bank = KeyspaceHandle<Json<i64>>;

const ACCOUNTS: usize = 20;
/// One in this many transactions reads all accounts.
const AUDIT_ONE_IN: usize = 20;
/// The duration of a fault, and of the pause after it.
const FAULT: Duration = Duration::from_secs(2);
/// Tombstone GC finds an intent only after the retry window.
const FINISHED_WITHIN: Duration = Duration::from_secs(300);

async fn connect(nodes: &Nodes) -> Client {
    Client::connect(nodes.profile()).await.unwrap()
}

#[test]
fn transaction_takes_effect_on_all_keys_or_on_none() {
    let mut nodes = Nodes::start(3, 0);
    block_on(async {
        let client = connect(&nodes).await;
        let bank = client.keyspace(KEYSPACE).json().with_timeout(SOON);
        closure_sees_its_writes_and_an_error_discards_them(&bank).await;
        slow_closure_loses_its_key_and_runs_again(&bank).await;
        keys_have_a_limit(&bank).await;
        let refused = client.keyspace("default").transaction(|tx| async move { tx.get("a").await }).await;
        assert!(refused.unwrap_err().to_string().contains("--mode linearizable"));
    });
    move_money(&mut nodes, 8, 2 * FAULT);
}

#[test]
#[ignore = "takes ten minutes, or ANSER_BANK_SECONDS"]
fn transfers_keep_their_total_through_kills_and_pauses() {
    let seconds = std::env::var("ANSER_BANK_SECONDS").map_or(600, |seconds| seconds.parse().unwrap());
    let mut nodes = Nodes::start(5, 0);
    move_money(&mut nodes, 32, Duration::from_secs(seconds));
    // No key is deleted, so this counts the registers with an intent or a record.
    wait_for("no intent or record remains", FINISHED_WITHIN, || nodes.metric("anser_tombstones") == 0.0);
}

async fn closure_sees_its_writes_and_an_error_discards_them(bank: &Bank) {
    let seen = bank.transaction(|tx| async move {
        tx.put("a", 1).await?;
        tx.put("b", 2).await?;
        tx.delete("b").await?;
        tx.codec::<Text>().put("text", "no number").await?;
        tx.get_many(["a", "b", "c"]).await
    });
    assert_eq!(seen.await.unwrap(), [Some(1), None, None]);
    let refused = bank.try_transaction(|tx| async move { tx.put("a", 5).await.map(|()| Err::<(), _>(tx)) });
    let outlived = refused.await.unwrap().unwrap_err();
    assert_eq!(outlived.put("a", 6).await.unwrap_err().kind(), ErrorKind::InvalidInput);
    let failed = bank.transaction(|tx| async move {
        tx.put("a", 7).await?;
        tx.get("text").await
    });
    assert_eq!(failed.await.unwrap_err().kind(), ErrorKind::Decode);
    assert_eq!(bank.get("a").await.unwrap(), Some(1));
}

/// Even a refusal is repeated, since it rests on a read that is no longer valid.
async fn slow_closure_loses_its_key_and_runs_again(bank: &Bank) {
    let runs = &Cell::new(0);
    let seen = bank.try_transaction(|tx| async move {
        runs.update(|runs| runs + 1);
        let value = tx.get("slow").await?;
        if value.is_none() {
            bank.put("slow", 9).await?;
        }
        Ok(value.ok_or("absent"))
    });
    assert_eq!((seen.await.unwrap(), runs.get()), (Ok(9), 2));
}

async fn keys_have_a_limit(bank: &Bank) {
    let fill = |count: i64| {
        bank.transaction(move |tx| async move {
            for key in 0..count {
                tx.put(format!("many/{key}"), count).await?;
            }
            Ok(())
        })
    };
    fill(300).await.unwrap();
    assert!(fill(4097).await.unwrap_err().exceeds_limit());
    assert_eq!(bank.get("many/99").await.unwrap(), Some(300));
}

/// Runs clients while one node after another is killed or paused.
fn move_money(nodes: &mut Nodes, clients: usize, duration: Duration) {
    let profile = nodes.profile();
    let until = Instant::now() + duration;
    let load = std::thread::spawn(move || {
        block_on(async {
            let bank = Client::connect(profile).await.unwrap().keyspace(KEYSPACE).json();
            let tasks: Vec<_> =
                (0..clients).map(|number| tokio::spawn(run_client(bank.clone(), number, until))).collect();
            let mut tallies = Vec::new();
            for task in tasks {
                tallies.push(task.await.unwrap());
            }
            tallies
        })
    });
    let victims = Vec::from_iter(nodes.members.clone()).into_iter().cycle().enumerate();
    for (turn, node) in victims.take_while(|_| Instant::now() < until) {
        std::thread::sleep(FAULT);
        if turn % 2 == 0 {
            nodes.kill(node);
            std::thread::sleep(FAULT);
            nodes.run(node);
        } else {
            nodes.signal(node, Signal::STOP);
            std::thread::sleep(FAULT);
            nodes.signal(node, Signal::CONT);
        }
        nodes.wait_ready();
    }
    block_on(check_tallies(nodes, &load.join().unwrap()));
    nodes.assert_no_panics();
}

/// The outcomes of one client's transactions.
#[derive(Debug, Default)]
struct Tally {
    transfers: i64,
    unknown: i64,
    failed: i64,
    audits: i64,
}

async fn check_tallies(nodes: &Nodes, tallies: &[Tally]) {
    let bank: Bank = connect(nodes).await.keyspace(KEYSPACE).json().with_timeout(SOON);
    audit(&bank).await.unwrap();
    for (number, tally) in tallies.iter().enumerate() {
        let counted = bank.get(format!("count/{number}")).await.unwrap().unwrap_or(0);
        assert!((0..=tally.unknown).contains(&(counted - tally.transfers)), "{counted} of {tally:?}");
    }
    let sum = |field: fn(&Tally) -> i64| tallies.iter().map(field).sum();
    let total = Tally {
        transfers: sum(|it| it.transfers),
        unknown: sum(|it| it.unknown),
        failed: sum(|it| it.failed),
        audits: sum(|it| it.audits),
    };
    println!("{total:?}");
    assert!(total.transfers > 0);
}

async fn run_client(bank: Bank, number: usize, until: Instant) -> Tally {
    let mut tally = Tally::default();
    while Instant::now() < until {
        let result = if random_below(AUDIT_ONE_IN) == 0 {
            audit(&bank).await.map(|()| tally.audits += 1)
        } else {
            transfer(&bank, number).await.map(|()| tally.transfers += 1)
        };
        match result {
            Ok(()) => {}
            Err(error) if error.is_unknown() => tally.unknown += 1,
            Err(error) if error.is_retryable() => tally.failed += 1,
            Err(error) => panic!("{error}"),
        }
    }
    tally
}

/// Moves money between two accounts, which it locks in any order, and counts the transfer in a third key.
async fn transfer(bank: &Bank, client: usize) -> Result<()> {
    let amount = 1 + random_below(1000) as i64;
    let from = random_below(ACCOUNTS);
    let to = (from + 1 + random_below(ACCOUNTS - 1)) % ACCOUNTS;
    bank.transaction(|tx| async move {
        for (key, change) in [(account(from), -amount), (account(to), amount), (format!("count/{client}"), 1)]
        {
            let balance = tx.get(&key).await?.unwrap_or(0);
            tx.put(key, balance + change).await?;
        }
        Ok(())
    })
    .await
}

async fn audit(bank: &Bank) -> Result<()> {
    let balances =
        bank.transaction(|tx| async move { tx.get_many((0..ACCOUNTS).map(account)).await }).await?;
    assert_eq!(balances.iter().flatten().sum::<i64>(), 0, "{balances:?}");
    Ok(())
}

fn account(number: usize) -> String {
    format!("account/{number}")
}

fn random_below(bound: usize) -> usize {
    RandomState::new().hash_one(()) as usize % bound
}
