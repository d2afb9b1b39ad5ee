//! Parses and formats text for the server and the command line: figures, times, units, options, escapes, and the lossless JSON of a value.
#![forbid(unsafe_code)]

pub mod escapes;
pub mod exact;
pub mod figures;
pub mod options;
pub mod time;
pub mod units;

use std::net::SocketAddr;

/// Returns the known word that is most similar to a mistyped one, or `None` if none is close enough.
pub fn nearest<'a>(word: &str, known: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
    known
        .into_iter()
        .map(|candidate| (strsim::jaro_winkler(word, candidate), candidate))
        .filter(|(similarity, _)| *similarity > 0.8)
        .max_by(|a, b| a.0.total_cmp(&b.0))
        .map(|(_, candidate)| candidate)
}

/// Unmaps IPv4 addresses. On a dual-stack socket, an IPv4 client appears as `::ffff:10.0.0.1`.
pub fn canonical_address(address: SocketAddr) -> SocketAddr {
    SocketAddr::new(address.ip().to_canonical(), address.port())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clients_with_ipv4_are_named_so_at_a_socket_for_both_families() {
        for (raw, expected) in [
            ("[::ffff:10.0.0.1]:5000", "10.0.0.1:5000"),
            ("10.0.0.1:5000", "10.0.0.1:5000"),
            ("[fd00::1]:5000", "[fd00::1]:5000"),
        ] {
            assert_eq!(canonical_address(raw.parse().unwrap()).to_string(), expected);
        }
    }
}
