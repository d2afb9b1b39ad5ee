//! The file in which a node notes the cluster's members, outside its data directory. The cluster file has only the first ones, which
//! would otherwise form a new cluster after losing their data. `docs/format/identity.md` describes its bytes.

use crate::config::settings::{EngineKind, Settings};
use gramme_core::NodeId;
use gramme_core::codec::{BadBytes, Writer, seal, unseal};
use gramme_files::Secrecy;
use std::collections::BTreeSet;
use std::path::PathBuf;

#[derive(Clone)]
pub(crate) struct MembersFile {
    path: PathBuf,
    node: NodeId,
}

impl MembersFile {
    /// A node that keeps no data anyway needs none.
    pub(crate) fn of(settings: &Settings) -> Option<MembersFile> {
        (settings.engine != EngineKind::Memory).then(|| MembersFile {
            path: settings.strict_file.with_extension(format!("members-{}", settings.node_id)),
            node: settings.node_id,
        })
    }

    /// A file that is missing or damaged counts as empty, and so does one of a cluster in which this node was no member.
    pub(crate) fn read(&self) -> BTreeSet<NodeId> {
        let decoded = std::fs::read(&self.path).ok().map(|bytes| decode(&bytes));
        if let Some(Err(cause)) = &decoded {
            tracing::warn!("{} is ignored, and will be written again: {cause}", self.path.display());
        }
        decoded.and_then(Result::ok).filter(|members| members.contains(&self.node)).unwrap_or_default()
    }

    pub(crate) fn write(&self, members: &BTreeSet<NodeId>) {
        if let Err(cause) = gramme_files::replace(&self.path, &encode(members), Secrecy::OwnerOnly) {
            tracing::warn!(
                "cannot note the members in {}: {cause}. If the first members all lose their data, they will not wait for the later ones: set cluster.strict_file to a path that this node can write, outside storage.data_dir",
                self.path.display()
            );
        }
    }
}

/// Notes members that a node has learned of before its start, so that it does not take the first layout for its whole cluster.
pub fn note_members(settings: &Settings, members: &BTreeSet<NodeId>) {
    MembersFile::of(settings).inspect(|file| file.write(members));
}

fn encode(members: &BTreeSet<NodeId>) -> Vec<u8> {
    let mut w = Writer::new();
    w.u8(VERSION);
    w.varint(members.len() as u64);
    members.iter().for_each(|member| w.u64(member.0));
    seal(&mut w, 0);
    w.into_vec()
}

fn decode(bytes: &[u8]) -> Result<BTreeSet<NodeId>, BadBytes> {
    let mut r = unseal(bytes, VERSION)?;
    let members = (0..r.varint()?).map(|_| r.u64().map(NodeId)).collect::<Result<_, _>>()?;
    r.end().map(|()| members)
}

const VERSION: u8 = 1;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_intact_file_that_lists_this_node_is_remembered() {
        let directory = tempfile::tempdir().unwrap();
        let file = |node| MembersFile { path: directory.path().join("cluster.members"), node: NodeId(node) };
        let members = BTreeSet::from([NodeId(1), NodeId(2)]);
        file(1).write(&members);
        assert_eq!((file(2).read(), file(3).read()), (members, BTreeSet::new()));
        let bytes = std::fs::read(file(1).path).unwrap();
        assert_eq!(data_encoding::HEXLOWER.encode(&bytes), "010201000000000000000200000000000000bcf88ce8");
        std::fs::write(file(1).path, &bytes[1..]).unwrap();
        assert!(file(1).read().is_empty());
    }
}
