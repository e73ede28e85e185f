//! The options of all commands that talk to a cluster, and the connection that they open.

pub mod substitution;

use crate::failover::FailoverWarnings;
use crate::failure::Failure;
use crate::{damage, parse};
use anser_client::{Client, ClientBuilder, HostProfile, ProfileError, TIMEOUT_DEFAULT};
use anser_quic::RoutingOptions;
use futures_util::future::LocalBoxFuture;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

/// Options common to all client commands.
#[derive(Clone, Debug, clap::Args)]
pub struct ClientArgs {
    /// Print the result as JSON
    #[arg(long)]
    pub json: bool,
    /// Connection profile [default: $ANSER_PROFILE, ./anser-dev/client.toml,
    /// $XDG_CONFIG_HOME/anser/client.toml]
    #[arg(long, value_name = "FILE", value_parser = parse::path())]
    profile: Option<PathBuf>,
    #[arg(skip = TIMEOUT_DEFAULT)]
    timeout: Duration,
}

impl ClientArgs {
    /// These options for a command with `--timeout`, which also covers connecting.
    pub fn within(&self, timeout: Duration) -> ClientArgs {
        ClientArgs { timeout, ..self.clone() }
    }

    fn profile_path(&self) -> Result<PathBuf, ProfileError> {
        self.profile.clone().map_or_else(HostProfile::default_path, Ok)
    }

    /// Whether the user has chosen the profile, instead of leaving it to the default paths.
    fn is_profile_given(&self) -> bool {
        self.profile.is_some() || std::env::var_os("ANSER_PROFILE").is_some_and(|path| !path.is_empty())
    }

    /// Reads the profile that [`Self::connect`] uses.
    pub fn host_profile(&self) -> Result<HostProfile, Failure> {
        Ok(HostProfile::from_file(self.profile_path()?)?)
    }

    /// Connects to the profile's cluster. The caller must close the client.
    pub async fn connect(&self) -> Result<Client, Failure> {
        Ok(connect_to(self.host_profile()?, self.timeout).await?)
    }

    /// Connects, runs `action`, and closes the client whether or not it succeeded.
    pub async fn run<T>(
        &self,
        action: impl AsyncFnOnce(&Client) -> Result<T, Failure>,
    ) -> Result<T, Failure> {
        let client = self.connect().await?;
        let mut warnings = FailoverWarnings::of(&client);
        let result = match warnings.during(Box::pin(action(&client))).await {
            Err(failure) => Err(Box::pin(damage::add_advice(failure, &client)).await),
            done => done,
        };
        client.close().await;
        result
    }

    /// Reads the profile or, if that is a `client.toml` with an `operator.toml` next to it, the latter.
    pub fn operator_profile(&self) -> Result<HostProfile, Failure> {
        let path = self.profile_path()?;
        let operator = path.with_file_name("operator.toml");
        let has_both = path.ends_with("client.toml") && operator.exists();
        if !has_both {
            return Ok(HostProfile::from_file(path)?);
        }
        if self.is_profile_given() {
            substitution::record(&path, &operator);
        }
        Ok(HostProfile::from_file(operator)?)
    }

    /// Like [`Self::run`], with the [operator's profile](Self::operator_profile), which `action` also
    /// receives.
    pub async fn run_as_operator<T>(
        &self,
        action: impl AsyncFnOnce(&Client, &HostProfile) -> Result<T, Failure>,
    ) -> Result<T, Failure> {
        let profile = self.operator_profile()?;
        let client = connect_to(profile.clone(), self.timeout).await?;
        let result = FailoverWarnings::of(&client).during(Box::pin(action(&client, &profile))).await;
        client.close().await;
        result
    }
}

/// The addresses at which a command may dial members: the `advertised` ones or, with `discover = false`, the
/// profile's.
pub async fn diallable(profile: &HostProfile, advertised: Vec<SocketAddr>) -> Vec<SocketAddr> {
    if RoutingOptions::of(&profile.hosts).discover {
        return advertised;
    }
    let mut listed = Vec::new();
    for host in &profile.hosts {
        listed.extend(host.resolve(TIMEOUT_DEFAULT).await.unwrap_or_default());
    }
    listed
}

/// Boxed, so that this large future is not part of every command's future.
fn connect_to(
    profile: HostProfile,
    timeout: Duration,
) -> LocalBoxFuture<'static, anser_client::Result<Client>> {
    Box::pin(ClientBuilder::from(profile).timeout(timeout).connect())
}
