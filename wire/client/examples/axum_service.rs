//! A web service that shares one handle between its handlers, and maps errors to HTTP statuses.
//!
//! Start a cluster with `anser dev`, then run in the same directory:
//!
//! ```sh
//! cargo run -p anser-client --example axum_service
//! curl -X PUT localhost:3000/users/ada --json '{"name": "Ada Lovelace", "born": 1815}'
//! curl localhost:3000/users/ada
//! ```
//!
//! axum drops a handler when its caller disconnects. That is safe, since requests are cancel-safe.

use anser_client::{Client, Error, ErrorKind, KeyspaceHandle, codec};
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::routing::get;
use axum::{Json, Router};
use serde::{Deserialize, Serialize};

#[derive(Serialize, Deserialize)]
struct User {
    name: String,
    born: i32,
}

type Users = KeyspaceHandle<codec::Json<User>>;

/// The service's routes.
pub fn app(db: &Client) -> Router {
    let users: Users = db.keyspace("default").json().resolve(|_older, newer| newer);
    Router::new().route("/users/{id}", get(show).put(save).delete(remove)).with_state(users)
}

async fn show(State(users): State<Users>, Path(id): Path<String>) -> Result<Json<User>, StatusCode> {
    users.get(key(&id)).await.map_err(status)?.map(Json).ok_or(StatusCode::NOT_FOUND)
}

async fn save(State(users): State<Users>, Path(id): Path<String>, Json(user): Json<User>) -> StatusCode {
    users.put(key(&id), user).await.map_or_else(status, |_| StatusCode::NO_CONTENT)
}

async fn remove(State(users): State<Users>, Path(id): Path<String>) -> StatusCode {
    users.delete(key(&id)).await.map_or_else(status, |_| StatusCode::NO_CONTENT)
}

fn key(id: &str) -> String {
    format!("user:{id}")
}

/// Logs the error, and tells the caller only whether the request is worth repeating.
fn status(error: Error) -> StatusCode {
    eprintln!("{error}");
    match error.kind() {
        _ if error.is_unknown() => StatusCode::GATEWAY_TIMEOUT,
        _ if error.is_retryable() => StatusCode::SERVICE_UNAVAILABLE,
        ErrorKind::InvalidInput => StatusCode::BAD_REQUEST,
        _ => StatusCode::INTERNAL_SERVER_ERROR,
    }
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let db = anser_client::connect().await?;
    let listener = tokio::net::TcpListener::bind("127.0.0.1:3000").await?;
    println!("listening on http://{}", listener.local_addr()?);
    Ok(axum::serve(listener, app(&db)).await?)
}
