//! Deletes a key of any type and size unless it has changed, for `anser load --mirror`.

use super::place::Place;
use crate::codec::IntoBytes;
use crate::error::Result;
use crate::handle::KeyspaceHandle;
use crate::revision::Revision;
use anser_model::types::operation::{Command, KeyCommand, Reply};

impl KeyspaceHandle {
    /// The key's revision or, in an available keyspace, a digest of it; `None` if the key does not exist.
    /// This may change in any release.
    #[doc(hidden)]
    pub async fn observe(&self, key: impl IntoBytes) -> Result<Option<Revision>> {
        let place = Place::new(&self.target, key);
        match place.run([Command::Key(KeyCommand::Observe)]).await? {
            [Reply::Observed(revision)] => Ok(revision.map(Revision::of)),
            [other] => Err(place.error_of(other, false)),
        }
    }

    /// Deletes the key if it is as [observed](Self::observe), and returns whether it was. This may change in
    /// any release.
    #[doc(hidden)]
    pub async fn delete_observed(&self, key: impl IntoBytes, observed: Revision) -> Result<bool> {
        let place = Place::new(&self.target, key);
        let commands = [KeyCommand::Require(Some(observed.on_wire())), KeyCommand::Delete];
        match place.run(commands.map(Command::Key)).await? {
            [_, Reply::Integer(_)] => Ok(true),
            [_, Reply::Skipped] => Ok(false),
            [_, other] => Err(place.error_of(other, true)),
        }
    }
}
