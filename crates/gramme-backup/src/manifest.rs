//! The manifest of a backup, which `docs/format/backup.md` describes.

use super::storage::{COMPRESSED, ENCRYPTED, Listing, MANIFEST};
use gramme_core::backup::file_checksum;
use gramme_core::history::WriteHistory;
use serde::{Deserialize, Serialize};
use serde_json::Value as Json;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Component, Path};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Manifest {
    pub(super) format: u32,
    /// The name of the backup: the time at which it began, in UTC.
    pub(super) name: String,
    /// The id of the cluster whose records the backup has.
    pub(super) cluster: String,
    /// That cluster's id as a region, if it is one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) region: Option<String>,
    /// The number of partitions of that cluster.
    pub(super) partitions: u16,
    /// The settings of all buckets that do not use the defaults.
    pub(super) buckets: Vec<Json>,
    /// The Raft group of each bucket that was strict when the backup began. Empty before release 0.4.0.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) groups: BTreeMap<String, String>,
    /// The users file. `None` if the CLI or the node that made the backup was too old to save users.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) users: Option<UsersFile>,
    /// The snapshot that all records come from, if there is one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) snapshot: Option<Moment>,
    /// Why there is none. Releases before 0.4.0 give no reason, and neither does a public manifest.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) no_snapshot: Option<String>,
    /// Marks a backup that `gramme backup follow` has made.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) followed: Option<Followed>,
    /// Absent before release 0.5.0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) lineage: Option<Lineage>,
    /// The parts, in the order of the partitions; partitions without records have one too.
    pub(super) parts: Vec<Part>,
    /// Marks the public manifest of an encrypted backup, which has no buckets, users or parts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) encryption: Option<Encryption>,
}

/// Identifies a snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Moment {
    #[serde(with = "hex")]
    pub(super) id: u64,
    pub(super) time_ms: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Followed {
    #[serde(with = "hex")]
    pub(super) follower: u64,
    /// A checksum of the buckets' settings and of the users, by which the follower notices that they have changed.
    #[serde(with = "hex")]
    pub(super) settings: u64,
}

/// How a backup relates to the states that its directory had before.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Lineage {
    /// The newest of them.
    pub(super) after: Option<Moment>,
    /// Those with writes that the cluster had lost, and that no restore had made up for. Oldest first.
    pub(super) losses: Vec<Loss>,
}

/// The last state before the cluster has lost data.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Loss {
    pub(super) backup: String,
    pub(super) state: Moment,
    /// What was missing of its history.
    #[serde(with = "super::history::text")]
    pub(super) writes: WriteHistory,
}

/// Many JSON tools would round a number of 64 bits.
mod hex {
    use serde::{Deserialize, Deserializer, Serializer, de};

    pub(super) fn serialize<S: Serializer>(number: &u64, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(&format_args!("{number:016x}"))
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<u64, D::Error> {
        u64::from_str_radix(&String::deserialize(deserializer)?, 16).map_err(de::Error::custom)
    }
}

/// What `list` and `prune` need to know of an encrypted backup, since they have no key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Encryption {
    /// The public keys that every file is encrypted to.
    pub(super) recipients: BTreeSet<String>,
    /// The files as they are stored, including the encrypted manifest.
    pub(super) files: Listing,
    /// Covers `recipients` and `files`.
    checksum: String,
    records: u64,
    bytes: u64,
    reused: usize,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct UsersFile {
    /// The file, relative to the directory of the backups.
    pub(super) file: String,
    pub(super) users: u64,
    /// The xxh3-64 hash of the file, in hexadecimal.
    pub(super) checksum: String,
}

/// The records of one partition.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Part {
    pub(super) partition: u16,
    /// The file with the records, relative to the directory of the backups; none if there are no records.
    pub(super) file: Option<String>,
    /// The number of records, including tombstones.
    pub(super) records: u64,
    /// The size of the file before compression.
    pub(super) bytes: u64,
    /// The size of the file, if it is compressed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) compressed_bytes: Option<u64>,
    /// The xxh3-64 hash of the file before compression, in hexadecimal.
    pub(super) checksum: String,
    /// A hash of the homes' seen clocks before the first page was read, or `None` if they disagreed. The next backup uses it to detect an
    /// unchanged partition.
    pub(super) seen: Option<String>,
    /// Whether the partition is unchanged, so that all of its files come from an earlier backup.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) reused: bool,
    /// What has changed since `file` was written.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) changes: Option<Changes>,
}

/// The changes to a partition, and the state that they lead to.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Changes {
    /// Oldest first.
    pub(super) files: Vec<ChangeFile>,
    /// Describes the file that a full backup would have written.
    pub(super) result: Summary,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct ChangeFile {
    pub(super) file: String,
    #[serde(flatten)]
    pub(super) summary: Summary,
    /// The size of the file, if it is compressed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) compressed_bytes: Option<u64>,
}

