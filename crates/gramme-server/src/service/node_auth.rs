//! Authenticates nodes at each other's HTTP doors, with a header that is signed with the cluster secret and valid for two minutes. This
//! lets nodes query each other's status regardless of tokens and users.

use crate::peers::ClusterState;
use crate::users::tokens::{hex, unhex};
use gramme_core::NodeId;
use ring::hmac::{HMAC_SHA256, Key, sign, verify};

pub(crate) const HEADER: &str = "peer-proof";

/// Returns the value of the header for a request that this node sends.
pub(crate) fn proof(cluster: &ClusterState) -> String {
    let payload = signed_payload(cluster.hello.node, cluster.time_ms() / 1000);
    format!("{payload}.{}", hex(sign(&key(cluster), payload.as_bytes()).as_ref()))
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
    age <= SECONDS_MAX
        && unhex(mac.as_bytes()).is_some_and(|mac| verify(&key(cluster), payload.as_bytes(), &mac).is_ok())
}

fn signed_payload(node: NodeId, seconds: u64) -> String {
    format!("{node}.{seconds}")
}

/// Derives the signing key from the cluster secret, which also signs other things.
fn key(cluster: &ClusterState) -> Key {
    let secret = Key::new(HMAC_SHA256, &cluster.secret);
    Key::new(HMAC_SHA256, sign(&secret, b"gramme http peer proof 1").as_ref())
}

/// The maximum age of a header, which allows for clock skew and transit time.
const SECONDS_MAX: u64 = 120;
