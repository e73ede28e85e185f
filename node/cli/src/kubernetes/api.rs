//! A minimal client of the Kubernetes API, for a pod with a service account.
//!
//! Each request has its own connection and uses HTTP/1.0, so the response ends with the connection and is
//! never chunked. Deliberately absent: watches, retries and kubeconfig files.

use crate::parse;
use anyhow::{Context, Result, bail, ensure};
use rustls::pki_types::ServerName;
use rustls::{ClientConfig, RootCertStore};
use serde::de::DeserializeOwned;
use serde_json::Value;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

/// The time limit of a request, including the connection.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// The largest response. The list of a data centre with 1,000 pods takes about a fifth of it.
const RESPONSE_BYTES_MAX: usize = 64 << 20;

/// The argument that locates the pod's service account.
#[derive(Debug, clap::Args)]
pub(super) struct AccountArgs {
    /// Directory with the service account's token, ca.crt and namespace
    #[arg(long, value_name = "DIR", value_parser = parse::path())]
    #[arg(default_value = "/var/run/secrets/kubernetes.io/serviceaccount")]
    service_account: PathBuf,
}

/// The API server, and the pod's namespace.
pub(super) struct Api {
    host: String,
    port: u16,
    namespace: String,
    /// Read for every request, since the kubelet renews the token.
    token: PathBuf,
    tls: TlsConnector,
}

/// An HTTP response.
pub(super) struct Response {
    status: u16,
    body: Vec<u8>,
}

impl Api {
    /// Takes the server's address from the environment, and the rest from the service account's directory.
    pub fn in_cluster(args: &AccountArgs) -> Result<Api> {
        let account = &args.service_account;
        let variable = |name: &str| {
            std::env::var(name).with_context(|| format!("cannot read {name}; run this command in a pod"))
        };
        let host = variable("KUBERNETES_SERVICE_HOST")?;
        let port = variable("KUBERNETES_SERVICE_PORT")?.parse().context("invalid KUBERNETES_SERVICE_PORT")?;
        let mut roots = RootCertStore::empty();
        let ca = read(&account.join("ca.crt"))?;
        let cas = anser_quic::pem::certificates(ca.as_bytes());
        roots.add_parsable_certificates(cas.with_context(|| format!("ca.crt in {}", account.display()))?);
        ensure!(!roots.is_empty(), "ca.crt in {} contains no certificate", account.display());
        let config = ClientConfig::builder_with_provider(Arc::new(rustls::crypto::ring::default_provider()))
            .with_safe_default_protocol_versions()?
            .with_root_certificates(roots)
            .with_no_client_auth();
        let namespace = read(&account.join("namespace"))?;
        Ok(Api { host, port, namespace, token: account.join("token"), tls: Arc::new(config).into() })
    }

    /// The path of a StatefulSet.
    pub fn stateful_set(&self, name: &str) -> String {
        format!("/apis/apps/v1/namespaces/{}/statefulsets/{name}", self.namespace)
    }

    /// The path of the namespace's pods.
    pub fn pods(&self) -> String {
        format!("/api/v1/namespaces/{}/pods", self.namespace)
    }

    /// The path of a persistent volume claim.
    pub fn claim(&self, name: &str) -> String {
        format!("/api/v1/namespaces/{}/persistentvolumeclaims/{name}", self.namespace)
    }

    /// Reads an object or a list.
    pub async fn get<T: DeserializeOwned>(&self, path: &str) -> Result<T> {
        let body = self.request("GET", path, None).await?.success()?;
        serde_json::from_slice(&body).with_context(|| format!("unexpected response to GET {path}"))
    }

    /// Sends one request. The body of a `PATCH` is a JSON merge patch.
    pub async fn request(&self, method: &str, path: &str, body: Option<&Value>) -> Result<Response> {
        let body = body.map(Value::to_string).unwrap_or_default();
        let media_type = if method == "PATCH" { "application/merge-patch+json" } else { "application/json" };
        let request = format!(
            "{method} {path} HTTP/1.0\r\nHost: kubernetes.default.svc\r\nUser-Agent: anser\r\n\
             Authorization: Bearer {}\r\nAccept: application/json\r\nContent-Type: {media_type}\r\n\
             Content-Length: {}\r\n\r\n{body}",
            read(&self.token)?,
            body.len()
        );
        let response = tokio::time::timeout(REQUEST_TIMEOUT, self.exchange(&request)).await;
        let response = response.context("timed out").and_then(|bytes| Response::parse(bytes?));
        response.with_context(|| format!("no response from the API server at {}:{}", self.host, self.port))
    }

    async fn exchange(&self, request: &str) -> Result<Vec<u8>> {
        let stream = TcpStream::connect((self.host.as_str(), self.port)).await?;
        let mut stream = self.tls.connect(ServerName::try_from(self.host.clone())?, stream).await?;
        stream.write_all(request.as_bytes()).await?;
        stream.flush().await?;
        let mut response = Vec::new();
        stream.take(RESPONSE_BYTES_MAX as u64).read_to_end(&mut response).await?;
        ensure!(response.len() < RESPONSE_BYTES_MAX, "it exceeds {RESPONSE_BYTES_MAX} bytes");
        Ok(response)
    }
}

fn read(path: &Path) -> Result<String> {
    let text = std::fs::read_to_string(path).with_context(|| format!("cannot read {}", path.display()))?;
    Ok(text.trim().to_owned())
}

impl Response {
    fn parse(mut bytes: Vec<u8>) -> Result<Response> {
        const SEPARATOR: &[u8] = b"\r\n\r\n";
        let head_bytes = bytes.windows(SEPARATOR.len()).position(|window| window == SEPARATOR);
        let body = bytes.split_off(head_bytes.context("the header is incomplete")? + SEPARATOR.len());
        let head = String::from_utf8_lossy(&bytes);
        let status = head.strip_prefix("HTTP/").and_then(|rest| rest.split_whitespace().nth(1)?.parse().ok());
        Ok(Response { status: status.context("it is not HTTP")?, body })
    }

    pub fn is_not_found(&self) -> bool {
        self.status == 404
    }

    pub fn is_forbidden(&self) -> bool {
        self.status == 403
    }

    /// The body, or the server's reason for refusing the request.
    pub fn success(self) -> Result<Vec<u8>> {
        if (200..300).contains(&self.status) {
            return Ok(self.body);
        }
        let status: Value = serde_json::from_slice(&self.body).unwrap_or_default();
        let message = status.get("message").and_then(Value::as_str).unwrap_or("no reason was given");
        bail!("the API server answered {}: {message}", self.status)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn response_yields_its_body_or_the_reason_for_a_failure() {
        for (response, expected) in [
            ("HTTP/1.0 201 Created\r\nA: b\r\n\r\n{}\r\n\r\n", Ok("{}\r\n\r\n")),
            ("HTTP/1.0 429 Busy\r\n\r\n{\"message\":\"budget\"}", Err("the API server answered 429: budget")),
            ("HTTP/1.1 502 Bad\r\n\r\n<html>", Err("the API server answered 502: no reason was given")),
            ("HTTP/1.0 200 OK\r\nA: b", Err("the header is incomplete")),
            ("", Err("the header is incomplete")),
            ("SSH 200\r\n\r\n", Err("it is not HTTP")),
            ("HTTP/1.0 70000\r\n\r\n", Err("it is not HTTP")),
        ] {
            let result = Response::parse(response.into()).and_then(Response::success);
            let result = result.map_err(|error| error.to_string());
            assert_eq!(result, expected.map(Vec::from).map_err(String::from), "{response:?}");
        }
    }
}
