//! Classifies environment variables as settings, likely typos of settings, or unrelated.
//!
//! Kubernetes and Docker set variables for every service. Those of a service named `anser` or `anser-node`
//! have the same prefix as settings.

use super::raw::SETTINGS;

const PREFIX: &str = "ANSER_";
/// Variables with the prefix that only clients read.
const CLIENT_VARIABLES: [&str; 1] = ["ANSER_PROFILE"];
/// The protocol names that appear in service variables.
const PROTOCOLS: [&str; 3] = ["tcp", "udp", "sctp"];

/// The meaning of an environment variable to a node.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Variable {
    /// Unrelated to the node.
    Foreign,
    /// A setting of a known section. The key is validated later.
    Setting { section: String, key: String },
    /// Has the prefix but no known section. Holds the warning to log.
    Unknown(String),
}

impl Variable {
    pub(super) fn of(name: &str, value: &str) -> Variable {
        let Some(rest) = name.strip_prefix(PREFIX) else { return Variable::Foreign };
        if CLIENT_VARIABLES.contains(&name) || is_service_variable(rest, value) {
            return Variable::Foreign;
        }
        let rest = rest.to_ascii_lowercase();
        match rest.split_once('_') {
            Some((section, key)) if SETTINGS.iter().any(|(known, _)| *known == section) => {
                Variable::Setting { section: section.to_owned(), key: key.to_owned() }
            }
            Some(_) | None => Variable::Unknown(warning(name, &rest)),
        }
    }
}

/// The warning for an unknown variable. It suggests a setting with the same key, if there is one.
fn warning(name: &str, rest: &str) -> String {
    let is_meant =
        |key: &&str| rest.strip_suffix(*key).is_some_and(|before| before.is_empty() || before.ends_with('_'));
    let meant =
        SETTINGS.iter().find_map(|(section, keys)| Some((section, keys.iter().find(|key| is_meant(key))?)));
    let meant = meant.map_or_else(String::new, |(section, key)| {
        format!("; did you mean {PREFIX}{}_{}?", section.to_ascii_uppercase(), key.to_ascii_uppercase())
    });
    format!("environment variable {name} is not a setting and is ignored{meant}")
}

/// Whether Kubernetes or Docker sets such a variable for a service or a linked container.
fn is_service_variable(name: &str, value: &str) -> bool {
    let name = format!("_{name}");
    let is_url = PROTOCOLS.iter().any(|protocol| value.starts_with(&format!("{protocol}://")));
    let is_port = |after: &str| {
        let mut parts = after.split('_');
        let number = parts.next().is_some_and(|port| port.parse::<u16>().is_ok());
        number
            && parts
                .next()
                .is_some_and(|protocol| PROTOCOLS.contains(&protocol.to_ascii_lowercase().as_str()))
    };
    name.ends_with("_SERVICE_HOST")
        || name.ends_with("_SERVICE_PORT")
        || name.contains("_SERVICE_PORT_")
        || name.ends_with("_PORT") && is_url
        || name.split("_PORT_").skip(1).any(is_port)
        || name.contains("_ENV_")
        || name.ends_with("_NAME") && value.starts_with('/')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn service_variables_are_not_settings() {
        for service in ["ANSER", "ANSER_NODE", "ANSER_LISTEN_QUIC", "ANSER_0"] {
            for (name, value) in [
                ("SERVICE_HOST", "10.0.0.1"),
                ("SERVICE_PORT", "7400"),
                ("SERVICE_PORT_QUIC", "7400"),
                ("PORT", "udp://10.0.0.1:7400"),
                ("PORT_7400_UDP", "udp://10.0.0.1:7400"),
                ("PORT_7400_UDP_ADDR", "10.0.0.1"),
                ("PORT_7400_TCP_PROTO", "tcp"),
                ("ENV_PATH", "/bin"),
                ("NAME", "/web/anser"),
            ] {
                assert_eq!(
                    Variable::of(&format!("{service}_{name}"), value),
                    Variable::Foreign,
                    "{service}_{name}"
                );
            }
        }
        for name in ["HOME", "ANSER", "ANSER_PROFILE", "MY_ANSER_NODE_NAME"] {
            assert_eq!(Variable::of(name, "x"), Variable::Foreign, "{name}");
        }
    }

    #[test]
    fn settings_and_typos_are_recognized() {
        let setting =
            |section: &str, key: &str| Variable::Setting { section: section.to_owned(), key: key.to_owned() };
        assert_eq!(Variable::of("ANSER_NODE_NAME", "n1"), setting("node", "name"));
        assert_eq!(
            Variable::of("ANSER_LISTEN_PORT", "7400"),
            setting("listen", "port"),
            "an unknown key is reported later"
        );
        for (name, meant) in [
            ("ANSER_LIMIT_MEMORY", "did you mean ANSER_LIMITS_MEMORY?"),
            ("ANSER_DATA_DIR", "did you mean ANSER_NODE_DATA_DIR?"),
            ("ANSER_MEMORY", "did you mean ANSER_LIMITS_MEMORY?"),
            ("ANSER_VERSION", "is ignored"),
        ] {
            let Variable::Unknown(text) = Variable::of(name, "1") else { panic!("{name}") };
            assert!(text.contains(name) && text.ends_with(meant), "{text}");
        }
    }
}
