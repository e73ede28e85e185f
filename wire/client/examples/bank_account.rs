//! An account that cannot be overdrawn, however many clients withdraw from it concurrently.
//!
//! Start a cluster with `anser dev`, then run in the same directory:
//!
//! ```sh
//! anser keyspace create bank --mode linearizable
//! cargo run -p anser-client --example bank_account
//! ```

use anser_client::codec::Json;
use anser_client::{Client, KeyspaceHandle, Result};
use serde::{Deserialize, Serialize};
use std::collections::VecDeque;
use std::time::Duration;

/// The number of payment IDs that an account remembers. It no longer recognizes an older one.
const PAYMENTS_MAX: usize = 1000;
/// Most tries of one payment.
const TRIES_MAX: u32 = 10;

#[derive(Default, Serialize, Deserialize)]
struct Account {
    cents: u64,
    /// The IDs of the latest payments, which make a payment safe to repeat.
    payments: VecDeque<u64>,
}

/// The refusal of a payment that would take the balance out of range.
#[derive(Debug, PartialEq, Eq)]
pub struct Declined;

impl Account {
    /// Returns the new balance.
    fn book(&mut self, id: u64, cents: i64) -> Result<u64, Declined> {
        if !self.payments.contains(&id) {
            self.cents = self.cents.checked_add_signed(cents).ok_or(Declined)?;
            self.payments.truncate(PAYMENTS_MAX - 1);
            self.payments.push_front(id);
        }
        Ok(self.cents)
    }
}

/// The accounts, by owner.
pub struct Bank(KeyspaceHandle<Json<Account>>);

impl Bank {
    /// Opens the keyspace `bank`.
    pub fn new(db: &Client) -> Bank {
        Bank(db.keyspace("bank").json())
    }

    /// Deposits a positive amount or withdraws a negative one, at most once for each `id`. Returns the new
    /// balance.
    ///
    /// The SDK does not repeat an update after an unknown outcome. This does, because the account recognizes
    /// the ID, and because the pending write names a revision that any other write invalidates.
    pub async fn pay(&self, owner: &str, id: u64, cents: i64) -> Result<Result<u64, Declined>> {
        let pay = || self.0.try_update(owner, move |account| account.book(id, cents));
        for _ in 1..TRIES_MAX {
            match pay().await {
                Err(error) if error.is_unknown() || error.is_retryable() => {}
                result => return result,
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        pay().await
    }

    /// Returns the balance, in cents.
    pub async fn balance(&self, owner: &str) -> Result<u64> {
        Ok(self.0.get(owner).await?.unwrap_or_default().cents)
    }
}

/// Opens an account with 1,000 cents, and withdraws 300 ten times concurrently. Returns how many succeeded.
pub async fn spend(bank: &Bank, owner: &str) -> Result<usize> {
    bank.0.put(owner, Account { cents: 1000, ..Account::default() }).await?;
    let payments = futures_util::future::try_join_all((0..10).map(|id| bank.pay(owner, id, -300))).await?;
    Ok(payments.iter().filter(|payment| payment.is_ok()).count())
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<()> {
    let bank = Bank::new(&anser_client::connect().await?);
    let paid = spend(&bank, "ada").await?;
    println!("{paid} of 10 withdrawals were paid; {} cents are left", bank.balance("ada").await?);
    Ok(())
}
