//! A minimal HTTP client for querying the endpoints of a local node.

use std::io::{Error, ErrorKind, Result};
use std::net::SocketAddr;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

/// The default timeout for a whole request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
/// Longer responses are truncated.
const RESPONSE_BYTES_MAX: u64 = 16 << 20;

/// Requests `path` and returns the status code.
pub async fn status_of(address: SocketAddr, path: &str) -> Result<u16> {
    get(address, path).await.map(|(status, _)| status)
}

/// Requests `path` and returns the status code and body.
pub async fn get(address: SocketAddr, path: &str) -> Result<(u16, String)> {
    get_within(address, path, REQUEST_TIMEOUT).await
}

/// Like [`get`], with another timeout.
pub async fn get_within(address: SocketAddr, path: &str, timeout: Duration) -> Result<(u16, String)> {
    tokio::time::timeout(timeout, request(address, path))
        .await
        .map_err(|_| Error::from(ErrorKind::TimedOut))?
}

async fn request(address: SocketAddr, path: &str) -> Result<(u16, String)> {
    let mut stream = TcpStream::connect(address).await?;
    stream.write_all(format!("GET {path} HTTP/1.0\r\nHost: {address}\r\n\r\n").as_bytes()).await?;
    let mut response = Vec::new();
    stream.take(RESPONSE_BYTES_MAX).read_to_end(&mut response).await?;
    let response = String::from_utf8_lossy(&response);
    let status = response.split(' ').nth(1).and_then(|status| status.parse().ok());
    let body = response.split_once("\r\n\r\n").map(|(_, body)| body.to_owned());
    status.zip(body).ok_or_else(|| Error::from(ErrorKind::InvalidData))
}
