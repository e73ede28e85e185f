//! Leader election with a lease, and a resource that fences off former leaders.
//!
//! Start a cluster with `anser dev`, then run in the same directory:
//!
//! ```sh
//! anser keyspace create locks --mode linearizable
//! cargo run -p anser-client --example leader_election -- alice
//! ```
//!
//! Start it again under another name, and kill or suspend the leader: the other takes over within the TTL.

use anser_client::codec::Json;
use anser_client::{Client, ErrorKind, KeyspaceHandle, Result, Revision};
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// The interval between a leader's entries.
const TICK: Duration = Duration::from_millis(200);

/// A resource that only the leader may change. It could be any system that can compare a token.
#[derive(Default, Serialize, Deserialize)]
pub struct Journal {
    /// The highest fencing token seen.
    token: u64,
    /// The number of entries.
    pub entries: u64,
    /// The author of the last entry.
    pub author: String,
}

/// The refusal of a write whose author has been succeeded.
#[derive(Debug, PartialEq, Eq)]
pub struct Fenced;

/// One of the processes that compete to lead.
pub struct Candidate {
    name: String,
    ttl: Duration,
    locks: KeyspaceHandle<Json<Journal>>,
}

impl Candidate {
    /// A candidate that is replaced about `ttl` after it fails as the leader.
    pub fn new(db: &Client, name: &str, ttl: Duration) -> Candidate {
        Candidate { name: name.to_owned(), ttl, locks: db.keyspace("locks").json() }
    }

    /// Waits to be elected, writes up to `entries` entries, and resigns. Returns the term's fencing token.
    pub async fn serve_term(&self, entries: u32) -> Result<Revision> {
        let mut lease =
            self.locks.lease("leader", self.ttl).holder(&self.name).acquire(Duration::MAX).await?;
        let token = lease.token();
        println!("{} leads with the token {token}", self.name);
        // If the lease is lost, `hold` drops the work and returns an error.
        let worked = lease.hold(self.lead(token, entries)).await?;
        lease.release().await?;
        worked.map(|()| token)
    }

    async fn lead(&self, token: Revision, entries: u32) -> Result<()> {
        for _ in 0..entries {
            if self.append(token).await? == Err(Fenced) {
                break;
            }
            tokio::time::sleep(TICK).await;
        }
        Ok(())
    }

    /// Adds an entry, unless a later leader has written. A leader that was suspended may still try.
    pub async fn append(&self, token: Revision) -> Result<Result<(), Fenced>> {
        let append = |journal: &mut Journal| {
            if token.get() < journal.token {
                return Err(Fenced);
            }
            *journal =
                Journal { token: token.get(), entries: journal.entries + 1, author: self.name.clone() };
            Ok(())
        };
        self.locks.try_update("journal", append).await
    }
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<()> {
    let name = std::env::args().nth(1).unwrap_or_else(|| format!("process {}", std::process::id()));
    let candidate = Candidate::new(&anser_client::connect().await?, &name, Duration::from_secs(3));
    match candidate.serve_term(150).await {
        Ok(_) => println!("{name} has resigned"),
        Err(error) if error.kind() == ErrorKind::LeaseLost => println!("{name} is no longer the leader"),
        Err(error) => return Err(error),
    }
    Ok(())
}
