//! The commands that end a key's life, at once or at an expiry time.
//!
//! Both matches name every command on a key or a string, so a new one does not compile without a decision.
//! Commands on elements never set an expiry time, and delete a key only by emptying it.

use super::{Comparison, KeyCommand, Presence, StringCommand};
use crate::types::operation::{Command, Environment, Expiry};

impl Command {
    /// The expiry time that the command sets. `None` if it keeps that of an existing key, or only removes it.
    pub fn expiry_mut(&mut self) -> Option<&mut Expiry> {
        use KeyCommand::*;
        use StringCommand::*;
        match self {
            Command::Put { expiry, .. }
            | Command::Restore { expiry, .. }
            | Command::Key(Write { expiry, .. } | Expire { expiry, .. })
            | Command::String(GetAndExpire(expiry)) => Some(expiry),
            Command::String(Set { expiry, .. }) => expiry.as_mut(),
            Command::Key(Kind | Read | Delete | Persist | TimeToLive | ExpiryTime)
            | Command::Key(Observe | Require(_) | RequireSuccess | AllOrNothing { .. })
            | Command::String(Get | GetAndDelete | Length | Range { .. } | Append(_) | SetRange { .. })
            | Command::String(GetBit(_) | SetBit { .. } | CountBits(_) | FindBit { .. } | BitFields(_))
            | Command::String(Increment(_) | IncrementDecimal(_) | AddToSketch(_) | MergeSketch(_))
            | Command::Get
            | Command::Delete { .. }
            | Command::Increment { .. }
            | Command::Map(_)
            | Command::Set(_)
            | Command::SortedSet(_)
            | Command::List(_)
            | Command::Stream { .. }
            | Command::Transaction(_)
            | Command::Piece(_)
            | Command::Page(_) => None,
        }
    }

    /// Whether the command deletes a key of an available keyspace, whatever its value and expiry time.
    pub(in crate::types::operation) fn always_deletes(&self, environment: &Environment) -> bool {
        use KeyCommand::*;
        use StringCommand::*;
        let is_past = |expiry: &Expiry| environment.has_passed(environment.expiry_time(*expiry));
        match self {
            Command::Key(Delete) | Command::String(GetAndDelete) => true,
            Command::Key(Expire { expiry, presence, comparison }) => {
                *presence == Presence::Any && *comparison != Comparison::Greater && is_past(expiry)
            }
            Command::String(GetAndExpire(expiry)) => is_past(expiry),
            Command::Key(Kind | Read | Write { .. } | Persist | TimeToLive | ExpiryTime)
            | Command::Key(Observe | Require(_) | RequireSuccess | AllOrNothing { .. })
            | Command::String(Get | Set { .. } | Length | Range { .. } | Append(_) | SetRange { .. })
            | Command::String(GetBit(_) | SetBit { .. } | CountBits(_) | FindBit { .. } | BitFields(_))
            | Command::String(Increment(_) | IncrementDecimal(_) | AddToSketch(_) | MergeSketch(_))
            | Command::Get
            | Command::Put { .. }
            | Command::Delete { .. }
            | Command::Increment { .. }
            | Command::Restore { .. }
            | Command::Map(_)
            | Command::Set(_)
            | Command::SortedSet(_)
            | Command::List(_)
            | Command::Stream { .. }
            | Command::Transaction(_)
            | Command::Piece(_)
            | Command::Page(_) => false,
        }
    }
}
