//! A game's leaderboard and statistics, which several servers update concurrently without losing a point.
//!
//! Start a cluster with `anser dev`, then run in the same directory:
//!
//! ```sh
//! cargo run -p anser-client --example leaderboard
//! ```

use anser_client::codec::Text;
use anser_client::types::{Counter, List, SortedSet};
use anser_client::{Client, Result};

/// The number of results that the feed keeps.
const FEED_LENGTH: i64 = 3;

/// One server's handles to the shared keys.
struct Game {
    points: SortedSet<Text>,
    rounds: Counter,
    feed: List<Text>,
}

impl Game {
    fn new(db: &Client) -> Game {
        let keys = db.keyspace("default").text();
        Game {
            points: keys.sorted_set("game:points"),
            rounds: keys.counter("game:rounds"),
            feed: keys.list("game:feed"),
        }
    }

    /// Records a round. Each call is atomic for its key, but the calls are not atomic together.
    async fn record(&self, player: &str, points: f64) -> Result<()> {
        match self.points.increment(player, points).await {
            Ok(_) => {}
            // A repetition could count the points twice.
            Err(error) if error.is_unknown() => eprintln!("{player} may have lost {points} points"),
            Err(error) => return Err(error),
        }
        self.rounds.add(1).await?;
        self.feed.push_front(format!("{player} scored {points}")).await?;
        self.feed.trim(0, FEED_LENGTH - 1).await
    }
}

/// Plays a new game on two servers. Returns the number of rounds and the two best players.
pub async fn play(east: &Client, west: &Client) -> Result<(i64, Vec<(String, f64)>)> {
    let east = Game::new(east);
    let west = Game::new(west);
    east.points.delete().await?;
    east.rounds.delete().await?;
    for (left, right) in [("ada", "ada"), ("alan", "grace"), ("grace", "ada")] {
        tokio::try_join!(east.record(left, 10.0), west.record(right, 2.5))?;
    }
    println!("latest: {:?}", west.feed.all().await?);
    Ok((west.rounds.get().await?.unwrap_or(0), west.points.top(2).await?))
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<()> {
    let east = anser_client::connect().await?;
    let west = anser_client::connect().await?;
    let (rounds, best) = play(&east, &west).await?;
    println!("after {rounds} rounds: {best:?}");
    Ok(())
}
