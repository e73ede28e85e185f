//! Connecting: by the default profile, or with settings from the program.

use crate::client::Client;
use crate::error::{Error, ErrorKind, Result};
use crate::profile::{self, HostProfile, Profile, parse_local_dc};
use crate::transport::settings::{ClientSettings, Tls};
use anser_quic::{HostPort, RoutingOptions};
use std::fmt;
use std::path::PathBuf;
use std::time::Duration;

/// Connects to the cluster that the `anser` command would use. Its [profile](HostProfile) is the first of
/// `$ANSER_PROFILE`, `./anser-dev/client.toml` and `$XDG_CONFIG_HOME/anser/client.toml`.
///
/// ```no_run
/// # async fn example() -> anser_client::Result<()> {
/// let db = anser_client::connect().await?;
/// # Ok(()) }
/// ```
///
/// # Errors
/// The same as for [`ClientBuilder::connect`].
pub async fn connect() -> Result<Client> {
    Client::builder().connect().await
}

/// The settings of a [`Client`]. Created by [`Client::builder`].
///
/// Set hosts and credentials, or a [`profile`](Self::profile) that supplies the ones that you leave out. With
/// none of them, the builder uses the default profile, like [`connect`].
///
/// ```no_run
/// # async fn example() -> Result<(), Box<dyn std::error::Error>> {
/// use anser_client::Client;
/// use std::{env, time::Duration};
///
/// let db = Client::builder()
///     .hosts(["db1.example.net:7400", "db2.example.net:7400"])
///     .tls_pem(env::var("DB_CA")?, env::var("DB_CERT")?, env::var("DB_KEY")?)
///     .timeout(Duration::from_millis(500))
///     .connect()
///     .await?;
/// # Ok(()) }
/// ```
#[derive(Clone, Debug, Default)]
#[must_use = "a builder does nothing until it connects"]
pub struct ClientBuilder {
    profile: Option<PathBuf>,
    hosts: Option<Vec<String>>,
    tls: Option<Tls>,
    timeout: Option<Duration>,
    local_dc: Option<String>,
    site_failover: Option<bool>,
    discover: Option<bool>,
}

impl Client {
    /// Returns a builder, to connect with other settings than those of [`connect`].
    pub fn builder() -> ClientBuilder {
        ClientBuilder::default()
    }
}

impl ClientBuilder {
    /// Takes the settings from a [profile](HostProfile) file, unless they are set here.
    pub fn profile(mut self, path: impl Into<PathBuf>) -> Self {
        self.profile = Some(path.into());
        self
    }

    /// Adds a node, as `HOST:PORT` with a DNS name or an IP address. The client discovers the other nodes.
    /// The first node's data centre counts as local, unless [`local_dc`](Self::local_dc) is set.
    pub fn host(self, host: impl fmt::Display) -> Self {
        self.hosts([host])
    }

    /// Adds several nodes, like [`host`](Self::host).
    pub fn hosts(mut self, hosts: impl IntoIterator<Item = impl fmt::Display>) -> Self {
        self.hosts.get_or_insert_default().extend(hosts.into_iter().map(|host| host.to_string()));
        self
    }

    /// Sets the client's data centre, to which the `local_*` consistency levels refer. By default the first
    /// host decides, and among the addresses of one name the nearest.
    ///
    /// Connecting fails if it has no member, unless it may have been removed and the client may fail over.
    pub fn local_dc(mut self, name: impl fmt::Display) -> Self {
        self.local_dc = Some(name.to_string());
        self
    }

    /// With `false`, requests at local levels fail instead of going to another data centre.
    pub fn site_failover(mut self, is_allowed: bool) -> Self {
        self.site_failover = Some(is_allowed);
        self
    }

    /// With `false`, the client dials only its hosts, and not the addresses that the members advertise. Use
    /// that behind a port mapping.
    pub fn discover(mut self, is_enabled: bool) -> Self {
        self.discover = Some(is_enabled);
        self
    }

    /// Reads the CA certificate, the client's certificate and its private key from PEM files. The client
    /// reloads them when they change.
    pub fn tls_files(
        mut self,
        ca: impl Into<PathBuf>,
        cert: impl Into<PathBuf>,
        key: impl Into<PathBuf>,
    ) -> Self {
        self.tls = Some(Tls::Files { ca: ca.into(), cert: cert.into(), key: key.into() });
        self
    }

    /// Takes the CA certificate, the client's certificate and its private key as PEM text. To renew them,
    /// connect a new client.
    pub fn tls_pem(mut self, ca: impl AsRef<[u8]>, cert: impl AsRef<[u8]>, key: impl AsRef<[u8]>) -> Self {
        let text = |pem: &[u8]| String::from_utf8_lossy(pem).into_owned();
        self.tls =
            Some(Tls::Pem { ca: text(ca.as_ref()), cert: text(cert.as_ref()), key: text(key.as_ref()) });
        self
    }