/// The number of rows, the size and the checksum of a file before compression.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Summary {
    pub(super) records: u64,
    pub(super) bytes: u64,
    pub(super) checksum: String,
}

impl Part {
    /// Describes `file` alone.
    pub(super) fn base(&self) -> Summary {
        Summary { records: self.records, bytes: self.bytes, checksum: self.checksum.clone() }
    }

    /// Describes the partition with all changes applied.
    pub(super) fn result(&self) -> Summary {
        self.changes.as_ref().map_or_else(|| self.base(), |changes| changes.result.clone())
    }

    /// Returns the name and size of `file` and of all changes.
    pub(super) fn files(&self) -> impl Iterator<Item = (&str, u64)> {
        let base = self.file.as_deref().map(|file| (file, self.compressed_bytes.unwrap_or(self.bytes)));
        let changes = self.change_files().iter();
        base.into_iter().chain(
            changes.map(|change| {
                (change.file.as_str(), change.compressed_bytes.unwrap_or(change.summary.bytes))
            }),
        )
    }

    /// The size of `file` and of all changes, before compression.
    pub(super) fn files_bytes(&self) -> u64 {
        self.change_files().iter().fold(self.bytes, |all, change| all.saturating_add(change.summary.bytes))
    }

    pub(super) fn change_files(&self) -> &[ChangeFile] {
        self.changes.as_ref().map_or(&[], |changes| &changes.files)
    }
}

fn checksum_of(recipients: &BTreeSet<String>, files: &Listing) -> String {
    let recipients = recipients.iter().map(|key| format!("{key}\n"));
    let lines: String =
        recipients.chain(files.iter().map(|(file, bytes)| format!("{file} {bytes}\n"))).collect();
    format!("{:016x}", file_checksum(lines.as_bytes()))
}

fn checksum_of_fields(mut manifest: Json) -> String {
    manifest.sort_all_objects();
    format!("{:016x}", file_checksum(manifest.to_string().as_bytes()))
}

/// Returns the oldest format that can describe these parts. Earlier releases would ignore changes, so they must refuse such a backup.
pub(super) fn format_of(parts: &[Part]) -> u32 {
    if parts.iter().flat_map(Part::files).any(|(file, _)| file.ends_with(COMPRESSED)) {
        return FORMAT_COMPRESSED;
    }
    if parts.iter().any(|part| part.changes.is_some()) { FORMAT_WITH_CHANGES } else { FORMAT }
}

impl Manifest {
    /// Parses and validates a manifest.
    pub(super) fn read(bytes: &[u8]) -> Result<Manifest, String> {
        let mut json: Json = serde_json::from_slice(bytes).map_err(|e| format!("is damaged: {e}"))?;
        let checksum = json.as_object_mut().and_then(|fields| fields.remove(CHECKSUM));
        let manifest = Manifest::deserialize(&json).map_err(|e| format!("is damaged: {e}"))?;
        if ![FORMAT, FORMAT_WITH_CHANGES, FORMAT_ENCRYPTED, FORMAT_COMPRESSED].contains(&manifest.format) {
            return Err(format!(
                "has format {}, which this release does not know: use the release that wrote it",
                manifest.format
            ));
        }
        if checksum.is_some_and(|checksum| checksum != checksum_of_fields(json)) {
            return Err("is damaged: it fails its checksum".to_owned());
        }
        let format = manifest.encryption.as_ref().map_or(format_of(&manifest.parts), |_| FORMAT_ENCRYPTED);
        if manifest.format != format {
            return Err(format!("is damaged: its parts do not have format {}", manifest.format));
        }
        match &manifest.encryption {
            Some(Encryption { recipients, files, checksum, .. })
                if *checksum != checksum_of(recipients, files) =>
            {
                return Err("is damaged: its recipients and files fail their checksum".to_owned());
            }
            None if !manifest.parts.iter().map(|part| part.partition).eq(0..manifest.partitions) => {
                return Err(format!(
                    "is damaged: it does not name each of {} partitions once",
                    manifest.partitions
                ));
            }
            _ => {}
        }
        let is_elsewhere =
            |file: &&str| !Path::new(file).components().all(|part| matches!(part, Component::Normal(_)));
        if let Some(file) = manifest.files().map(|(file, _)| file).find(is_elsewhere) {
            return Err(format!("is damaged: it names {file:?}, which is not a file of a backup"));
        }
        Ok(manifest)
    }

