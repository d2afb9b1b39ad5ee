//! Authenticates nodes at each other's HTTP doors, with a header that is signed with the cluster secret and valid for two minutes. This
//! lets nodes query each other's status regardless of tokens and users.

use crate::peers::ClusterState;
use crate::users::tokens::{hex, unhex};
use gramme_core::NodeId;
use gramme_core::context::Secret;
use ring::hmac::{HMAC_SHA256, Key, sign, verify};

pub(crate) const HEADER: &str = "peer-proof";

/// Returns the values of the header for a request that this node sends. During a rotation there are two, since the receiver may accept
/// only the old secret or only the new one.
pub(crate) fn proofs(cluster: &ClusterState) -> impl Iterator<Item = String> {
    let payload = signed_payload(cluster.hello.node, cluster.time_ms() / 1000);
    let proof = move |secret| format!("{payload}.{}", hex(sign(&key(&secret), payload.as_bytes()).as_ref()));
    cluster.secrets().for_peers().map(proof)
}

/// Returns whether this header was signed recently by a node of this cluster.
pub(crate) fn is_valid(cluster: &ClusterState, header: &[u8]) -> bool {
    let Some((payload, mac)) = std::str::from_utf8(header).ok().and_then(|text| text.rsplit_once('.')) else {
        return false;
    };
    let Some(seconds) = payload.rsplit_once('.').and_then(|(_, seconds)| seconds.parse::<u64>().ok()) else {
        return false;
    };
    let age = (cluster.time_ms() / 1000).abs_diff(seconds);
    let Some(mac) = unhex(mac.as_bytes()) else { return false };
    let has_signed = |secret| verify(&key(&secret), payload.as_bytes(), &mac).is_ok();
    age <= SECONDS_MAX && cluster.secrets().for_peers().any(has_signed)
}

fn signed_payload(node: NodeId, seconds: u64) -> String {
    format!("{node}.{seconds}")
}

/// Derives the signing key from the cluster secret, which also signs other things.
fn key(secret: &Secret) -> Key {
    let secret = Key::new(HMAC_SHA256, secret);
    Key::new(HMAC_SHA256, sign(&secret, b"gramme http peer proof 1").as_ref())
}

/// The maximum age of a header, which allows for clock skew and transit time.
const SECONDS_MAX: u64 = 120;
