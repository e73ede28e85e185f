//! The gateways of a development cluster: their ports, and the advice that `dev` prints on them.

use super::layout::NodePlan;
use crate::output;
use anser_model::KeyspaceName;
use anser_node::config::{Conditional, GatewayConfig, NodeConfig};
use std::net::TcpListener;

/// The gateway settings of a node, with the environment's overrides. `None` if its gateway is off.
fn config_of(node: &NodePlan) -> Option<GatewayConfig> {
    let path = node.directory.join("node.toml");
    let environment = std::env::vars_os().filter(|(name, value)| node.inherits(name, value));
    NodeConfig::parse(&std::fs::read_to_string(&path).ok()?, &path, environment).ok()?.gateway
}

/// The gateway of a node that is about to start. It lacks its Redis address, with a warning, if that port
/// is taken.
pub(super) fn gateway_of(node: &NodePlan) -> Option<GatewayConfig> {
    let config = config_of(node)?;
    let Some(address) = config.redis_address else { return Some(config) };
    let Err(error) = TcpListener::bind(address) else { return Some(config) };
    output::note(&format!(
        "warning: node {} runs without its Redis gateway, since it cannot listen on TCP port {} ({error}); \
         choose other ports with --port",
        node.name,
        address.port()
    ));
    Some(GatewayConfig { redis_address: None, ..config })
}

/// The URL for Redis clients.
pub(super) fn url(config: &GatewayConfig) -> Option<String> {
    Some(format!("{}://{}", if config.tls.is_some() { "rediss" } else { "redis" }, config.redis_address?))
}

/// The URL of the HTTP API.
pub(super) fn api_url(config: &GatewayConfig) -> Option<String> {
    Some(format!("{}://{}/v1", if config.tls.is_some() { "https" } else { "http" }, config.api_address?))
}

/// Explains how to connect to a gateway. `create` is the command line up to the name of a new keyspace.
pub(super) fn advice(
    config: &GatewayConfig,
    create: &str,
    linearizable: Option<&KeyspaceName>,
) -> Option<String> {
    let address = config.redis_address?;
    let host = address.ip().to_string();
    let host = if host == "127.0.0.1" { String::new() } else { format!(" -h {host}") };
    let login = if config.requires_login() { "   # and the options for TLS or the password" } else { "" };
    let mut text = format!(
        "\nRedis clients connect to {}:\n  redis-cli{host} -p {}{login}\n",
        url(config)?,
        address.port()
    );
    if let Some(sentinel) = config.sentinel_address() {
        text +=
            &format!("Its Sentinel port is {}, for the master {}\n", sentinel.port(), config.sentinel.name);
    }
    if let Some(index) = linearizable.and_then(|name| name.as_str().strip_prefix("db")?.parse::<u32>().ok()) {
        return Some(
            text + &format!("For job queues, locks and transactions, use {}/{index}\n", url(config)?),
        );
    }
    match config.conditional {
        Conditional::BestEffort => text.push_str(
            "conditional commands (SET NX, LPOP, WATCH, scripts) are best_effort here: two clients can both win,\n\
             for example while a node fails or is overloaded. ",
        ),
        Conditional::Refuse => text.push_str("conditional commands (SET NX, LPOP, WATCH, scripts) are refused.\n"),
    }
    Some(
        text + &format!(
            "For locks and queues, run this before you SELECT 2:\n  {create} db2 --mode linearizable\n"
        ),
    )
}
