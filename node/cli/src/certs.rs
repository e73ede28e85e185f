//! `anser certs`: creates the cluster's certificate authority (CA), and issues and renews certificates.

mod authority;
mod cluster;
mod import;
mod leaf;
mod removed;
mod secrets;
mod serve;
mod token;
mod volumes;

use crate::files::write_pair;
use crate::{output, parse};
use anser_quic::{Kind, PemPair, create_ca};
use anyhow::{Context, Result};
use std::path::{Path, PathBuf};

/// Subcommands of `anser certs`.
#[derive(Debug, clap::Subcommand)]
pub enum CertsCommand {
    /// Create the cluster's CA: ca.pem to distribute, and ca.key to keep secret
    #[command(after_help = "\
Example:
  anser certs ca --cluster shop --dir ca

Keep ca/ca.key off the nodes: it can issue any certificate.")]
    Ca {
        /// Cluster name; included in every certificate, so that clusters cannot be confused
        #[arg(long)]
        cluster: String,
        /// Directory for ca.pem and ca.key
        #[arg(long, default_value = ".", value_parser = parse::path())]
        dir: PathBuf,
    },
    /// Issue a node certificate
    #[command(after_help = "Example:\n  anser certs node n1 --ca ca --dir n1 --host 10.0.0.1")]
    Node(leaf::NodeLeafArgs),
    /// Issue a client certificate, and write its profile
    #[command(
        after_help = "Example:\n  anser certs client web --ca ca --dir clients --address 10.0.0.1:7400"
    )]
    Client(leaf::UserLeafArgs),
    /// Issue an operator certificate, which may also initialize and change the cluster
    #[command(after_help = "Example:\n  anser certs operator alice --ca ca --dir clients")]
    Operator(leaf::UserLeafArgs),
    /// Renew a certificate, keeping its name, kind, key and hosts
    #[command(after_help = "\
Example:
  anser certs renew n1 --ca ca --dir n1

A node's identity is its key, so renewal preserves it. A running node loads the new certificate
within seconds. The file keeps its owner, group and mode.")]
    Renew(leaf::RenewalArgs),
    /// Create or renew the CA, certificates and profiles of a whole cluster
    Cluster(Box<cluster::ClusterArgs>),
    /// Run the issuer, which gives certificates to nodes with a join token, and renews them
    Serve(serve::ServeArgs),
    /// Create, list and revoke join tokens
    #[command(subcommand)]
    Token(token::TokenCommand),
    /// Turn the certificates of an external issuer into the Secrets of the Helm chart
    Import(Box<import::ImportArgs>),
}

pub async fn run(command: CertsCommand) -> Result<()> {
    match command {
        CertsCommand::Ca { cluster, dir } => {
            anser_model::ring::NodeName::new(cluster.clone()).context("invalid cluster name")?;
            std::fs::create_dir_all(&dir)?;
            let cert = dir.join("ca.pem");
            let key = dir.join("ca.key");
            write_pair(&create_ca(&cluster)?, &cert, &key)?;
            print_created(&cert, &key)
        }
        CertsCommand::Node(args) => args.run(),
        CertsCommand::Client(args) => args.run(Kind::Client),
        CertsCommand::Operator(args) => args.run(Kind::Operator),
        CertsCommand::Renew(args) => args.run(),
        CertsCommand::Cluster(args) => args.run().await,
        CertsCommand::Serve(args) => args.run().await,
        CertsCommand::Token(command) => command.run(),
        CertsCommand::Import(args) => args.run().await,
    }
}

/// Reads the CA's certificate and key.
fn read_ca(directory: &Path) -> Result<PemPair> {
    let certificate = read(&directory.join("ca.pem"), "ca")?;
    Ok(PemPair { certificate, key: read(&directory.join("ca.key"), "ca")? })
}

fn read(path: &Path, subcommand: &str) -> Result<String> {
    anser_quic::pem::read(path)
        .with_context(|| format!("cannot read {}; create it with `anser certs {subcommand}`", path.display()))
}

fn print_created(cert: &Path, key: &Path) -> Result<()> {
    Ok(output::line(&format!("created {} and {}", cert.display(), key.display()))?)
}
