//! The program that `sdk.sh` builds from the SDK's packages. It also uses rustls for its own purposes.

use rustls::{ClientConfig, RootCertStore};

#[tokio::main(flavor = "current_thread")]
async fn main() -> anser_client::Result<()> {
    // This panics unless the program and its dependencies enable exactly one crypto provider.
    let _own = ClientConfig::builder().with_root_certificates(RootCertStore::empty()).with_no_client_auth();
    let db = anser_client::connect().await?;
    let names = db.keyspace("default").text();
    names.delete("ada").await?;
    names.put("ada", "Ada Lovelace").await?;
    println!("{:?}", names.get("ada").await?);
    Ok(())
}
