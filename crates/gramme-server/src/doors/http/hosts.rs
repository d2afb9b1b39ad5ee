//! Protects a node without a token or users from DNS rebinding. A web page whose name has come to resolve to the node is same-origin for
//! the browser, and only the `Host` header tells its requests from others.

use super::problem::Problem;
use crate::service::Service;
use axum::http::{HeaderMap, StatusCode, header};
use std::net::IpAddr;

/// Rejects a request for a name that a stranger could own. Browsers always send the header.
pub(super) fn check(service: &Service, headers: &HeaderMap) -> Result<(), Problem> {
    let Some(given) = headers.get(header::HOST).filter(|given| !given.is_empty()) else { return Ok(()) };
    let given = String::from_utf8_lossy(given.as_bytes());
    let host = host_of(&given);
    let is_same = |address: &String| host_of(address).eq_ignore_ascii_case(host);
    if is_reserved(host)
        || service.hosts.iter().any(|name| name == "*" || is_same(name))
        || service.layout().members().iter().any(|member| is_same(&member.http) || is_same(&member.address))
    {
        return Ok(());
    }
    let detail = format!(
        "a node without a token does not serve the host name {host:.100}, which could be a web page's: use an IP address or localhost, or set security.token, or list the name in security.hosts"
    );
    Err(Problem::refused(StatusCode::FORBIDDEN, "forbidden", detail))
}

/// Removes the port, the brackets of an IPv6 address, and the dot that may end a name.
fn host_of(address: &str) -> &str {
    let (start, end) = if address.starts_with('[') { (1, ']') } else { (0, ':') };
    address[start..].split(end).next().unwrap_or_default().trim_end_matches('.')
}

/// Whether this is an IP address, or a name that nobody can register.
fn is_reserved(host: &str) -> bool {
    let address =
        host.split_once('%').filter(|_| host.contains(':')).map_or(host, |(address, _zone)| address);
    address.parse::<IpAddr>().is_ok()
        || host.rsplit('.').next().is_some_and(|last| last.eq_ignore_ascii_case("localhost"))
}
