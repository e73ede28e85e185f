//! Runs the code of the SDK's examples, except for their `main` functions.

#[expect(dead_code)]
#[path = "../../../wire/client/examples/axum_service.rs"]
mod axum_service;
#[expect(dead_code)]
#[path = "../../../wire/client/examples/bank_account.rs"]
mod bank_account;
#[expect(dead_code)]
#[path = "../../../wire/client/examples/expiring_logins.rs"]
mod expiring_logins;
#[expect(dead_code)]
#[path = "../../../wire/client/examples/leader_election.rs"]
mod leader_election;
#[expect(dead_code)]
#[path = "../../../wire/client/examples/shopping_cart.rs"]
mod shopping_cart;

use anser_client::Client;
use anser_testkit::SOON;
use bank_account::{Bank, Declined};
use expiring_logins::Logins;
use leader_election::{Candidate, Fenced, Journal};
use std::net::SocketAddr;
use std::time::{Duration, Instant};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

pub async fn cart_keeps_the_changes_of_both_devices(phone: &Client, laptop: &Client) {
    assert_eq!(shopping_cart::shop(phone, laptop).await.unwrap(), ["6 eggs", "2 milk"]);
    assert_eq!(phone.keyspace("default").entry("cart:ada").await.unwrap().versions.len(), 1);
}

pub async fn logins_end_by_logout_or_expiry(db: &Client) {
    let logins = Logins::new(db, Duration::from_secs(3600));
    let ada = logins.log_in("ada").await.unwrap();
    let alan = logins.log_in("alan").await.unwrap();
    logins.log_out(&alan).await.unwrap();
    assert_eq!(logins.user(&alan).await.unwrap(), None);

    let brief = Logins::new(db, Duration::from_millis(300)).log_in("grace").await.unwrap();
    let started = Instant::now();
    while logins.user(&brief).await.unwrap().is_some() {
        assert!(started.elapsed() < SOON, "the login did not expire");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    assert_eq!(logins.user(&ada).await.unwrap().as_deref(), Some("ada"));
}

pub async fn account_is_never_overdrawn(db: &Client) {
    let bank = Bank::new(db);
    assert_eq!(bank_account::spend(&bank, "ada").await.unwrap(), 3);
    assert_eq!(bank.pay("ada", 100, -101).await.unwrap(), Err(Declined));
    for _repeated in 0..2 {
        assert_eq!(bank.pay("ada", 101, -60).await.unwrap(), Ok(40));
    }
    assert_eq!(bank.balance("ada").await.unwrap(), 40);
}

pub async fn leaders_take_turns_and_former_ones_are_fenced(one: &Client, other: &Client) {
    let alice = Candidate::new(one, "alice", SOON);
    let bob = Candidate::new(other, "bob", SOON);
    let (of_alice, of_bob) = tokio::try_join!(alice.serve_term(2), bob.serve_term(2)).unwrap();
    assert_eq!(alice.append(of_alice.min(of_bob)).await.unwrap(), Err(Fenced));
    let journal = one.keyspace("locks").json::<Journal>().get("journal").await.unwrap().unwrap();
    assert_eq!(
        (journal.entries, journal.author.as_str()),
        (4, if of_alice > of_bob { "alice" } else { "bob" })
    );
}

pub async fn web_service_stores_users(db: &Client) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(axum::serve(listener, axum_service::app(db)).into_future());
    db.keyspace("default").put("user:odd", "[]").await.unwrap();
    let ada = r#"{"name":"Ada","born":1815}"#;
    let too_long = "x".repeat(20_000);
    for (method, id, sent, status, received) in [
        ("GET", "ada", "", 404, ""),
        ("PUT", "ada", ada, 204, ""),
        ("GET", "ada", "", 200, ada),
        ("DELETE", "ada", "", 204, ""),
        ("GET", "ada", "", 404, ""),
        ("GET", &too_long, "", 400, ""),
        ("GET", "odd", "", 500, ""),
    ] {
        let reply = tokio::time::timeout(SOON, http(address, method, id, sent)).await.unwrap();
        assert!(reply.starts_with(&format!("HTTP/1.0 {status} ")), "{method} {id:.20}: {reply}");
        assert!(reply.ends_with(&format!("\r\n\r\n{received}")), "{method} {id:.20}: {reply}");
    }
}

async fn http(address: SocketAddr, method: &str, id: &str, body: &str) -> String {
    let headers = format!("Content-Type: application/json\r\nContent-Length: {}", body.len());
    let request = format!("{method} /users/{id} HTTP/1.0\r\n{headers}\r\n\r\n{body}");
    let mut stream = TcpStream::connect(address).await.unwrap();
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut reply = String::new();
    stream.read_to_string(&mut reply).await.unwrap();
    reply
}
