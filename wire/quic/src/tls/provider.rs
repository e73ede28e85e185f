//! The crypto provider of rustls that the Cargo features select.
//!
//! Deliberately absent: the process's default provider, which belongs to the application. It is neither read
//! nor installed.

use rustls::crypto::CryptoProvider;
#[cfg(feature = "aws-lc-rs")]
use rustls::crypto::aws_lc_rs as selected;
#[cfg(not(feature = "aws-lc-rs"))]
use rustls::crypto::ring as selected;
use std::sync::Arc;

#[allow(deprecated, reason = "an application may select a newer rustls, which deprecates its ring provider")]
pub(super) fn provider() -> Arc<CryptoProvider> {
    Arc::new(selected::default_provider())
}
