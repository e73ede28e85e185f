//! `anser certs serve`: runs the issuer in the foreground. The server itself is the `anser-issuer` crate.

use super::read_ca;
use crate::interruption::Signals;
use crate::parse;
use anser_issuer::{Issuer, IssuerConfig, TokenStore};
use anser_node::config::LogFormat;
use anser_node::duration;
use anser_node::http::serve_issuer_metrics;
use anser_quic::{CertifiedHost, HostPort};
use anyhow::{Context, Result};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;
use tokio::net::TcpListener;

/// Arguments of `anser certs serve`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Run it on the machine that holds the CA's key, not on a node. It signs only the certificates of nodes
and their gateways, and chooses their names. While it is down, no machine can be added, and no
certificate is renewed.

Example:
  anser certs serve --ca certs --listen 10.0.0.10:7390 --seeds anser.internal:7400")]
pub struct ServeArgs {
    /// Directory that contains ca.pem, ca.key and the record of tokens
    #[arg(long, default_value = ".", value_parser = parse::path())]
    ca: PathBuf,
    /// TCP address for the nodes' requests
    #[arg(long, value_name = "IP:PORT")]
    listen: SocketAddr,
    /// QUIC addresses of nodes, through which the issuer finds the members; it then remembers those
    #[arg(long, value_name = "HOST:PORT,...", required = true, value_delimiter = ',')]
    seeds: Vec<HostPort>,
    /// Validity of the certificates; nodes renew them after half of it
    #[arg(long, value_name = "DURATION", default_value = "90d", value_parser = duration::parse)]
    valid_for: Duration,
    /// Further host name, *.DOMAIN or IP address in the certificate of every gateway; repeatable
    #[arg(long = "host", value_name = "HOST", value_delimiter = ',')]
    hosts: Vec<CertifiedHost>,
    /// Leave out of the certificates the IP address from which a request comes, such as that of a proxy
    #[arg(long)]
    no_address: bool,
    /// TCP address for Prometheus metrics at /metrics, without authentication [default: none]
    #[arg(long, value_name = "IP:PORT")]
    metrics: Option<SocketAddr>,
    /// Log one JSON object per line
    #[arg(long)]
    json: bool,
}

impl ServeArgs {
    pub(super) async fn run(self) -> Result<()> {
        let issuer = Issuer::new(IssuerConfig {
            ca: read_ca(&self.ca)?,
            tokens: TokenStore::of_ca(&self.ca),
            seeds: self.seeds,
            contacts_file: self.ca.join("members.json"),
            valid_for: self.valid_for,
            names_address: !self.no_address,
            hosts: self.hosts,
        })?;
        let mut signals = Signals::listen()?;
        let listener = listen(self.listen).await?;
        if let Some(address) = self.metrics {
            tokio::spawn(serve_issuer_metrics(listen(address).await?, issuer.statistics()));
        }
        anser_node::runtime::start_log("info", if self.json { LogFormat::Json } else { LogFormat::Text })?;
        tokio::select! {
            () = issuer.serve(listener) => {}
            _ = signals.next() => {}
        }
        Ok(())
    }
}

async fn listen(address: SocketAddr) -> Result<TcpListener> {
    TcpListener::bind(address).await.with_context(|| format!("cannot listen on {address}"))
}
