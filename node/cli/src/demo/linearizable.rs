//! The demo's step on a linearizable keyspace: clients race for one seat and draw ticket numbers.

use anser_client::keyspaces::Properties;
use anser_client::{Client, ErrorKind, KeyspaceHandle, KeyspaceName};
use anyhow::{Context, Result, ensure};
use std::collections::BTreeSet;
use tokio::task::JoinSet;

const KEYSPACE: &str = "tickets";
/// Number of concurrent attempts to book the seat.
const BOOKINGS: usize = 20;
/// Number of concurrent increments of the counter.
pub(super) const TICKETS: usize = 100;

/// Creates the keyspace with an operator's client.
pub(super) async fn create_keyspace(operator: &Client) -> Result<()> {
    let name = KeyspaceName::new(KEYSPACE)?;
    let created = operator.create_linearizable_keyspace(&name, Properties::default()).await;
    created.context("cannot create a linearizable keyspace")
}

/// Books one seat concurrently. Returns the number of bookings that succeeded.
pub(super) async fn book_seat(client: &Client) -> Result<usize> {
    let book = |tickets: KeyspaceHandle, guest| async move {
        match tickets.put("seat-1", format!("guest {guest}")).if_absent().await {
            Ok(_) => Ok(true),
            Err(error) if error.kind() == ErrorKind::ConditionFailed => Ok(false),
            Err(error) => Err(error),
        }
    };
    let booked = race(client, BOOKINGS, book).await.context("a booking failed")?;
    let winners = booked.into_iter().filter(|won| *won).count();
    ensure!(winners == 1, "the seat was booked {winners} times");
    eprintln!(
        "5. In a linearizable keyspace, {BOOKINGS} conditional writes race for one seat, with the node still \
         down. Exactly one succeeds."
    );
    Ok(winners)
}

/// Increments one counter concurrently. Returns the number of distinct results from 1 to [`TICKETS`].
pub(super) async fn draw_tickets(client: &Client) -> Result<usize> {
    let draw = |tickets: KeyspaceHandle, _| async move { tickets.increment("next-ticket", 1).await };
    let numbers = race(client, TICKETS, draw).await.context("an increment failed")?;
    let distinct = numbers.into_iter().collect::<BTreeSet<i64>>().range(1..=i64::try_from(TICKETS)?).count();
    ensure!(distinct == TICKETS, "{TICKETS} increments returned only {distinct} of the expected numbers");
    eprintln!(
        "   {TICKETS} concurrent increments of one counter return each number from 1 to {TICKETS} once."
    );
    Ok(distinct)
}

/// Runs `count` requests concurrently, and collects their results.
async fn race<T, F>(
    client: &Client,
    count: usize,
    request: impl Fn(KeyspaceHandle, usize) -> F,
) -> Result<Vec<T>>
where
    T: Send + 'static,
    F: Future<Output = anser_client::Result<T>> + Send + 'static,
{
    let requests: JoinSet<_> = (0..count).map(|at| request(client.keyspace(KEYSPACE), at)).collect();
    Ok(requests.join_all().await.into_iter().collect::<Result<_, _>>()?)
}
