//! One shopping cart on two devices. Both change it concurrently, and no change is lost.
//!
//! Start a cluster with `anser dev`, then run in the same directory:
//!
//! ```sh
//! cargo run -p anser-client --example shopping_cart
//! ```

use anser_client::codec::Json;
use anser_client::{Client, KeyspaceHandle, Result};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// A cart that can be merged. A plain set would not do: its union brings back removed items.
#[derive(Default, Serialize, Deserialize)]
struct Cart(BTreeMap<String, Line>);

/// One item of a cart. A removed item keeps its line, with the quantity 0.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
struct Line {
    /// The number of changes to this line. It is the first field, so it decides comparisons.
    changes: u64,
    quantity: u32,
}

impl Cart {
    fn set(&mut self, item: &str, quantity: u32) {
        let line = self.0.entry(item.to_owned()).or_default();
        *line = Line { changes: line.changes + 1, quantity };
    }

    /// Keeps each item's most often changed line or, in a tie, its higher quantity. The result depends
    /// neither on the order of the siblings nor on how often they are merged.
    fn merge(mut self, other: Cart) -> Cart {
        for (item, theirs) in other.0 {
            let ours = self.0.entry(item).or_default();
            *ours = theirs.max(*ours);
        }
        self
    }

    fn items(&self) -> Vec<String> {
        let lines = self.0.iter().filter(|(_, line)| line.quantity > 0);
        lines.map(|(item, line)| format!("{} {item}", line.quantity)).collect()
    }
}

fn carts(db: &Client) -> KeyspaceHandle<Json<Cart>> {
    db.keyspace("default").json().resolve(Cart::merge)
}

/// Runs the scenario, and returns the items at the checkout.
pub async fn shop(phone: &Client, laptop: &Client) -> Result<Vec<String>> {
    let phone = carts(phone);
    let laptop = carts(laptop);
    laptop.put("cart:ada", Cart::default()).await?;
    laptop.update("cart:ada", |cart| cart.set("bread", 1)).await?;

    // The phone loads the cart, and loses its signal.
    let loaded = phone.entry("cart:ada").await?;
    let mut offline =
        loaded.versions.into_iter().map(|version| version.value).fold(Cart::default(), Cart::merge);
    offline.set("milk", 2);

    let cart = laptop.update("cart:ada", |cart| cart.set("bread", 0)).await?;
    println!("laptop: {:?}", cart.items());

    // The phone is back. Its context does not cover the laptop's change, so both versions are kept.
    phone.put("cart:ada", &offline).context(loaded.context).await?;
    println!("phone: {:?}", offline.items());
    println!("the key has {} siblings", laptop.entry("cart:ada").await?.versions.len());

    // The next update merges the siblings, and replaces them.
    let cart = laptop.update("cart:ada", |cart| cart.set("eggs", 6)).await?;
    Ok(cart.items())
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<()> {
    let phone = anser_client::connect().await?;
    let laptop = anser_client::connect().await?;
    println!("checkout: {:?}", shop(&phone, &laptop).await?);
    Ok(())
}
