//! Join tokens: the [`Issuer`] behind `anser certs serve`, and the [`Enrolment`] through which a node obtains
//! and renews its certificate.
//!
//! A node creates its own key. It authenticates the issuer by the CA's fingerprint in its [`JoinToken`], and
//! only then sends the token's secret and a signing request. Later it renews with its certificate instead of
//! the token, for as long as it is a member.
//!
//! Invariants:
//!
//! - No private key crosses the network, and no node holds the CA's key.
//! - The issuer signs only the certificates of nodes and their gateways. A request chooses none of their
//!   names: these follow from its key, from the address of its connection, and from the operator's settings.
//! - No log line or error contains a token's secret.
//!
//! Deliberately absent: joining the cluster, which is a decision of the ring, and key rotation, since the key
//! is a node's identity.

mod client;
mod files;
mod protocol;
mod server;
mod signing_request;
mod summary;
#[cfg(test)]
mod tests;
mod tls;
mod token;
mod token_store;

pub use client::{Enrolment, EnrolmentError, GATEWAY_EXTENSION};
pub use files::FileError;
pub use protocol::{Issued, Refusal, Reply, Request};
pub use server::roster::CLIENT_NAME;
pub use server::{
    Contacts, Issuer, IssuerConfig, IssuerStatistics, RequestLabels, StartError, VALIDITY_MAX, VALIDITY_MIN,
};
pub use summary::summarize;
pub use token::{BadJoinToken, JoinToken, TokenId, redact};
pub use token_store::{NamePrefix, TokenRecord, TokenSpec, TokenState, TokenStore, TokenStoreError};
