//! What the gateway's TLS and its node tell each other.

use crate::lock::lock;
use anser_quic::{ClientCertificates, Credentials};
use rustls::RootCertStore;
use std::sync::{Arc, Mutex};

/// What the gateway begins with instead of its files.
#[derive(Default)]
pub struct AdoptedTls {
    /// The node's CAs.
    pub roots: Option<Arc<RootCertStore>>,
    /// The result of [`TlsLink::listener_files`] before a restart in place.
    pub listener_files: Option<[Vec<u8>; 2]>,
}

/// Shared by the node and the gateway. Any thread may use it.
#[derive(Default)]
pub struct TlsLink {
    /// The certificates of recent clients, of every protocol.
    pub clients: ClientCertificates,
    roots: Mutex<Option<Arc<RootCertStore>>>,
    problem: Mutex<Option<String>>,
    listener_files: Mutex<Option<[Vec<u8>; 2]>>,
}

impl TlsLink {
    /// Makes the gateway trust the CAs that the node has adopted.
    pub fn trust(&self, credentials: &Credentials) {
        *lock(&self.roots) = Some(credentials.roots());
    }

    /// Why the gateway's certificate files are unusable, if they are.
    pub fn problem(&self) -> Option<String> {
        lock(&self.problem).clone()
    }

    /// The certificate and the private key that the gateway uses, as their files held them.
    pub fn listener_files(&self) -> Option<[Vec<u8>; 2]> {
        lock(&self.listener_files).clone()
    }

    pub(super) fn set_listener_files(&self, contents: [Vec<u8>; 2]) {
        *lock(&self.listener_files) = Some(contents);
    }

    pub(super) fn take_roots(&self) -> Option<Arc<RootCertStore>> {
        lock(&self.roots).take()
    }

    pub(super) fn set_problem(&self, problem: Option<String>) {
        *lock(&self.problem) = problem;
    }
}
