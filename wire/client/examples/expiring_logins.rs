//! Login sessions that the cluster expires, so that no job has to clean them up.
//!
//! Start a cluster with `anser dev`, then run in the same directory:
//!
//! ```sh
//! cargo run -p anser-client --example expiring_logins
//! ```

use anser_client::codec::Json;
use anser_client::{Client, KeyspaceHandle};
use serde::{Deserialize, Serialize};
use std::time::Duration;

type Result<T> = std::result::Result<T, Box<dyn std::error::Error>>;

#[derive(Serialize, Deserialize)]
struct Login {
    user: String,
}

/// The current logins, by token.
///
/// Each login is written once, so it never has siblings. To extend one, issue a new token: rewriting the old
/// one could undo a concurrent logout.
pub struct Logins(KeyspaceHandle<Json<Login>>);

impl Logins {
    /// Opens the store. New logins expire after `lifetime`.
    pub fn new(db: &Client, lifetime: Duration) -> Logins {
        Logins(db.keyspace("default").json().with_ttl(lifetime))
    }

    /// Returns the secret token of a new login. After an unknown outcome, nobody has the token, and the login
    /// expires unused.
    pub async fn log_in(&self, user: &str) -> Result<String> {
        let token = format!("{:016x}{:016x}", getrandom::u64()?, getrandom::u64()?);
        self.0.put(key(&token), Login { user: user.to_owned() }).await?;
        Ok(token)
    }

    /// Returns the token's user, or `None` after a logout or expiry.
    pub async fn user(&self, token: &str) -> Result<Option<String>> {
        Ok(self.0.get(key(token)).await?.map(|login| login.user))
    }

    /// Ends a login. Deleting twice is harmless, so the caller can repeat this after any error.
    pub async fn log_out(&self, token: &str) -> Result<()> {
        self.0.delete(key(token)).await?;
        Ok(())
    }
}

fn key(token: &str) -> String {
    format!("login:{token}")
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<()> {
    let logins = Logins::new(&anser_client::connect().await?, Duration::from_secs(2));
    let ada = logins.log_in("ada").await?;
    let alan = logins.log_in("alan").await?;
    logins.log_out(&alan).await?;
    println!("after Alan's logout: {:?}, {:?}", logins.user(&ada).await?, logins.user(&alan).await?);
    tokio::time::sleep(Duration::from_secs(3)).await;
    println!("three seconds later: {:?}", logins.user(&ada).await?);
    Ok(())
}
