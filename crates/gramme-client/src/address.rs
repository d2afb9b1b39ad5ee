//! Parses node addresses, both those that users write and those that nodes advertise.

use crate::error::Error;
use hyper::Uri;
use std::net::IpAddr;

/// The URL schemes that nodes support.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Scheme {
    Http,
    Https,
    /// `http` on this machine and `https` elsewhere, for a client that has a token and was given only local nodes.
    ByHost,
}

impl Scheme {
    /// Returns the scheme for addresses that have none. It is `https` if any given node uses it, or if the caller gave a CA and no node
    /// uses `http`. So a client that starts with TLS never downgrades. A token leaves this machine in plaintext only if the caller wrote
    /// `http://` and named a node elsewhere.
    pub(crate) fn infer<S: AsRef<str>>(nodes: &[S], has_authority: bool, has_token: bool) -> Scheme {
        let any = |scheme| nodes.iter().any(|node: &S| node.as_ref().trim_start().starts_with(scheme));
        let is_local = nodes
            .iter()
            .all(|node| base_url(node.as_ref(), Scheme::Http).is_ok_and(|base| is_loopback(&base)));
        if any("https://") || (has_authority || has_token && !is_local) && !any("http://") {
            Scheme::Https
        } else if has_token && is_local {
            Scheme::ByHost
        } else {
            Scheme::Http
        }
    }

    /// Whether the node at `host:port` is reached over TLS.
    pub(crate) fn uses_tls(self, authority: &str) -> bool {
        self == Scheme::Https || self == Scheme::ByHost && !is_loopback(&format!("http://{authority}"))
    }
}

/// Returns `http://host:port` or `https://host:port`. An address without a scheme gets `scheme`.
pub(crate) fn base_url(node: &str, scheme: Scheme) -> Result<String, Error> {
    let trimmed = node.trim().trim_end_matches('/');
    let bad = |reason: &str| {
        Error::argument(format!(
            "{node:?} is no node address ({reason}): write http://host:port or https://host:port"
        ))
    };
    let (scheme, authority) = match trimmed.split_once("://") {
        None => (if scheme.uses_tls(trimmed) { "https" } else { "http" }, trimmed),
        Some((scheme @ ("http" | "https"), rest)) => (scheme, rest),
        Some((scheme, _)) => return Err(bad(&format!("{scheme} is not spoken here"))),
    };
    let base = format!("{scheme}://{authority}");
    match base.parse::<Uri>() {
        Ok(uri) if uri.path() == "/" && uri.query().is_none() && uri.port_u16().is_some() => Ok(base),
        Ok(uri) if uri.port_u16().is_none() => Err(bad("the port is missing")),
        Ok(_) => Err(bad("only host and port belong there")),
        Err(e) => Err(bad(&e.to_string())),
    }
}

/// Like [`base_url`], for an address that a node may have advertised. A client that uses TLS sends plaintext only to the `named` nodes,
/// which its caller gave.
pub(crate) fn advertised_url(node: &str, scheme: Scheme, named: &[String]) -> Result<String, Error> {
    let base = base_url(node, scheme)?;
    if base.strip_prefix("http://").is_some_and(|authority| scheme.uses_tls(authority))
        && !named.contains(&base)
    {
        return Err(Error::argument(format!("{node:?} has no TLS, which this client uses: write https://")));
    }
    Ok(base)
}

/// Returns whether an address reported by the node at `reporter` is usable from here. Nodes that share a machine may advertise addresses
/// such as `127.0.0.1`, which would lead a remote client to itself.
pub(crate) fn is_usable(base: &str, reporter: &str) -> bool {
    !is_loopback(base) || is_loopback(reporter)
}

fn is_loopback(base: &str) -> bool {
    let Ok(uri) = base.parse::<Uri>() else { return false };
    let host = uri.host().unwrap_or_default().trim_matches(['[', ']']);
    let is_local = |ip: IpAddr| ip.is_loopback() || ip.is_unspecified();
    host.eq_ignore_ascii_case("localhost") || host.parse().is_ok_and(is_local)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn node_addresses_are_taken_as_people_write_them() {
        for good in ["http://127.0.0.1:7400", "127.0.0.1:7400", " http://127.0.0.1:7400/ "] {
            assert_eq!(base_url(good, Scheme::Http).unwrap(), "http://127.0.0.1:7400");
        }
        for (bad, expected) in [
            ("redis://a:1", "redis is not spoken here"),
            ("http://a", "the port is missing"),
            ("http://a:1/v1", "only host and port"),
            ("", "no node address"),
        ] {
            let error = base_url(bad, Scheme::Http).unwrap_err().to_string();
            assert!(error.contains(expected), "{bad}: {error}");
        }
    }

    #[test]
    fn a_loopback_address_is_of_use_only_on_the_machine_that_tells_it() {
        for here in ["http://127.0.0.1:1", "http://localhost:1", "https://[::1]:1", "http://0.0.0.0:1"] {
            assert!(
                is_usable(here, "http://127.0.0.1:7400") && !is_usable(here, "http://10.0.0.1:7400"),
                "{here}"
            );
        }
        for elsewhere in ["http://10.0.0.1:1", "https://n1.example:1", "http://[fe80::1]:1"] {
            assert!(is_usable(elsewhere, "http://10.0.0.2:7400"), "{elsewhere}");
        }
    }

    #[test]
    fn a_node_cannot_lead_a_client_from_tls_to_plaintext() {
        let url = |node| advertised_url(node, Scheme::Https, &["http://n1:1".to_owned()]).ok();
        assert_eq!(url("http://n2:1"), None);
        assert_eq!(url("n2:1").unwrap(), "https://n2:1");
        assert_eq!(url("http://n1:1").unwrap(), "http://n1:1");
    }

    #[test]
    fn a_token_leaves_this_machine_in_plaintext_only_if_the_caller_says_so() {
        for (named, node, url) in [
            ("n1:1", "n1:1", Some("https://n1:1")),
            ("http://n1:1", "n2:1", Some("http://n2:1")),
            ("localhost:1", "127.0.0.1:2", Some("http://127.0.0.1:2")),
            ("http://localhost:1", "n2:1", Some("https://n2:1")),
            ("http://localhost:1", "http://n2:1", None),
        ] {
            let scheme = Scheme::infer(&[named], false, true);
            assert_eq!(advertised_url(node, scheme, &[]).ok().as_deref(), url, "{named}");
        }
    }

    #[test]
    fn a_client_that_begins_with_tls_uses_it_for_all_nodes_without_a_scheme() {
        let scheme = Scheme::infer(&["n1:7400", "https://n2:7400"], false, false);
        assert_eq!(base_url("n1:7400", scheme).unwrap(), "https://n1:7400");
        assert_eq!(base_url("http://n1:7400", scheme).unwrap(), "http://n1:7400");
        assert_eq!(Scheme::infer(&["n1:7400"], true, false), Scheme::Https);
        assert_eq!(Scheme::infer(&["n1:7400"], false, false), Scheme::Http);
        assert_eq!(Scheme::infer(&["n1:7400", "http://n2:7400"], true, false), Scheme::Http);
    }
}
