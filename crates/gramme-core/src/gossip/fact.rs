//! The facts that a node gossips about itself. Other nodes identify it only by its id: its address may change.

use super::{Entry, Name};
use crate::codec::{BadBytes, Reader, Writer};
use crate::hlc::Stamp;
use crate::id::NodeId;
use crate::limits::MEMBER_TEXT_BYTES_MAX;
use alloc::string::{String, ToString};

/// One node's facts. Only the node itself changes them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NodeFact {
    /// The node's human-readable name.
    pub name: String,
    /// The address for peers: `host:port`.
    pub address: String,
    /// The address for HTTP clients: `host:port`.
    pub http: String,
    /// The node's zone: the nodes of a zone can fail together.
    pub zone: String,
    pub release: String,
}

impl NodeFact {
    /// Returns the gossip entry that carries these facts. `boot` is 64 random bits, drawn when the process starts. If
    /// other nodes see two such numbers for one id at the same time, two processes run under that id, and an
    /// administrator must stop one.
    pub fn entry(&self, node: NodeId, stamp: Stamp, boot: u64) -> (Name, Entry) {
        let mut w = Writer::new();
        for text in [&self.name, &self.address, &self.http, &self.zone, &self.release] {
            w.slice(text.as_bytes());
        }
        (Name::Node(node), Entry { stamp, tie: boot, bytes: w.into_bytes() })
    }

    /// Reads the bytes of an entry that [`NodeFact::entry`] made. Skips any bytes after the last field. Refuses the
    /// whole entry if a text is too long or has control characters, which could disturb a terminal.
    pub fn read(entry: &Entry) -> Result<NodeFact, BadBytes> {
        let mut r = Reader::new(&entry.bytes);
        let mut text = || match r.text()? {
            text if text.len() > MEMBER_TEXT_BYTES_MAX || text.chars().any(char::is_control) => {
                Err(BadBytes::Malformed)
            }
            text => Ok(text.to_string()),
        };
        let (name, address, http, zone, release) = (text()?, text()?, text()?, text()?, text()?);
        Ok(NodeFact { name, address, http, zone, release })
    }
}
