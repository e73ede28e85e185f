//! Authentication: gives each connection a client name, from a certificate or a password.
//!
//! Invariant: a [`Caller`] without either exists only on a loopback listener that has neither TLS nor a
//! password file. Its name is [`DEFAULT_NAME`]. Deliberately absent: authorization, which the store applies
//! to the name.

mod password_file;
mod passwords;

pub use password_file::{BadPasswordFile, PASSWORD_BYTES_MAX, PasswordFile, PasswordHash};
pub(crate) use passwords::LoginError;

use crate::config::Config;
use crate::lock::lock;
use crate::stalls::WatchedSocket;
use crate::tls::{
    AdoptedTls, CertificateReloader, Certificates, ClientCertificate, ClientStream, GatewayTls, TlsLink,
};
use crate::watched_files::WatchedFiles;
use passwords::{Account, Passwords};
use std::io;
use std::sync::{Arc, Mutex};
use tokio::task::{JoinHandle, spawn_local};

/// The name of a client that needs no login, or that sends a password without a name.
pub const DEFAULT_NAME: &str = "default";

/// An authenticated client. Cheap to clone.
#[derive(Clone)]
pub struct Caller(Arc<Proof>);

enum Proof {
    Loopback,
    Password(String, Arc<Account>),
    Certificate(ClientCertificate),
}

impl Caller {
    /// The name to which grants and revocations apply.
    pub fn name(&self) -> &str {
        match &*self.0 {
            Proof::Loopback => DEFAULT_NAME,
            Proof::Password(name, _) => name,
            Proof::Certificate(certificate) => &certificate.name,
        }
    }
}

/// The gateway's password file and certificates, loaded before the node starts to serve.
pub struct Secrets {
    cluster: String,
    passwords: Option<(WatchedFiles<PasswordFile, 1>, PasswordFile)>,
    certificates: Option<(CertificateReloader, Certificates)>,
    random: [u8; 32],
}

/// A file of the gateway is unusable. The message names the setting, the file and the problem.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct SecretsError(String);

impl Secrets {
    /// Reads the configured files. Client certificates must belong to `cluster`.
    pub fn load(config: &Config, cluster: &str) -> Result<Secrets, SecretsError> {
        Secrets::resume(config, cluster, AdoptedTls::default())
    }

    /// Like [`Secrets::load`], but prefers the certificates that the node has adopted already.
    pub fn resume(config: &Config, cluster: &str, adopted: AdoptedTls) -> Result<Secrets, SecretsError> {
        let passwords = config.password_file.as_ref().map(|path| {
            let name = format!("[redis] password_file: {}", path.display());
            let parse =
                move |[text]: [&[u8]; 1]| PasswordFile::parse(text).map_err(|why| format!("{name}, {why}"));
            WatchedFiles::load([("[redis] password_file", path.clone())], Box::new(parse))
        });
        let certificates =
            config.tls.as_ref().map(|files| CertificateReloader::load(files, passwords.is_some(), adopted));
        let mut random = [0; 32];
        getrandom::fill(&mut random)
            .map_err(|why| SecretsError(format!("cannot get random bytes: {why}")))?;
        Ok(Secrets {
            cluster: cluster.to_owned(),
            passwords: passwords.transpose().map_err(SecretsError)?,
            certificates: certificates.transpose().map_err(SecretsError)?,
            random,
        })
    }

    /// Fails if clients would refuse the listener's certificate. A node starts despite that, and warns.
    pub fn check(&self) -> Result<(), SecretsError> {
        if let Some((files, _)) = &self.certificates {
            files.checked().map_err(SecretsError)?;
        }
        Ok(())
    }
}

/// Identifies the clients of all threads.
pub(crate) struct Authenticator {
    requires_login: bool,
    passwords: Option<Arc<Passwords>>,
    tls: Option<Arc<GatewayTls>>,
    /// The tasks that reload the files, until they are spawned.
    watchers: Mutex<Vec<SpawnWatcher>>,
}

