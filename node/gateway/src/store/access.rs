//! Admits connections and logins, and applies the cluster's access list to their names.
//!
//! Invariant: a revocation, a changed grant or a removed password applies to the next command of every open
//! connection.

use super::{Store, StoreError};
use crate::auth::{Caller, LoginError};
use crate::cause::Cause;
use crate::stalls::{Accepted, InputWatch};
use crate::tls::ClientStream;
use anser_model::KeyspaceName;
use anser_model::ring::Permission;
use anser_proto::access::Denial;
use anser_resp::Frame;
use std::io;

/// A connection after its handshake.
pub(crate) struct OpenedConnection {
    pub stream: ClientStream,
    pub input: InputWatch,
    /// The caller of requests without a password: from a certificate, or anonymous on loopback.
    pub caller: Option<Caller>,
}

impl Store {
    /// Performs the TLS handshake, if the listener has TLS. Returns the caller, unless it must send `AUTH`.
    pub(crate) async fn accept(&self, accepted: Accepted) -> io::Result<OpenedConnection> {
        let address = accepted.address;
        let (socket, input) = self.0.sockets.watch(accepted);
        let (stream, caller) = self.node_wide().authenticator.accept(socket).await.inspect_err(|error| {
            // Health checks connect and close without sending anything.
            if error.kind() != io::ErrorKind::UnexpectedEof
                && let Some(suppressed) = self.node_wide().warnings.admit(("handshake", String::new()))
            {
                tracing::warn!(%address, suppressed, "a gateway client's TLS handshake failed: {error}");
            }
        })?;
        Ok(OpenedConnection { stream, input, caller })
    }

    /// Verifies the arguments of `AUTH`, on another thread. A connection must not run two at a time.
    pub async fn authenticate(&self, name: Option<&[u8]>, password: &[u8]) -> Result<Caller, Frame> {
        let caller = self.verify(name, password).await;
        self.0.metrics.login(caller.is_ok());
        caller.map_err(|error| match error {
            LoginError::Wrong => {
                Frame::error("WRONGPASS invalid username-password pair or user is disabled.")
            }
            LoginError::Busy => Cause::Busy.frame("too many logins are waiting; try again later"),
            LoginError::NoPasswords => Frame::error(
                "ERR AUTH <password> called without any password configured for the default user. Are you \
                 sure your configuration is correct?",
            ),
        })
    }

    /// Like [`Store::authenticate`], for other protocols. Returns `None` for a wrong name or password.
    pub async fn log_in(&self, name: &[u8], password: &[u8]) -> Result<Option<Caller>, StoreError> {
        match self.verify(Some(name), password).await {
            Ok(caller) => Ok(Some(caller)),
            Err(LoginError::Wrong | LoginError::NoPasswords) => Ok(None),
            Err(LoginError::Busy) => Err(StoreError::Overloaded),
        }
    }

    async fn verify(&self, name: Option<&[u8]>, password: &[u8]) -> Result<Caller, LoginError> {
        let caller = self.node_wide().authenticator.log_in(name, password).await;
        let caller = caller
            .and_then(|caller| if self.is_revoked(&caller) { Err(LoginError::Wrong) } else { Ok(caller) });
        if caller.is_err()
            && let Some(suppressed) = self.node_wide().warnings.admit(("login", String::new()))
        {
            // The name is omitted, since users sometimes send their password in its place.
            tracing::warn!(suppressed, "a gateway client failed to log in");
        }
        caller
    }

    /// Whether the caller's name is revoked, or its password or certificate is no longer valid.
    pub fn is_revoked(&self, caller: &Caller) -> bool {
        !self.node_wide().authenticator.is_current(caller)
            || self.catalogue().record().is_ok_and(|record| record.access.is_revoked(caller.name()))
    }

    /// Like [`Store::is_revoked`], with the error to reply.
    pub fn check_caller(&self, caller: &Caller) -> Result<(), StoreError> {
        self.check_login(caller)?;
        if self.catalogue().record().is_ok_and(|record| record.access.is_revoked(caller.name())) {
            return Err(self.deny(Denial::Revoked, caller, &KeyspaceName::default(), Permission::None));
        }
        Ok(())
    }

    /// Checks that the caller has a permission for a keyspace. Counts and logs a denial.
    pub fn authorize(
        &self,
        caller: &Caller,
        keyspace: &KeyspaceName,
        needed: Permission,
    ) -> Result<(), StoreError> {
        self.check_caller(caller)?;
        if self.permission(caller, keyspace)? < needed {
            return Err(self.deny(Denial::NoGrant, caller, keyspace, needed));
        }
        Ok(())
    }

    /// The caller's grant for a keyspace.
    pub fn permission(&self, caller: &Caller, keyspace: &KeyspaceName) -> Result<Permission, StoreError> {
        Ok(self.catalogue().record()?.access.permission(caller.name(), keyspace))
    }

    pub(super) fn check_login(&self, caller: &Caller) -> Result<(), StoreError> {
        if self.node_wide().authenticator.is_current(caller) { Ok(()) } else { Err(StoreError::LoginExpired) }
    }

    /// Counts and logs a denial, and returns its error.
    #[cold]
    pub(super) fn deny(
        &self,
        denial: Denial,
        caller: &Caller,
        keyspace: &KeyspaceName,
        needed: Permission,
    ) -> StoreError {
        let Some(reason) = denial.reason() else { return StoreError::NotReady };
        let name = caller.name().to_owned();
        metrics::counter!("anser_access_denied_total", "reason" => reason).increment(1);
        let is_revoked = denial == Denial::Revoked;
        if let Some(suppressed) = self.node_wide().warnings.admit((reason, name.clone())) {
            let keyspace = (!is_revoked).then_some(keyspace.as_str());
            tracing::warn!(kind = "redis", name, keyspace, reason, suppressed, "access denied");
        }
        if is_revoked {
            return StoreError::Revoked(name);
        }
        StoreError::NoGrant { name, keyspace: keyspace.clone(), needed }
    }
}
