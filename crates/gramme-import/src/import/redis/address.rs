//! Parses a Redis URL, in the form that `redis-cli -u` accepts.

use gramme_cli::failure::Failure;
use percent_encoding::percent_decode_str;
use std::fmt;

/// An address such as `redis://user:password@host:6379/0`.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Address {
    pub(super) is_tls: bool,
    pub(super) host: String,
    pub(super) port: u16,
    /// The argument lists to try with AUTH, in order.
    pub(super) logins: Vec<Vec<String>>,
    /// The only database to copy, if the address names one.
    pub(crate) database: Option<usize>,
}

/// Omits the credentials.
impl fmt::Debug for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Address")
            .field("is_tls", &self.is_tls)
            .field("host", &self.host)
            .field("port", &self.port)
            .field("database", &self.database)
            .finish_non_exhaustive()
    }
}

impl Address {
    /// Returns whether this is a Redis URL rather than a file name.
    pub(crate) fn is_redis_url(text: &str) -> bool {
        text.split_once("://").is_some_and(|(scheme, _)| uses_tls(scheme).is_some())
    }

    /// Returns whether this looks like HOST:PORT without a scheme.
    pub(crate) fn lacks_scheme(text: &str) -> bool {
        text.rsplit_once(':').is_some_and(|(host, port)| !host.contains('/') && port.parse::<u16>().is_ok())
    }

    pub(crate) fn parse(text: &str) -> Result<Address, Failure> {
        let invalid = |problem: &str| {
            // The address may contain a password, so the message does not repeat it.
            Failure::usage(format!(
                "the address of the server has {problem}: write redis://HOST:PORT, or redis://USER:PASSWORD@HOST:PORT/DATABASE"
            ))
        };
        let (scheme, rest) = text.split_once("://").ok_or_else(|| invalid("no scheme"))?;
        let is_tls = uses_tls(scheme).ok_or_else(|| invalid("an unknown scheme"))?;
        // Split off the login first, since a password may contain any character.
        let (logins, rest) =
            rest.rsplit_once('@').map_or((Vec::new(), rest), |(login, rest)| (logins(login), rest));
        let (authority, database) = match rest.split_once('/').unwrap_or((rest, "")) {
            (authority, "") => (authority, None),
            (authority, number) => {
                (authority, Some(number.parse().map_err(|_| invalid("a database that is not a number"))?))
            }
        };
        let (host, port) = match authority.rsplit_once(':') {
            Some((host, port)) if !port.ends_with(']') => {
                (host, port.parse().map_err(|_| invalid("a port that is not a number"))?)
            }
            _ => (authority, PORT),
        };
        let host = normalize_host(host);
        if host.is_empty() {
            return Err(invalid("no host"));
        }
        Ok(Address { is_tls, host, port, logins, database })
    }

    /// Returns the address of another node of the same Redis Cluster. An empty host means the same machine.
    pub(super) fn with_node(&self, host: &str, port: u16) -> Address {
        let host = if host.is_empty() { self.host.clone() } else { normalize_host(host) };
        Address { host, port, ..self.clone() }
    }

    /// Returns HOST:PORT without the login, for messages and to identify the server.
    pub(super) fn host_port(&self) -> String {
        let host = if self.host.contains(':') { format!("[{}]", self.host) } else { self.host.clone() };
        format!("{host}:{}", self.port)
    }
}

fn uses_tls(scheme: &str) -> Option<bool> {
    match &*scheme.to_ascii_lowercase() {
        "redis" | "valkey" => Some(false),
        "rediss" | "valkeys" => Some(true),
        _ => None,
    }
}

fn normalize_host(host: &str) -> String {
    host.trim_matches(['[', ']']).to_ascii_lowercase()
}

fn logins(login: &str) -> Vec<Vec<String>> {
    let decoded = |part: &str| percent_decode_str(part).decode_utf8_lossy().into_owned();
    match login.split_once(':') {
        Some(("", password)) => vec![vec![decoded(password)]],
        Some((user, password)) => vec![vec![decoded(user), decoded(password)]],
        // `redis-cli` treats a single word as a password, but most libraries treat it as a user without a password. So try both.
        None => vec![vec![decoded(login)], vec![decoded(login), String::new()]],
    }
}

const PORT: u16 = 6379;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_taken_as_people_write_them() {
        let read = |text: &str| Address::parse(text).unwrap();
        assert_eq!(read("redis://Cache.local").host_port(), "cache.local:6379");
        assert_eq!(read("valkey://[::1]:7000/").host_port(), "[::1]:7000");
        assert_eq!(read("redis://[::1]").host_port(), "[::1]:6379");
        let all = read("rediss://ann:p%40ss:w/rd@h:1/3");
        assert_eq!((all.is_tls, all.database), (true, Some(3)));
        assert_eq!(all.logins, [["ann", "p@ss:w/rd"]]);
        assert_eq!(read("redis://:secret@h").logins, [["secret"]]);
        assert_eq!(read("redis://secret@h").logins, [&["secret"][..], &["secret", ""]]);
        for bad in ["redis://", "redis://h:x", "redis://h/x", "redis://secret@", "http://secret@h"] {
            let error = Address::parse(bad).unwrap_err();
            assert!(!error.message().contains("secret"), "{}", error.message());
        }
    }
}
