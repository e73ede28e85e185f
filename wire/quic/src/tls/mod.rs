//! Identities, certificates and credentials, and their verification in mutual TLS.

pub(crate) mod certificates;
pub(crate) mod credential_files;
pub(crate) mod credentials;
pub(crate) mod identity;
pub(crate) mod verify;
