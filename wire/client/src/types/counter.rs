//! [`Counter`].

use super::place::Place;
use super::reply;
use crate::client::Client;
use crate::codec::{Codec, IntoBytes, Raw};
use crate::handle::KeyspaceHandle;
use crate::request::Operation;
use crate::request::operation::Unfit;
use anser_model::types::operation::{Command, Rejection, Reply, StringCommand};

/// A number whose concurrent increments add up. It is a decimal string, which a plain get can read and a
/// plain put can set.
///
/// ```no_run
/// use std::time::Duration;
///
/// # async fn example(db: anser_client::Client) -> anser_client::Result<()> {
/// // A rate limit of 100 requests a minute.
/// let requests = db.counter("limits", "ada");
/// if requests.add(1).ttl(Duration::from_secs(60)).keep_expiry().await? > 100 {
///     println!("try again in {:?}", requests.time_to_live().await?);
/// }
/// # Ok(()) }
/// ```
#[derive(Clone, Debug)]
pub struct Counter {
    place: Place,
}

impl Client {
    /// Returns a handle to a [`Counter`]. Sends no request.
    pub fn counter(&self, keyspace: impl Into<String>, key: impl IntoBytes) -> Counter {
        self.keyspace(keyspace).counter(key)
    }
}

impl<C: Codec> KeyspaceHandle<C> {
    /// Returns a handle to a [`Counter`], with this handle's options. Sends no request.
    pub fn counter(&self, key: impl IntoBytes) -> Counter {
        Counter { place: Place::new(&self.target, key) }
    }
}

impl Counter {
    /// Adds a number, which may be negative, and returns the sum. A missing key counts as 0.
    pub fn add(&self, by: i64) -> Operation<i64> {
        self.place.request(Ok(Command::String(StringCommand::Increment(by))), reply::integer)
    }

    /// The number; `None` if the key does not exist.
    pub fn get(&self) -> Operation<Option<i64>> {
        self.place.request(Ok(Command::String(StringCommand::Get)), |reply| {
            let parse = |text: String| text.parse().map_err(|_| Unfit::Rejected(Rejection::NotAnInteger));
            decimal(reply)?.map(parse).transpose()
        })
    }

    /// The number as decimal text. Unlike [`get`](Self::get), this also reads a counter with a fraction, from
    /// Redis' `INCRBYFLOAT`, and one that concurrent increments have taken beyond 64 bits.
    pub fn get_decimal(&self) -> Operation<Option<String>> {
        self.place.request(Ok(Command::String(StringCommand::Get)), decimal)
    }

    key_calls!();
}

fn decimal(reply: Reply) -> Result<Option<String>, Unfit> {
    let Some(bytes) = reply::item::<Raw>(reply)? else { return Ok(None) };
    let text = String::from_utf8(bytes.into()).ok();
    let number = text.filter(|text| text.parse().is_ok_and(f64::is_finite));
    number.map(Some).ok_or(Unfit::Rejected(Rejection::NotADecimal))
}
