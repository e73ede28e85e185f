//! Verifies passwords against the current password file.
//!
//! Invariant: slow hashes run on other threads, a bounded number at a time. Every failure costs one slow
//! hash, whether or not the name exists, so neither the reply nor its delay reveals names.
//!
//! A password that was verified once is then recognized by a fast keyed hash, which exists only in memory.
//! Without that, a client that connects for each request could log in ten times per second.
//!
//! A login lasts as long as its password, even if the file is generated again with new salts. The password
//! itself is not kept for that comparison.

use super::password_file::{PASSWORD_BYTES_MAX, PasswordFile, PasswordHash};
use crate::lock::lock;
use foldhash::HashMap;
use ring::hmac;
use std::num::NonZeroUsize;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::{Duration, Instant};
use tokio::sync::Semaphore;

/// At most one core in this many computes hashes.
const CORES_PER_HASH: usize = 4;
/// How long a login waits for its turn. A connection has one login at a time, which bounds the queue.
const WAIT_MAX: Duration = Duration::from_secs(5);
/// How long a changed file waits for the comparison of its hashes with the passwords in use. Those that are
/// left then count as changed.
const COMPARISON_TIME_MAX: Duration = Duration::from_secs(10);

/// One line of the password file.
pub(super) struct Account {
    hash: Mutex<PasswordHash>,
    verified: OnceLock<Verified>,
    /// False once the password was changed or removed.
    is_current: AtomicBool,
}

/// What is kept of a password that has been verified.
struct Verified {
    /// Its fast hash.
    tag: hmac::Tag,
    /// The password as an HMAC key, which consists of two hashes of it.
    key: hmac::Key,
}

impl Account {
    fn new(hash: PasswordHash) -> Account {
        Account { hash: Mutex::new(hash), verified: OnceLock::new(), is_current: AtomicBool::new(true) }
    }

    /// Takes over a new hash if it is one of the verified password.
    async fn adopt(&self, hash: &PasswordHash) {
        let Some(verified) = self.verified.get() else { return };
        if *lock(&self.hash) == *hash {
            return;
        }
        let key = verified.key.clone();
        let candidate = hash.clone();
        if tokio::task::spawn_blocking(move || candidate.matches_key(&key)).await.unwrap_or(false) {
            *lock(&self.hash) = hash.clone();
        }
    }

    pub(super) fn is_current(&self) -> bool {
        self.is_current.load(SeqCst)
    }
}

/// Why a login failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LoginError {
    /// The name is unknown or revoked, or the password is wrong.
    Wrong,
    /// Too many other passwords are waiting to be verified.
    Busy,
    /// A password without a name was sent to a gateway without a password file.
    NoPasswords,
}

/// The accounts of the password file.
pub(super) struct Passwords {
    accounts: Mutex<HashMap<String, Arc<Account>>>,
    decoy: Mutex<PasswordHash>,
    key: hmac::Key,
    hashing: Arc<Semaphore>,
}

impl Passwords {
    /// `secret` must be random.
    pub(super) fn new(file: &PasswordFile, secret: &[u8]) -> Passwords {
        let cores = std::thread::available_parallelism().map_or(1, NonZeroUsize::get);
        let passwords = Passwords {
            accounts: Mutex::default(),
            decoy: Mutex::new(file.decoy()),
            key: hmac::Key::new(hmac::HMAC_SHA256, secret),
            hashing: Arc::new(Semaphore::new((cores / CORES_PER_HASH).max(1))),
        };
        passwords.replace(file);
        passwords
    }

    /// Adopts a changed file. Accounts whose password is unchanged stay logged in.
    ///
    /// The comparisons take no turn among the logins, or a flood of those could delay a password's removal.
    pub(super) async fn reload(&self, file: &PasswordFile) {
        let started = Instant::now();
        for (name, hash) in file.entries().take_while(|_| started.elapsed() < COMPARISON_TIME_MAX) {
            let account = lock(&self.accounts).get(name).cloned();
            if let Some(account) = account {
                account.adopt(hash).await;
            }
        }
        self.replace(file);
    }