    /// Returns its JSON, with a checksum.
    pub(super) fn write(&self) -> Result<Vec<u8>, std::io::Error> {
        let mut json = serde_json::to_value(self)?;
        json[CHECKSUM] = checksum_of_fields(json.clone()).into();
        Ok(serde_json::to_vec_pretty(&json)?)
    }

    /// Identifies the backup's rows. Clusters remember by this hash which of them they have had, so no release may change it.
    pub(super) fn rows_id(&self) -> u64 {
        let checksums = self.parts.iter().map(|part| part.result().checksum + "\n");
        file_checksum(String::from_iter(checksums).as_bytes())
    }

    /// Returns what stays readable if the backup is encrypted. `sizes` are those of the encrypted files.
    pub(super) fn public(&self, recipients: BTreeSet<String>, sizes: &Listing) -> Manifest {
        let own = format!("{}/{MANIFEST}", self.name);
        let names =
            self.files().map(|(file, _)| file).chain([own.as_str()]).map(|file| format!("{file}{ENCRYPTED}"));
        let files = names.map(|name| (name.clone(), sizes.get(&name).copied().unwrap_or(0))).collect();
        let (checksum, records, bytes) = (checksum_of(&recipients, &files), self.records(), self.bytes());
        Manifest {
            format: FORMAT_ENCRYPTED,
            name: self.name.clone(),
            cluster: self.cluster.clone(),
            region: self.region.clone(),
            partitions: self.partitions,
            // Earlier releases look at the format only if these two are present.
            buckets: Vec::new(),
            parts: Vec::new(),
            groups: BTreeMap::new(),
            users: None,
            snapshot: self.snapshot,
            no_snapshot: None,
            followed: self.followed,
            lineage: self.lineage.clone(),
            encryption: Some(Encryption {
                recipients,
                files,
                checksum,
                records,
                bytes,
                reused: self.reused(),
            }),
        }
    }

    /// Returns its snapshot, or else the time in its name with the id 0.
    pub(super) fn moment(&self) -> Moment {
        self.snapshot
            .unwrap_or_else(|| Moment { id: 0, time_ms: super::dir::time_of(&self.name).unwrap_or(0) })
    }

    pub(super) fn losses(&self) -> &[Loss] {
        self.lineage.as_ref().map_or(&[], |lineage| &lineage.losses)
    }

    /// Returns the times of the last states before its losses.
    pub(super) fn lost_after(&self) -> Vec<String> {
        self.losses().iter().map(|loss| gramme_text::time::iso(loss.state.time_ms)).collect()
    }

    /// Returns the public keys that the backup is encrypted to, which are none if it is unencrypted.
    pub(super) fn recipients(&self) -> BTreeSet<String> {
        self.encryption.as_ref().map(|encryption| encryption.recipients.clone()).unwrap_or_default()
    }

    /// Returns every file that the backup needs, with its size if the manifest has it.
    pub(super) fn files(&self) -> impl Iterator<Item = (&str, Option<u64>)> {
        let parts = self.parts.iter().flat_map(Part::files).map(|(file, bytes)| (file, Some(bytes)));
        let encrypted = self.encryption.iter().flat_map(|encryption| &encryption.files);
        let encrypted = encrypted.map(|(file, bytes)| (file.as_str(), Some(*bytes)));
        parts.chain(self.users.iter().map(|users| (users.file.as_str(), None))).chain(encrypted)
    }

    pub(super) fn records(&self) -> u64 {
        let of_parts = self.parts.iter().map(|part| part.result().records).fold(0, u64::saturating_add);
        self.encryption.as_ref().map_or(of_parts, |encryption| encryption.records)
    }

    pub(super) fn bytes(&self) -> u64 {
        let of_parts = self.parts.iter().map(|part| part.result().bytes).fold(0, u64::saturating_add);
        self.encryption.as_ref().map_or(of_parts, |encryption| encryption.bytes)
    }

    /// Returns how many parts reuse the file of an earlier backup. Earlier releases referred to that file instead of linking it.
    pub(super) fn reused(&self) -> usize {
        if let Some(encryption) = &self.encryption {
            return encryption.reused;
        }
        let own = format!("{}/", self.name);
        self.parts
            .iter()
            .filter(|part| {
                part.reused
                    || part.changes.is_none()
                        && part.file.as_ref().is_some_and(|file| !file.starts_with(&own))
            })
            .count()
    }

    pub(super) fn part(&self, partition: u16) -> Option<&Part> {
        self.parts.iter().find(|part| part.partition == partition)
    }
}

const CHECKSUM: &str = "checksum";
pub(super) const FORMAT: u32 = 1;
const FORMAT_WITH_CHANGES: u32 = 2;
const FORMAT_ENCRYPTED: u32 = 3;
pub(super) const FORMAT_COMPRESSED: u32 = 4;

#[cfg(test)]
pub(super) mod tests;
