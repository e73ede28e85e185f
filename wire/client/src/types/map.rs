//! [`Map`].

use super::pieces::Elements;
use super::place::{Place, encode};
use super::reply;
use crate::codec::{Codec, Encode, IntoBytes, Raw, Text};
use crate::error::Result;
use crate::request::Operation;
use crate::request::operation::{Finish, Unfit};
use anser_model::types::operation::{Command, Kind, MapCommand, Reply};
use bytes::Bytes;
use std::collections::BTreeMap;
use std::marker::PhantomData;

/// Fields with values; a hash in Redis. Fields merge separately. Within a field, the later write wins and
/// increments add up.
///
/// ```no_run
/// # async fn example(db: anser_client::Client) -> anser_client::Result<()> {
/// let user = db.map("users", "ada").text();
/// user.insert_all([("name", "Ada Lovelace"), ("city", "London")]).await?;
/// user.increment("logins", 1).await?;
/// assert_eq!(user.get("city").await?.as_deref(), Some("London"));
/// for (field, value) in user.all().await? {
///     println!("{field}: {value}");
/// }
/// # Ok(()) }
/// ```
pub struct Map<C: Codec = Raw> {
    place: Place,
    codec: PhantomData<fn() -> C>,
}

collection_handle!(Map, map);

impl<C: Codec> Map<C> {
    /// Writes a field. Returns whether it is new.
    pub fn insert(&self, field: impl IntoBytes, value: impl Encode<C>) -> Operation<bool> {
        self.request(set::<C>([(field, value)]), reply::flag)
    }

    /// Writes fields in one step. Returns the number of new ones.
    pub fn insert_all(
        &self,
        pairs: impl IntoIterator<Item = (impl IntoBytes, impl Encode<C>)>,
    ) -> Operation<u64> {
        self.request(set::<C>(pairs), reply::count)
    }

    /// Adds to the decimal integer in a field, and returns the sum. A missing field counts as 0.
    pub fn increment(&self, field: impl IntoBytes, by: i64) -> Operation<i64> {
        self.request(Ok(MapCommand::Increment { field: field.into_bytes(), by }), reply::integer)
    }

    /// Removes a field. Returns whether it existed.
    pub fn remove(&self, field: impl IntoBytes) -> Operation<bool> {
        self.request(Ok(MapCommand::Remove(vec![field.into_bytes()])), reply::flag)
    }

    /// Removes fields in one step. Returns the number that existed.
    pub fn remove_all(&self, fields: impl IntoIterator<Item = impl IntoBytes>) -> Operation<u64> {
        let fields = fields.into_iter().map(IntoBytes::into_bytes).collect();
        self.request(Ok(MapCommand::Remove(fields)), reply::count)
    }

    /// The value of a field.
    pub fn get(&self, field: impl IntoBytes) -> Operation<Option<C::Value>> {
        self.request(Ok(MapCommand::Get(vec![field.into_bytes()])), reply::item::<C>)
    }

    /// All fields with their values. For fields that may not be UTF-8, use [`entries`](Self::entries).
    pub fn all(&self) -> Operation<BTreeMap<String, C::Value>> {
        self.request(Ok(MapCommand::All), |reply| {
            let named = |(field, value)| Ok((reply::decode::<Text>(field)?, value));
            entries::<C>(reply)?.into_iter().map(named).collect()
        })
    }

    /// All fields as bytes, in order, with their values.
    pub fn entries(&self) -> Operation<Vec<(Bytes, C::Value)>> {
        self.request(Ok(MapCommand::All), entries::<C>)
    }

    /// The number of fields.
    pub fn len(&self) -> Operation<u64> {
        self.request(Ok(MapCommand::Length), reply::count)
    }

    /// Reads all fields with their values, however many, in no order.
    pub fn scan(&self) -> Elements<(Bytes, C::Value)> {
        Elements::new(&self.place, Kind::Map, |field, value| Ok((field, reply::decode::<C>(value)?)))
    }

    key_calls!();

    fn request<T>(&self, command: Result<MapCommand>, finish: Finish<T>) -> Operation<T> {
        self.place.request(command.map(Command::Map), finish)
    }
}

fn set<C: Codec>(pairs: impl IntoIterator<Item = (impl IntoBytes, impl Encode<C>)>) -> Result<MapCommand> {
    let pairs = pairs.into_iter().map(|(field, value)| Ok((field.into_bytes(), encode::<C>(value)?)));
    pairs.collect::<Result<_>>().map(MapCommand::Set)
}

fn entries<C: Codec>(reply: Reply) -> Result<Vec<(Bytes, C::Value)>, Unfit> {
    let Reply::Pairs(pairs) = reply else { return Err(Unfit::Reply) };
    pairs.into_iter().map(|(field, value)| Ok((field, reply::decode::<C>(value)?))).collect()
}
