//! The seed file, from which every node derives the same [cluster file](super::cluster_file). Unlike that, it is text that a Helm template
//! can write. `docs/format/seed-file.md` describes it.
//!
//! Invariant: no release changes the derivation, since nodes that derive different files refuse each other.

use super::cluster_file::ClusterFile;
use gramme_core::secrets::Secrets;
use gramme_core::{ClusterId, Layout, Member, NodeId};
use ring::digest::{SHA256, digest};
use serde::{Deserialize, Serialize};
use std::path::Path;

#[derive(Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SeedFile {
    pub format: u32,
    /// Random text, as secret as the cluster file.
    pub seed: String,
    pub n: usize,
    pub partitions: usize,
    #[serde(rename = "node")]
    pub founders: Vec<Founder>,
}

#[derive(Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Founder {
    pub name: String,
    /// Its peer address.
    pub address: String,
    pub http: String,
}

impl SeedFile {
    pub const FORMAT: u32 = 1;

    /// Reads a seed file, and derives its cluster file. The error is a sentence that does not quote the seed.
    pub fn read_cluster(path: &Path) -> Result<ClusterFile, String> {
        let text =
            std::fs::read(path).map(|bytes| gramme_api::text_file::decode(&bytes)).map_err(|e| e.to_string());
        text.and_then(|text| SeedFile::parse(&text)?.derive()).map_err(|problem| {
            format!(
                "the seed file {} cannot be used: {problem}: give one as `gramme cluster seed` writes it",
                path.display()
            )
        })
    }

    fn parse(text: &str) -> Result<SeedFile, String> {
        toml::from_str(text).map_err(|e| {
            let line = 1 + text[..e.span().map_or(0, |span| span.start)].matches('\n').count();
            format!("line {line} is not what its format has there")
        })
    }

    pub fn derive(&self) -> Result<ClusterFile, String> {
        if self.format != SeedFile::FORMAT {
            return Err(format!("it has format {}, which this release does not know", self.format));
        }
        if self.seed.len() < SEED_BYTES_MIN {
            return Err(format!("its seed has fewer than {SEED_BYTES_MIN} characters"));
        }
        let member = |Founder { name, address, http }: &Founder| Member {
            id: NodeId((u128::from_be_bytes(self.hash(&format!("node {name}"))) >> 64) as u64),
            name: name.clone(),
            address: address.clone(),
            http: http.clone(),
            zone: "default".to_owned(),
            weight: 1,
        };
        let layout = Layout::first(self.founders.iter().map(member).collect(), self.n, self.partitions);
        Ok(ClusterFile {
            cluster: ClusterId(u128::from_be_bytes(self.hash("cluster"))),
            secrets: Secrets::from(&self.hash("secret")),
            layout: layout.map_err(|bad| bad.to_string())?,
        })
    }

    /// It covers all values, so that any change or damage shows as another cluster.
    fn hash(&self, purpose: &str) -> [u8; 16] {
        let founders =
            self.founders.iter().map(|node| format!("{} {} {}\n", node.name, node.address, node.http));
        let SeedFile { seed, n, partitions, .. } = self;
        let text =
            format!("gramme seed 1\n{purpose}\n{seed}\n{n} {partitions}\n{}", String::from_iter(founders));
        let sha256 = digest(&SHA256, text.as_bytes());
        std::array::from_fn(|at| sha256.as_ref()[at])
    }
}

const SEED_BYTES_MIN: usize = 32;

#[cfg(test)]
mod tests {
    use super::*;

    const GOLDEN: &str = include_str!("../../tests/golden/seed-1.toml");

    fn derive(text: &str) -> Result<ClusterFile, String> {
        SeedFile::parse(text)?.derive()
    }

    #[test]
    fn the_golden_seed_yields_the_golden_cluster_file_however_it_is_saved() {
        let path = format!("{}/tests/golden/seed-1.gramme", env!("CARGO_MANIFEST_DIR"));
        if std::env::var_os("GRAMME_WRITE_GOLDEN").is_some() {
            std::fs::write(&path, derive(GOLDEN).unwrap().encode()).unwrap();
        }
        for text in [GOLDEN, &format!("# ours\r\n{}", GOLDEN.replace('\n', "\r\n"))] {
            assert_eq!(derive(text).unwrap().encode(), std::fs::read(&path).unwrap());
        }
    }

    #[test]
    fn any_other_value_is_another_cluster_or_refused() {
        let golden = derive(GOLDEN).unwrap();
        for (old, new) in [
            ("not-a", "not_a"),
            ("n = 3", "n = 2"),
            ("1024", "512"),
            ("2.gramme-peers.default.svc:7400", "2:1"),
        ] {
            let other = derive(&GOLDEN.replace(old, new)).unwrap();
            assert!(other.cluster != golden.cluster && other.secrets != golden.secrets, "{new}");
        }
        for (old, new) in [
            ("format = 1", "format = 2"),
            ("not-a-real-seed", ""),
            ("n = 3", "n = 4"),
            ("seed = \"", "seed = "),
        ] {
            assert!(
                derive(&GOLDEN.replace(old, new)).is_err_and(|problem| !problem.contains("0123")),
                "{new}"
            );
        }
    }
}