    /// Sets the default timeout of calls through a [`KeyspaceHandle`](crate::KeyspaceHandle), in place of
    /// [`TIMEOUT_DEFAULT`](crate::TIMEOUT_DEFAULT). Connecting may take this time or two seconds, whichever
    /// is longer. A slow path can extend a shorter time to six seconds.
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout = Some(timeout);
        self
    }

    /// Connects to the first host that replies, and discovers the other nodes. Hosts are dialled
    /// concurrently, so dead ones cause no wait for a timeout.
    ///
    /// Must be called in a Tokio runtime, which runs the client's background tasks.
    ///
    /// # Errors
    /// - [`ErrorKind::Config`] if the profile, a host or the credentials are missing or invalid, or the
    ///   cluster lacks the [`local_dc`](Self::local_dc).
    /// - [`ErrorKind::NotAllowed`] if no host worked and a certificate was rejected.
    /// - [`ErrorKind::Unreachable`] if no host worked for other reasons.
    pub async fn connect(self) -> Result<Client> {
        Ok(Client::start(self.settings()?).await?)
    }

    fn settings(self) -> Result<ClientSettings> {
        let config = |message: &dyn fmt::Display| Error::new(ErrorKind::Config, message);
        // The default profile never completes partial settings: it may belong to another cluster.
        let file = match (&self.profile, &self.hosts, &self.tls) {
            (Some(path), _, _) => Some(profile::read(path)?),
            (None, None, None) => Some(profile::read(&HostProfile::default_path()?)?),
            (None, _, _) => None,
        };
        let (profile, routing) = file.unzip();
        let (hosts, tls) =
            profile.map(ClientSettings::from).map(|profile| (profile.hosts, profile.tls)).unzip();
        let mut routing = routing.unwrap_or_default();
        if let Some(name) = self.local_dc {
            routing.local_dc = Some(parse_local_dc(name).map_err(|error| config(&error))?);
        }
        routing.site_failover = self.site_failover.unwrap_or(routing.site_failover);
        routing.discover = self.discover.unwrap_or(routing.discover);
        let hosts = match self.hosts {
            Some(hosts) => {
                let parse = |host: &String| host.parse::<HostPort>().map_err(|error| config(&error));
                hosts.iter().map(parse).collect::<Result<_>>()?
            }
            None => hosts.ok_or_else(|| config(&"no host is set; call `host` or `profile`"))?,
        };
        let no_tls = || config(&"no credentials are set; call `tls_files`, `tls_pem` or `profile`");
        let tls = self.tls.or(tls).ok_or_else(no_tls)?;
        Ok(ClientSettings { hosts, tls, routing, timeout: self.timeout })
    }
}

impl From<HostProfile> for ClientBuilder {
    fn from(HostProfile { hosts, ca, cert, key }: HostProfile) -> ClientBuilder {
        let routing = RoutingOptions::of(&hosts);
        let mut builder = Client::builder().hosts(hosts).tls_files(ca, cert, key);
        builder.local_dc = routing.local_dc.map(|name| name.to_string());
        builder.site_failover(routing.site_failover).discover(routing.discover)
    }
}

impl From<Profile> for ClientBuilder {
    fn from(profile: Profile) -> ClientBuilder {
        HostProfile::from(profile).into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn incomplete_settings_name_the_missing_call() {
        let with_tls = || Client::builder().tls_pem("ca", "cert", "key");
        for (builder, advice) in [
            (Client::builder().host("127.0.0.1:7400"), "call `tls_files`"),
            (with_tls().host("localhost:1").local_dc(""), "local_dc"),
            (with_tls(), "call `host`"),
            (with_tls().host("localhost"), "the port is missing"),
            (Client::builder().profile("/nowhere/client.toml"), "/nowhere/client.toml"),
        ] {
            let error = builder.settings().err().unwrap();
            assert!(error.kind() == ErrorKind::Config && error.to_string().contains(advice), "{error}");
        }
    }

    #[test]
    fn explicit_settings_override_the_profile() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("client.toml");
        let text = "cluster.addresses = ['127.0.0.1:1']\ntls = { ca = 'a', cert = 'b', key = 'c' }";
        std::fs::write(&path, text).unwrap();
        let settings = Client::builder().host("localhost:2").profile(&path).settings().unwrap();
        assert_eq!(settings.hosts, ["localhost:2".parse().unwrap()]);
        assert!(matches!(settings.tls, Tls::Files { .. }));
        let settings = Client::builder().profile(&path).tls_pem("a", "b", "c").settings().unwrap();
        assert_eq!(settings.hosts, ["127.0.0.1:1".parse().unwrap()]);
        assert!(matches!(settings.tls, Tls::Pem { .. }));
    }

    #[test]
    fn routing_options_reach_every_way_of_connecting() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("client.toml");
        let text = "tls = { ca = 'a', cert = 'b', key = 'c' }\n[cluster]\naddresses = ['127.0.0.1:1']\n\
                    local_dc = 'dc2'\nsite_failover = false\ndiscover = false";
        std::fs::write(&path, text).unwrap();
        let profile = HostProfile::from_file(&path).unwrap();
        for ClientSettings { routing, .. } in [
            ClientSettings::from(profile.clone()),
            ClientBuilder::from(profile).settings().unwrap(),
            Client::builder().profile(&path).host("localhost:2").settings().unwrap(),
        ] {
            assert_eq!(routing.local_dc.unwrap().as_str(), "dc2");
            assert!(!routing.site_failover && !routing.discover);
        }
        let builder = Client::builder().local_dc("dc1").site_failover(true).discover(true).profile(&path);
        let routing = builder.settings().unwrap().routing;
        assert_eq!(routing.local_dc.unwrap().as_str(), "dc1");
        assert!(routing.site_failover && routing.discover);
    }

    #[test]
    fn debug_output_omits_the_private_key() {
        assert!(!format!("{:?}", Client::builder().tls_pem("ca", "cert", "secret")).contains("secret"));
    }
}
