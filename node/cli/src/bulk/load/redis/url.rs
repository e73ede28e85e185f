//! Parses `redis://USER:PASSWORD@HOST:PORT/DATABASE`.
//!
//! Invariant: no error quotes the URL, since a mistyped one can have its password in any place. Not the `url`
//! crate, which takes the start of a password with an unescaped `/` or `#` for the host.

use anser_quic::HostPort;
use percent_encoding::percent_decode_str;
use std::fmt;
use std::str::FromStr;

const PORT_DEFAULT: u16 = 6379;
/// Some client libraries take the password in this form.
const PASSWORD_PARAMETER: &str = "password=";
const FORM: &str = "expected redis://[[USER]:PASSWORD@]HOST[:PORT][/DATABASE], or rediss:// for TLS";

/// The address and the login of a database. It is displayed without the login.
#[derive(Clone)]
pub(super) struct RedisUrl {
    pub uses_tls: bool,
    pub user: Vec<u8>,
    pub password: Vec<u8>,
    /// A name or an address; an IPv6 address is in brackets.
    pub host: String,
    pub port: u16,
    pub database: u32,
}

/// Whether an argument was meant as a URL, even a mistyped one, and so may hold a password.
pub fn is_url_like(text: &str) -> bool {
    let has_scheme = text.split_once(':').is_some_and(|(scheme, _)| uses_tls(scheme).is_some());
    let has_login = text.contains(':') && (text.contains('@') || text.contains(PASSWORD_PARAMETER));
    has_scheme || has_login || text.contains("://")
}

/// The part of an argument that holds the login of a URL, with its delimiter.
pub fn login_of(text: &str) -> Option<&str> {
    let (_, rest) = text.split_once("://")?;
    match rest.find(PASSWORD_PARAMETER) {
        Some(_) => Some(rest),
        None => rest.get(..=rest.rfind('@')?),
    }
}

fn uses_tls(scheme: &str) -> Option<bool> {
    match scheme.to_ascii_lowercase().as_str() {
        "redis" | "valkey" => Some(false),
        "rediss" | "valkeys" => Some(true),
        _ => None,
    }
}

impl FromStr for RedisUrl {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<RedisUrl, &'static str> {
        let (scheme, rest) = text.trim().split_once("://").ok_or(FORM)?;
        let uses_tls = uses_tls(scheme).ok_or(FORM)?;
        let (login, location) = rest.rsplit_once('@').unwrap_or(("", rest));
        // As in redis-cli, a login without a colon is a password.
        let (user, password) = login.split_once(':').unwrap_or(("", login));
        if location.contains('?') || login.contains(PASSWORD_PARAMETER) {
            return Err(
                "parameters after ? are not supported; see `anser load --help` for passwords and TLS",
            );
        }
        let (server, database) = location.split_once('/').unwrap_or((location, ""));
        let database = match database {
            "" => 0,
            number => number.parse().map_err(|_| "the database must be a number, as in redis://HOST/0")?,
        };
        let (host, port) = match server.rsplit_once(':') {
            Some((host, port)) if !server.ends_with(']') => (host, port.parse().map_err(|_| FORM)?),
            _ => (server, PORT_DEFAULT),
        };
        format!("{host}:{port}").parse::<HostPort>().map_err(|_| FORM)?;
        Ok(RedisUrl {
            uses_tls,
            user: percent_decode_str(user).collect(),
            password: percent_decode_str(password).collect(),
            host: host.to_owned(),
            port,
            database,
        })
    }
}

impl fmt::Display for RedisUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let scheme = if self.uses_tls { "rediss" } else { "redis" };
        write!(f, "{scheme}://{}:{}/{}", self.host, self.port, self.database)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn login_is_decoded_and_never_displayed() {
        for (text, shown, user, password) in [
            ("redis://cache", "redis://cache:6379/0", "", ""),
            ("REDISS://app:p%40ss@[::1]/3\r\n", "rediss://[::1]:6379/3", "app", "p@ss"),
            ("valkey://:1/#?@:@127.0.0.1:7000/", "redis://127.0.0.1:7000/0", "", "1/#?@:"),
            ("redis://secret@[::1]:7000", "redis://[::1]:7000/0", "", "secret"),
            ("redis://app:@cache", "redis://cache:6379/0", "app", ""),
        ] {
            let url: RedisUrl = text.parse().unwrap();
            assert_eq!(
                (url.to_string(), url.user, url.password),
                (shown.into(), user.into(), password.into())
            );
        }
    }

    #[test]
    fn mistyped_urls_are_recognized_and_refused() {
        for text in [
            "redis://",
            "secret@cache:6379",
            "cache:6379,password=secret",
            "redis:/:secret@cache",
            "redis//:secret@cache",
            "http://cache",
            "redis://app:secret",
            "redis://cache/zero",
            "redis://cache:70000",
            "redis://cache?password=se@cret",
        ] {
            assert!(is_url_like(text) && text.parse::<RedisUrl>().is_err(), "{text}");
        }
        assert!(!is_url_like("redis.jsonl") && !is_url_like("users-10:30.csv"));
    }
}
