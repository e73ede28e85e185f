//! The SDK's client for the benchmark of the budgets: `budget-client PROFILE VALUE`.
//!
//! Each line of input is a batch: `get` or `put`, and then its keys, separated by spaces. The client sends
//! the batch's requests concurrently. It prints `ok` once it is connected, and after each batch. A failed
//! request ends it.
//!
//! Not `anser bench`, since that starts a request whenever one ends, so its batches depend on the timing.

use anser_client::{Bytes, Client, KeyspaceHandle};
use std::error::Error;
use std::time::Duration;
use tokio::sync::mpsc;

/// The same allocator as a node's, so that allocations are counted in the same way.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Long enough for a handshake under valgrind on a busy machine.
const TIMEOUT: Duration = Duration::from_secs(30);

/// Reads on a thread of its own, so that the runtime serves the connections between batches.
fn input_lines() -> mpsc::Receiver<String> {
    let (sender, receiver) = mpsc::channel(1);
    std::thread::spawn(move || {
        for line in std::io::stdin().lines().map_while(Result::ok) {
            if sender.blocking_send(line).is_err() {
                return;
            }
        }
    });
    receiver
}

async fn send_batch(keyspace: &KeyspaceHandle, line: &str, value: &Bytes) -> Result<(), Box<dyn Error>> {
    match line.split_once(' ') {
        Some(("get", keys)) => {
            for found in keyspace.get_many(keys.split(' ')).await {
                if found?.as_ref() != Some(value) {
                    return Err("a key lacks the expected value; write the keys first".into());
                }
            }
        }
        Some(("put", keys)) => {
            let items = keys.split(' ').map(|key| (key, value.clone()));
            keyspace.put_many(items).await.into_result()?;
        }
        _ => return Err(format!("expected `get KEY...` or `put KEY...`, but read {line:?}").into()),
    }
    Ok(())
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [profile, value] = arguments.as_slice() else {
        return Err("usage: budget-client PROFILE VALUE".into());
    };
    let value = Bytes::from(value.clone());
    let client = Client::builder().profile(profile).timeout(TIMEOUT).connect().await?;
    let keyspace = client.keyspace("default");
    println!("ok");

    let mut lines = input_lines();
    while let Some(line) = lines.recv().await {
        send_batch(&keyspace, &line, &value).await?;
        println!("ok");
    }
    client.close().await;
    Ok(())
}
