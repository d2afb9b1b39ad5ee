//! Authenticates nodes at each other's HTTP doors, with a header that is signed with the cluster secret. This lets nodes query each
//! other's status regardless of tokens and users.
//!
//! Without TLS, whoever sees the header can replay it. So it grants only the permission `metrics`, only at the node that it names, and only
//! for two minutes. Both nodes use the cluster time, which corrects a wrong system clock.

use crate::peers::ClusterState;
use crate::telemetry::health::Refusal;
use crate::users::tokens::{hex, unhex};
use gramme_core::context::Secret;
use ring::hmac::{HMAC_SHA256, Key, sign, verify};

pub(crate) const HEADER: &str = "peer-proof";

/// Returns the values of the header for a request to the node with the id `receiver`. During a rotation there are two, since the receiver
/// may accept only the old secret or only the new one.
pub(crate) fn proofs(cluster: &ClusterState, receiver: &str) -> Vec<String> {
    let seconds = cluster.time_ms() / 1000;
    cluster.secrets().for_peers().map(|secret| proof(&secret, receiver, seconds)).collect()
}

/// Checks that this header was signed recently by a node of this cluster, for this node.
pub(crate) fn check(cluster: &ClusterState, header: &[u8]) -> Result<(), Refusal> {
    let (own, seconds) = (cluster.hello.node.to_string(), cluster.time_ms() / 1000);
    check_at(cluster.secrets().for_peers(), &own, seconds, header)
}

fn proof(secret: &Secret, receiver: &str, seconds: u64) -> String {
    let payload = format!("{receiver}.{seconds}");
    format!("{payload}.{}", hex(sign(&key(secret), payload.as_bytes()).as_ref()))
}

fn check_at(
    mut secrets: impl Iterator<Item = Secret>,
    own: &str,
    now: u64,
    header: &[u8],
) -> Result<(), Refusal> {
    let parts = || {
        let (payload, mac) = std::str::from_utf8(header).ok()?.rsplit_once('.')?;
        let (receiver, seconds) = payload.split_once('.')?;
        (receiver == own).then_some((payload, seconds.parse::<u64>().ok()?, unhex(mac.as_bytes())?))
    };
    let (payload, seconds, mac) = parts().ok_or(Refusal::OtherNode)?;
    if !secrets.any(|secret| verify(&key(&secret), payload.as_bytes(), &mac).is_ok()) {
        return Err(Refusal::Secret);
    }
    if now.abs_diff(seconds) > SECONDS_MAX { Err(Refusal::Clock) } else { Ok(()) }
}

/// Derives the signing key from the cluster secret, which also signs other things.
fn key(secret: &Secret) -> Key {
    let secret = Key::new(HMAC_SHA256, secret);
    Key::new(HMAC_SHA256, sign(&secret, b"gramme http peer proof 2").as_ref())
}

/// The maximum age of a header, which allows for clock skew and transit time.
const SECONDS_MAX: u64 = 120;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_proof_counts_only_at_its_receiver_and_for_two_minutes() {
        let (ours, other): (Secret, Secret) = (std::array::from_fn(|_| 1), std::array::from_fn(|_| 2));
        let header = proof(&ours, "a1", 1000);
        let check =
            |secret, own, now, header: &str| check_at([secret].into_iter(), own, now, header.as_bytes());
        assert_eq!(check(ours, "a1", 1120, &header), Ok(()));
        assert_eq!(check(ours, "a1", 1121, &header), Err(Refusal::Clock));
        assert_eq!(check(ours, "a1", 879, &header), Err(Refusal::Clock));
        assert_eq!(check(other, "a1", 1000, &header), Err(Refusal::Secret));
        assert_eq!(check(ours, "a2", 1000, &header), Err(Refusal::OtherNode));
        assert_eq!(check(ours, "a2", 1000, &header.replacen("a1", "a2", 1)), Err(Refusal::Secret));
    }
}
