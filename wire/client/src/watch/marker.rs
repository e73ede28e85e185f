//! [`Marker`], with which a new watch continues where another one stopped.

use crate::error::{Error, ErrorKind, Result};

/// A digest of each state that a watch has reported. A watch that starts after it reports only the
/// differences, including removed keys. It is valid on every node, and never expires.
///
/// ```no_run
/// use anser_client::watch::Marker;
///
/// # async fn example(keys: anser_client::KeyspaceHandle, saved: Vec<u8>) -> anser_client::Result<()> {
/// let mut config = keys.watch("config").after(Marker::from_bytes(&saved)?);
/// println!("changed to {:?}", config.next().await.transpose()?);
/// let saved: Vec<u8> = config.marker().to_bytes();
/// # Ok(()) }
/// ```
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Marker(pub(super) anser_proto::drivers::watch::WatchMarker);

impl Marker {
    /// Encodes the marker, with about ten bytes beyond each key. Later releases can read it.
    pub fn to_bytes(&self) -> Vec<u8> {
        self.0.encode()
    }

    /// Decodes a marker.
    ///
    /// # Errors
    /// [`ErrorKind::InvalidInput`] if the bytes are not a result of [`Marker::to_bytes`].
    pub fn from_bytes(bytes: &[u8]) -> Result<Marker> {
        let message = "the marker is damaged, or comes from a later release; watch without a marker";
        anser_proto::drivers::watch::WatchMarker::decode(bytes)
            .map(Marker)
            .ok_or_else(|| Error::new(ErrorKind::InvalidInput, message))
    }
}