    /// Keeps the accounts that have the file's hash, and replaces the others.
    fn replace(&self, file: &PasswordFile) {
        let mut accounts = lock(&self.accounts);
        let mut previous = std::mem::take(&mut *accounts);
        for (name, hash) in file.entries() {
            let is_unchanged = previous.get(name).is_some_and(|account| *lock(&account.hash) == *hash);
            let kept = if is_unchanged { previous.remove(name) } else { None };
            accounts.insert(name.to_owned(), kept.unwrap_or_else(|| Arc::new(Account::new(hash.clone()))));
        }
        // Other threads read the flags without the lock, so that of a kept account must never be cleared.
        for account in previous.values() {
            account.is_current.store(false, SeqCst);
        }
        *lock(&self.decoy) = file.decoy();
    }

    /// Returns the account if the password is right.
    pub(super) async fn verify(&self, name: &str, password: &[u8]) -> Result<Arc<Account>, LoginError> {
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
        let account = lock(&self.accounts).get(name).cloned();
        let hash = lock(account.as_ref().map_or(&self.decoy, |account| &account.hash)).clone();
        let attempt = password.to_vec();
        // The thread holds the turn, so that a client cannot release it early by disconnecting.
        let hashed = tokio::task::spawn_blocking(move || (hash.matches(&attempt), turn)).await;
        let (is_match, _turn) = hashed.map_err(|_| LoginError::Busy)?;
        let account = account.filter(|account| is_match && account.is_current()).ok_or(LoginError::Wrong)?;
        account.verified.get_or_init(|| Verified {
            tag: hmac::sign(&self.key, password),
            key: hmac::Key::new(hmac::HMAC_SHA256, password),
        });
        Ok(account)
    }

    /// The account, if this password was verified before.
    fn recognize(&self, name: &str, password: &[u8]) -> Option<Arc<Account>> {
        let account = lock(&self.accounts).get(name).cloned();
        let tag = account.as_ref().and_then(|account| account.verified.get()).map(|verified| verified.tag);
        let is_match = hmac::verify(&self.key, password, tag.as_ref().map_or(&[], AsRef::as_ref)).is_ok();
        if is_match { account } else { None }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;

    fn file(entries: &[(&str, &str)]) -> PasswordFile {
        salted_file(entries, 1)
    }

    fn salted_file(entries: &[(&str, &str)], salt: u8) -> PasswordFile {
        let mut file = PasswordFile::default();
        for (name, password) in entries {
            file.set(name, PasswordHash::derive(password.as_bytes(), [salt; 16], 1000.try_into().unwrap()));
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
        passwords.reload(&file(&[("kept", "p"), ("changed", "q")])).await;
        assert_eq!(
            accounts.iter().map(|account| account.is_current()).collect::<Vec<_>>(),
            [true, false, false]
        );
        assert!(passwords.verify("changed", b"p").await.is_err());
        assert!(passwords.verify("removed", b"p").await.is_err());
        assert!(passwords.verify("changed", b"q").await.is_ok());
    }

    #[test]
    fn other_threads_never_see_a_reload_end_an_unchanged_login() {
        let file = file(&[("web", "p")]);
        let passwords = Passwords::new(&file, b"secret");
        let account = lock(&passwords.accounts)["web"].clone();
        std::thread::scope(|scope| {
            let reloads = scope.spawn(|| (0..2000).for_each(|_| passwords.replace(&file)));
            while !reloads.is_finished() {
                assert!(account.is_current());
            }
        });
    }

    #[tokio::test]
    async fn same_password_with_a_new_salt_keeps_its_logins() {
        // HMAC hashes a key that is longer than 64 bytes.
        for password in ["short", &"long".repeat(40)] {
            let passwords = Passwords::new(&file(&[("web", password)]), b"secret");
            let account = passwords.verify("web", password.as_bytes()).await.unwrap();
            passwords.reload(&salted_file(&[("web", password)], 2)).await;
            assert!(account.is_current());
            passwords.reload(&salted_file(&[("web", "another")], 3)).await;
            assert!(!account.is_current());
            assert!(passwords.verify("web", password.as_bytes()).await.is_err());
        }
    }
}
