//! Identities, certificates and credentials, and their verification in mutual TLS.

#[cfg(feature = "server")]
pub(crate) mod acceptor;
#[cfg(feature = "server")]
pub(crate) mod certificates;
#[cfg(feature = "server")]
pub(crate) mod check;
#[cfg(feature = "server")]
pub(crate) mod client_certificates;
pub(crate) mod credential_files;
pub(crate) mod credentials;
#[cfg(feature = "server")]
pub(crate) mod hosts;
pub(crate) mod identity;
pub mod pem;
mod provider;
#[cfg(feature = "server")]
pub(crate) mod trusted_cas;
pub(crate) mod verify;
