//! Whole collections of any type, for copying and restoring data.

use super::place::Place;
use super::reply;
use crate::codec::IntoBytes;
use crate::handle::KeyspaceHandle;
use crate::request::Operation;
use crate::request::operation::Unfit;
use crate::revision::Revision;
use anser_model::types::operation::{
    Collection, Command, Entry, Expiry, KeyCommand, Kind, Rejection, Reply, Summary, Value,
};

/// The parts of a map, set, sorted set, list or stream that a copy keeps.
///
/// The elements of a stream are its groups, consumers, pending entries and entries, and a header with its
/// last ID. Only a linearizable keyspace takes a stream, and only the Redis gateway has its commands.
///
/// ```no_run
/// # async fn example(db: anser_client::Client) -> anser_client::Result<()> {
/// if let Some(cart) = db.keyspace("carts").collection("ada").await? {
///     db.keyspace("orders").replace_collection("1001", &cart).await?;
/// }
/// # Ok(()) }
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredCollection {
    elements: Collection,
    /// The expiry time, as Unix time in milliseconds; `None` if the key does not expire.
    pub expires_at_ms: Option<u64>,
}

impl StoredCollection {
    /// Wraps the nodes' representation, which may change in any release.
    #[doc(hidden)]
    pub fn new(mut elements: Collection, expires_at_ms: Option<u64>) -> StoredCollection {
        if elements.kind() == Kind::List {
            // Equal lists must compare equal, whatever the positions of their items were.
            elements = Collection::list(elements.contents().cloned());
        }
        StoredCollection { elements: elements.without_derived(), expires_at_ms }
    }

    /// The nodes' representation, which may change in any release.
    #[doc(hidden)]
    pub fn elements(&self) -> &Collection {
        &self.elements
    }

    /// The type: `map`, `set`, `sorted_set`, `list` or `stream`.
    pub fn type_name(&self) -> &'static str {
        self.elements.kind().name()
    }

    /// The number of elements.
    pub fn len(&self) -> u64 {
        self.elements.len() as u64
    }

    /// Whether there is no element. A stored collection always has one.
    pub fn is_empty(&self) -> bool {
        self.elements.is_empty()
    }

    /// The type and the elements as JSON, such as `{"type":"set","items":["a",{"base64":"/w=="}]}`.
    pub fn to_json(&self) -> String {
        self.elements.to_json()
    }

    /// The inverse of [`to_json`](Self::to_json), without an expiry time. `None` for other text.
    pub fn from_json(text: &str) -> Option<StoredCollection> {
        Collection::from_json(text).map(|elements| StoredCollection::new(elements, None))
    }
}

/// A collection of over 4 MiB that a scan has found. Read it with [`KeyspaceHandle::collection_pieces`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct LargeCollection {
    /// The type: `map`, `set`, `sorted_set`, `list` or `stream`.
    pub type_name: &'static str,
    /// The number of elements. That of a stream also counts its header and the state of its groups.
    pub length: u64,
    /// The expiry time, as Unix time in milliseconds; `None` if the key does not expire.
    pub expires_at_ms: Option<u64>,
}

impl LargeCollection {
    pub(crate) fn new(Summary { kind, length, expires_at_ms, .. }: Summary) -> LargeCollection {
        LargeCollection { type_name: kind.name(), length, expires_at_ms }
    }
}

impl KeyspaceHandle {
    /// Reads a collection of up to 4 MiB; `None` if the key does not exist. A string or counter is an
    /// [`ErrorKind::WrongType`](crate::ErrorKind::WrongType).
    pub fn collection(&self, key: impl IntoBytes) -> Operation<Option<StoredCollection>> {
        Place::new(&self.target, key).request(Ok(Command::Key(KeyCommand::Read)), |reply| match reply {
            Reply::Value(None) => Ok(None),
            Reply::Value(Some(Entry { value: Value::Collection(elements), expires_at_ms, .. })) => {
                Ok(Some(StoredCollection::new(elements, expires_at_ms)))
            }
            Reply::Value(Some(_)) => Err(Unfit::Rejected(Rejection::WrongType)),
            _ => Err(Unfit::Reply),
        })
    }

    /// Replaces a key's whole value, whatever its type, with a collection of up to 4 MiB, or with any one
    /// [piece](Self::collection_pieces) in a linearizable keyspace. It is safe to repeat.
    ///
    /// The keyspace's TTL does not apply; the [handle's](Self::with_ttl) applies to a collection without an
    /// expiry time.
    pub fn replace_collection(&self, key: impl IntoBytes, collection: &StoredCollection) -> Operation<()> {
        let (value, expiry) = self.value_of(collection);
        let command = Command::Key(KeyCommand::Write { value, expiry });
        Place::new(&self.target, key).request(Ok(command), reply::done).ttl(None)
    }

    /// Like [`replace_collection`](Self::replace_collection), in a linearizable keyspace. Returns the new
    /// revision, which exceeds `saved`, so that fencing tokens keep increasing.
    pub fn restore_collection(
        &self,
        key: impl IntoBytes,
        collection: &StoredCollection,
        saved: Revision,
    ) -> Operation<Revision> {
        let (value, expiry) = self.value_of(collection);
        let command = Command::Restore { value, expiry, above: saved.on_wire() };
        let request = Place::new(&self.target, key).request(Ok(command), |reply| {
            if let Reply::Written { revision } = reply {
                Ok(Revision::of(revision))
            } else {
                Err(Unfit::Reply)
            }
        });
        request.ttl(None)
    }

    fn value_of(&self, collection: &StoredCollection) -> (Value, Expiry) {
        let expiry =
            collection.expires_at_ms.map(Expiry::AtMs).or(self.target.options.expiry.map(Expiry::from));
        (Value::Collection(collection.elements.clone()), expiry.unwrap_or(Expiry::Never))
    }
}
