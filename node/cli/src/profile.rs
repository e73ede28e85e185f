//! Finding and reading the client's profile.

use crate::failure::Failure;
use anser_client::{HostPort, HostProfile};
use anser_node::config::{locate, locate_typed};
use serde::Deserialize;
use std::path::{Path, PathBuf};

/// Where `anser dev` leaves a profile.
const DEV_PROFILE: &str = "anser-dev/client.toml";
/// An operator's profile beside a client's: commands that change the cluster use it without being told.
const CLIENTS: &str = "client.toml";
const OPERATORS: &str = "operator.toml";

/// A profile file.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct ProfileFile {
    cluster: ClusterSection,
    tls: TlsSection,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct ClusterSection {
    addresses: Vec<HostPort>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct TlsSection {
    ca: PathBuf,
    cert: PathBuf,
    key: PathBuf,
}

/// The profile that a command uses: of `named` (from `--profile`), `ANSER_PROFILE`, `./anser-dev/client.toml` and
/// `anser/client.toml` in the user's configuration folder, the first that there is. One that is named must be there.
pub fn load(named: Option<&Path>) -> Result<HostProfile, Failure> {
    read(&find(named)?)
}

/// The same for a command that changes the cluster: where that is a `client.toml`, and an `operator.toml` lies beside it, the latter.
pub fn load_operators(named: Option<&Path>) -> Result<HostProfile, Failure> {
    let found = find(named)?;
    let operators = found.with_file_name(OPERATORS);
    let has_both = found.file_name().is_some_and(|name| name == CLIENTS) && operators.exists();
    read(if has_both { &operators } else { &found })
}

fn find(named: Option<&Path>) -> Result<PathBuf, Failure> {
    let set = |name: &str| std::env::var_os(name).filter(|value| !value.is_empty()).map(PathBuf::from);
    let home = set("HOME").map(|home| home.join(".config"));
    let config = set("XDG_CONFIG_HOME").or(home).map(|config| config.join("anser/client.toml"));
    let there = |path: PathBuf| Some(path).filter(|path| path.exists());
    let path = match set("ANSER_PROFILE").filter(|_| named.is_none()) {
        Some(path) => Some(locate_typed(path).map_err(|error| Failure::usage(error).at("ANSER_PROFILE"))?),
        None => named.map(Path::to_owned),
    };
    let path = path.or_else(|| there(PathBuf::from(DEV_PROFILE))).or_else(|| config.and_then(there));
    path.ok_or_else(|| {
        Failure::usage(
            "no cluster's profile was found; start a cluster here by `anser dev`, or name a profile by --profile",
        )
    })
}

/// Reads a profile file. Paths in it are relative to its folder.
pub fn read(path: &Path) -> Result<HostProfile, Failure> {
    let at = format!("profile {}", path.display());
    let text = std::fs::read_to_string(path)
        .map_err(|error| Failure::usage(format!("{error}; name another by --profile")).at(&at))?;
    let directory = path.parent().unwrap_or_else(|| Path::new("."));
    parse(&text, directory).map_err(|failure| failure.at(&at))
}

fn parse(text: &str, directory: &Path) -> Result<HostProfile, Failure> {
    let file: ProfileFile = toml::from_str(text).map_err(|error| {
        let before = error.span().and_then(|span| text.get(..span.start));
        let line = before.map_or(0, |before| before.matches('\n').count()) + 1;
        Failure::usage(format!("line {line}: {}", error.message()))
    })?;
    let located = |key: &str, path: PathBuf| {
        locate(directory, &path).map_err(|error| Failure::usage(format!("[tls] {key}: {error}")))
    };
    Ok(HostProfile {
        hosts: file.cluster.addresses,
        ca: located("ca", file.tls.ca)?,
        cert: located("cert", file.tls.cert)?,
        key: located("key", file.tls.key)?,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const GOOD: &str = "[cluster]\naddresses = [\"127.0.0.1:7400\", \"127.0.0.1:7402\"]\n\n[tls]\nca = \"ca.pem\"\ncert = \"client.pem\"\nkey = \"/secret/client.key\"\n";

    #[test]
    fn paths_are_relative_to_the_profile() {
        let profile = parse(GOOD, Path::new("/dev/cluster")).unwrap();
        assert_eq!(profile.hosts.len(), 2);
        assert_eq!(profile.ca, Path::new("/dev/cluster/ca.pem"));
        assert_eq!(profile.key, Path::new("/secret/client.key"));
    }

    #[test]
    fn a_typo_is_named_with_its_line() {
        let failure = parse(&GOOD.replace("cert =", "crt ="), Path::new("/")).unwrap_err();
        assert!(failure.line.contains("line 6"), "{failure}");
        assert!(failure.line.contains("crt"), "{failure}");
        let failure = parse(&GOOD.replace("7402", "x"), Path::new("/")).unwrap_err();
        assert!(failure.line.contains("line 2") && failure.line.contains("port"), "{failure}");
    }

    #[test]
    fn nodes_may_be_given_by_name() {
        let profile = parse(&GOOD.replace("127.0.0.1:7402", "n2.shop.test:7402"), Path::new("/")).unwrap();
        assert_eq!(profile.hosts[1].to_string(), "n2.shop.test:7402");
    }

    #[test]
    fn a_profile_that_is_not_there_is_wrong_usage() {
        let failure = read(Path::new("/nowhere/client.toml")).unwrap_err();
        assert!(failure.line.starts_with("profile /nowhere/client.toml: "), "{failure}");
        assert_eq!(crate::failure::exit_code(&failure), 2);
    }
}
