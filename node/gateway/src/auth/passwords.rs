//! Verifies passwords against the current password file.
//!
//! Invariant: slow hashes run on other threads, a bounded number at a time. Every failure costs one slow
//! hash, whether or not the name exists, so neither the reply nor its delay reveals names.
//!
//! A password that was verified once is then recognized by a fast keyed hash, which exists only in memory.
//! Without that, a client that connects for each request could log in ten times per second.

use super::password_file::{PASSWORD_BYTES_MAX, PasswordFile, PasswordHash};
use foldhash::HashMap;
use ring::hmac;
use std::cell::{Cell, RefCell};
use std::num::NonZeroUsize;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;

/// At most one core in this many computes hashes.
const CORES_PER_HASH: usize = 4;
/// How long a login waits for its turn. A connection has one login at a time, which bounds the queue.
const WAIT_MAX: Duration = Duration::from_secs(5);

/// One line of the password file.
pub(super) struct Account {
    hash: PasswordHash,
    /// The fast hash of the password, once it has been verified.
    verified: Cell<Option<hmac::Tag>>,
    /// False once the password was changed or removed.
    is_current: Cell<bool>,
}

impl Account {
    pub(super) fn is_current(&self) -> bool {
        self.is_current.get()
    }
}

/// Why a login failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LoginError {
    /// The name is unknown, or the password is wrong.
    Wrong,
    /// Too many other passwords are waiting to be verified.
    Busy,
}

/// The accounts of the password file.
pub(super) struct Passwords {
    accounts: RefCell<HashMap<String, Rc<Account>>>,
    decoy: RefCell<PasswordHash>,
    key: hmac::Key,
    hashing: Arc<Semaphore>,
}

impl Passwords {
    /// `secret` must be random.
    pub(super) fn new(file: &PasswordFile, secret: &[u8]) -> Passwords {
        let cores = std::thread::available_parallelism().map_or(1, NonZeroUsize::get);
        let passwords = Passwords {
            accounts: RefCell::default(),
            decoy: RefCell::new(file.decoy()),
            key: hmac::Key::new(hmac::HMAC_SHA256, secret),
            hashing: Arc::new(Semaphore::new((cores / CORES_PER_HASH).max(1))),
        };
        passwords.replace(file);
        passwords
    }

    /// Adopts a changed file. Accounts whose line is unchanged stay logged in.
    pub(super) fn replace(&self, file: &PasswordFile) {
        let mut previous = self.accounts.take();
        previous.values().for_each(|account| account.is_current.set(false));
        let accounts = file.entries().map(|(name, hash)| {
            let account =
                previous.remove(name).filter(|account| account.hash == *hash).unwrap_or_else(|| {
                    Rc::new(Account {
                        hash: hash.clone(),
                        verified: Cell::new(None),
                        is_current: Cell::new(true),
                    })
                });
            account.is_current.set(true);
            (name.to_owned(), account)
        });
        self.accounts.replace(accounts.collect());
        self.decoy.replace(file.decoy());
    }

    /// Returns the account if the password is right.
    pub(super) async fn verify(&self, name: &str, password: &[u8]) -> Result<Rc<Account>, LoginError> {
        if password.len() > PASSWORD_BYTES_MAX {
            return Err(LoginError::Wrong);
        }
        if let Some(account) = self.recognize(name, password) {
            return Ok(account);
        }
        let turn = tokio::time::timeout(WAIT_MAX, Arc::clone(&self.hashing).acquire_owned()).await;
        let Ok(Ok(turn)) = turn else { return Err(LoginError::Busy) };
        // The connections of a pool log in together, and only the first needs the slow hash.
        if let Some(account) = self.recognize(name, password) {
            return Ok(account);
        }
        let account = self.accounts.borrow().get(name).cloned();
        let hash =
            account.as_ref().map_or_else(|| self.decoy.borrow().clone(), |account| account.hash.clone());
        let attempt = password.to_vec();
        // The thread holds the turn, so that a client cannot release it early by disconnecting.
        let hashed = tokio::task::spawn_blocking(move || (hash.matches(&attempt), turn)).await;
        let (is_match, _turn) = hashed.map_err(|_| LoginError::Busy)?;
        let account = account.filter(|account| is_match && account.is_current()).ok_or(LoginError::Wrong)?;
        account.verified.set(Some(hmac::sign(&self.key, password)));
        Ok(account)
    }

    /// The account, if this password was verified before.
    fn recognize(&self, name: &str, password: &[u8]) -> Option<Rc<Account>> {
        let account = self.accounts.borrow().get(name).cloned();
        let tag = account.as_ref().and_then(|account| account.verified.get());
        let is_match = hmac::verify(&self.key, password, tag.as_ref().map_or(&[], AsRef::as_ref)).is_ok();
        account.filter(|_| is_match)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;

    fn file(entries: &[(&str, &str)]) -> PasswordFile {
        let mut file = PasswordFile::default();
        for (name, password) in entries {
            file.set(name, PasswordHash::derive(password.as_bytes(), [1; 16], 1000.try_into().unwrap()));
        }
        file
    }

    #[tokio::test]
    async fn only_a_verified_password_skips_the_slow_hash() {
        let passwords = Passwords::new(&file(&[("a", "one"), ("b", "two")]), b"secret");
        assert!(passwords.verify("a", b"one").await.is_ok());
        let all_turns = passwords.hashing.available_permits().try_into().unwrap();
        let turns = passwords.hashing.acquire_many(all_turns).await;
        assert!(passwords.verify("a", b"one").now_or_never().unwrap().is_ok());
        let wrong = [("a", "two"), ("b", "one"), ("nobody", "one"), ("a", "")];
        for (name, password) in wrong {
            assert!(passwords.verify(name, password.as_bytes()).now_or_never().is_none(), "{name}");
        }
        drop(turns);
        for (name, password) in wrong {
            assert_eq!(passwords.verify(name, password.as_bytes()).await.err(), Some(LoginError::Wrong));
        }
    }

    #[tokio::test]
    async fn changed_and_removed_passwords_end_their_logins() {
        let passwords =
            Passwords::new(&file(&[("kept", "p"), ("changed", "p"), ("removed", "p")]), b"secret");
        let mut accounts = Vec::new();
        for name in ["kept", "changed", "removed"] {
            accounts.push(passwords.verify(name, b"p").await.unwrap());
        }
        passwords.replace(&file(&[("kept", "p"), ("changed", "q")]));
        assert_eq!(
            accounts.iter().map(|account| account.is_current()).collect::<Vec<_>>(),
            [true, false, false]
        );
        assert!(passwords.verify("changed", b"p").await.is_err());
        assert!(passwords.verify("removed", b"p").await.is_err());
        assert!(passwords.verify("changed", b"q").await.is_ok());
    }
}