type SpawnWatcher = Box<dyn FnOnce() -> JoinHandle<()> + Send>;

impl Authenticator {
    pub(crate) fn new(config: &Config, secrets: Secrets, link: Arc<TlsLink>) -> Authenticator {
        let mut watchers: Vec<SpawnWatcher> = Vec::new();
        let passwords = secrets.passwords.map(|(files, file)| {
            let passwords = Arc::new(Passwords::new(&file, &secrets.random));
            let target = Arc::clone(&passwords);
            let reload = async move |file| target.reload(&file).await;
            watchers.push(Box::new(move || spawn_local(files.watch("passwords", reload))));
            passwords
        });
        let tls = secrets.certificates.map(|(files, certificates)| {
            let tls = Arc::new(GatewayTls::new(secrets.cluster, certificates, Arc::clone(&link)));
            let target = Arc::clone(&tls);
            let renew = move |renewed| target.renew(renewed);
            watchers.push(Box::new(move || spawn_local(files.watch(link, renew))));
            tls
        });
        Authenticator {
            requires_login: config.requires_login(),
            passwords,
            tls,
            watchers: Mutex::new(watchers),
        }
    }

    /// Spawns the local tasks that reload the files. Later calls do nothing.
    pub(crate) fn watch_files(&self) {
        for spawn in lock(&self.watchers).drain(..) {
            spawn();
        }
    }

    /// The caller of a new connection, if no login is required. Each has its own reference count, which its
    /// commands change.
    fn anonymous(&self) -> Option<Caller> {
        if self.requires_login { None } else { Some(Caller(Arc::new(Proof::Loopback))) }
    }

    /// Performs the TLS handshake, if there is one. Returns the caller, unless it must send a password.
    pub(crate) async fn accept(&self, socket: WatchedSocket) -> io::Result<(ClientStream, Option<Caller>)> {
        let Some(tls) = &self.tls else { return Ok((ClientStream::Plain(socket), self.anonymous())) };
        // Boxed, since every connection's task would otherwise have room for a handshake.
        let (stream, certificate) = Box::pin(tls.accept(socket)).await?;
        Ok((stream, certificate.map(|certificate| Caller(Arc::new(Proof::Certificate(certificate))))))
    }

    /// Verifies a name and a password. Without a password file, it behaves like a Redis without passwords.
    pub(crate) async fn log_in(&self, name: Option<&[u8]>, password: &[u8]) -> Result<Caller, LoginError> {
        let Some(passwords) = &self.passwords else {
            let name = name.ok_or(LoginError::NoPasswords)?;
            if name != DEFAULT_NAME.as_bytes() {
                return Err(LoginError::Wrong);
            }
            return self.anonymous().ok_or(LoginError::Wrong);
        };
        let name = name.map_or(DEFAULT_NAME.into(), String::from_utf8_lossy);
        let account = passwords.verify(&name, password).await?;
        Ok(Caller(Arc::new(Proof::Password(name.into_owned(), account))))
    }

    /// Whether the caller's password or certificate would still be accepted.
    pub(crate) fn is_current(&self, caller: &Caller) -> bool {
        match &*caller.0 {
            Proof::Loopback => true,
            Proof::Password(_, account) => account.is_current(),
            Proof::Certificate(certificate) => self.tls.as_ref().is_some_and(|tls| tls.is_valid(certificate)),
        }
    }
}

#[cfg(test)]
impl Caller {
    /// A client with a password, and the function that removes that password.
    pub(crate) async fn with_password() -> (Caller, impl AsyncFnOnce()) {
        let mut file = PasswordFile::default();
        let hash = PasswordHash::derive(b"password", [1; 16], 1000.try_into().unwrap());
        file.set(DEFAULT_NAME, hash);
        let passwords = Passwords::new(&file, b"secret");
        let account = passwords.verify(DEFAULT_NAME, b"password").await.unwrap();
        let caller = Caller(Arc::new(Proof::Password(DEFAULT_NAME.to_owned(), account)));
        (caller, async move || passwords.reload(&PasswordFile::default()).await)
    }
}
