//! A read-modify-write with a causal context, against a cluster that `anser dev` started:
//!
//! ```sh
//! cargo run -p anser-client --example put_get -- anser-dev/certs 127.0.0.1:7400
//! ```
//!
//! The arguments are a directory with `ca.pem`, `client.pem` and `client.key`, and one or more node
//! addresses.

use anser_client::{Client, ContextArg, GetOptions, Key, KeyspaceName, Profile, PutOptions};
use std::error::Error;
use std::path::PathBuf;

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    let mut arguments = std::env::args().skip(1);
    let directory = PathBuf::from(arguments.next().ok_or("usage: put_get DIRECTORY ADDRESS...")?);
    let addresses = arguments.map(|address| address.parse()).collect::<Result<Vec<_>, _>>()?;
    let client = Client::connect(Profile {
        addresses,
        ca: directory.join("ca.pem"),
        cert: directory.join("client.pem"),
        key: directory.join("client.key"),
    })
    .await?;

    let keyspace = KeyspaceName::new("default")?;
    let key = Key::new("greeting")?;
    let written = client.put(&keyspace, &key, "hello", PutOptions::default()).await?;
    println!("durable on {} of {} replicas", written.receipt.durable, written.receipt.replicas);

    // A write with the context of a read supersedes exactly the versions that the read returned.
    let found = client.get(&keyspace, &key, GetOptions::default()).await?;
    println!("found {} version(s)", found.versions.len());
    let options = PutOptions { context: ContextArg::Token(found.context), ..PutOptions::default() };
    match client.put(&keyspace, &key, "hello again", options).await {
        Ok(_) => println!("updated"),
        Err(error) => println!("{:?}: {error}", error.certainty()),
    }
    client.close().await;
    Ok(())
}
