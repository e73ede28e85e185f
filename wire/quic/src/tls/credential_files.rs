//! Detects changes to the credential files of a running node or client.
//!
//! Invariant: a change is reported only after two consecutive polls have read the same contents, because the
//! files are replaced one at a time. Deliberately absent: the polling schedule, and applying the credentials.

use crate::tls::credentials::{Credentials, CredentialsError};
use std::fs;
use std::path::PathBuf;

/// The contents of each file; `None` if it is unreadable.
type Held = [Option<Vec<u8>>; 3];

/// Watches three PEM files: the trusted CA certificates, the holder's certificate, and its private key.
#[derive(Clone, Debug)]
pub struct CredentialFiles {
    paths: [PathBuf; 3],
    taken: Held,
    seen: Held,
}

impl CredentialFiles {
    /// Reads the current contents as the baseline. Call it before loading the credentials, so that no change
    /// is missed.
    pub fn new(ca: PathBuf, certificate: PathBuf, key: PathBuf) -> CredentialFiles {
        let paths = [ca, certificate, key];
        let held = read(&paths);
        CredentialFiles { paths, taken: held.clone(), seen: held }
    }

    /// Reads the files again. Returns the new credentials, or the error from loading them, once per change.
    pub fn look(&mut self) -> Option<Result<Credentials, CredentialsError>> {
        let held = read(&self.paths);
        let is_news = self.settles(held);
        let [ca, certificate, key] = &self.paths;
        is_news.then(|| Credentials::load(ca, certificate, key))
    }

    /// Records a poll. Returns whether the contents have changed and were the same at the previous poll.
    fn settles(&mut self, held: Held) -> bool {
        let is_news = held != self.taken && held == self.seen;
        if is_news {
            self.taken.clone_from(&held);
        }
        self.seen = held;
        is_news
    }
}

fn read(paths: &[PathBuf; 3]) -> Held {
    paths.each_ref().map(|path| fs::read(path).ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn change_is_reported_once_the_files_are_stable() {
        let held = |certificate: &str| [Some(b"ca".to_vec()), Some(certificate.as_bytes().to_vec()), None];
        let mut files = CredentialFiles { paths: Default::default(), taken: held("old"), seen: held("old") };
        let looks = ["old", "ne", "new", "new", "new", "old", "newer", "newer"];
        let taken = looks.map(|certificate| files.settles(held(certificate)));
        assert_eq!(taken, [false, false, false, true, false, false, false, true]);
    }
}
