//! `gramme cluster cert list`: shows certificates, and the files that disagree with the operator's directory.

use super::authority::{CA_CERT, CA_KEY, DAY, NODE_CERT, NODE_KEY, now};
use super::directories_in;
use super::directory::{Directory, Mismatch, REVOKED, Shared, TOKEN};
use super::info::CertInfo;
use clap::Args;
use gramme_cli::failure::Failure;
use gramme_cli::new_cluster::CLUSTER_FILE;
use gramme_cli::output::{lines, print_json, print_line, print_text, table};
use gramme_core::secrets::Secrets;
use gramme_server::cluster_file::ClusterFile;
use gramme_text::figures::span;
use gramme_text::time::iso;
use serde::Serialize;
use serde_json::json;
use std::path::{Path, PathBuf};

#[derive(Args)]
#[command(
    after_help = "Examples:\n  gramme cluster cert list shop\n  gramme cluster cert list shop shop-eu      compare two regions too"
)]
pub(super) struct List {
    /// Certificate files, or directories with a ca.pem or node.pem in them or in a subdirectory
    #[arg(value_name = "PATH", default_value = ".")]
    paths: Vec<PathBuf>,
}

/// What a command has to show.
#[derive(Default)]
pub(super) struct Report {
    certificates: Vec<(PathBuf, CertInfo)>,
    revoked: Vec<(PathBuf, CertInfo)>,
    problems: Vec<Problem>,
}

#[derive(Serialize)]
struct Problem {
    file: String,
    /// The rest of a sentence that begins with the file's name.
    what: String,
    remedy: String,
}

impl List {
    pub(super) fn run(self, as_json: bool) -> Result<(), Failure> {
        let files = self.paths.iter().map(|path| certificate_files(path)).collect::<Result<Vec<_>, _>>()?;
        let mut report = Report::read(&files.concat())?;
        let parents: Vec<PathBuf> = self.paths.into_iter().filter(|path| path.is_dir()).collect();
        let directories = Directory::find(&parents)?;
        for directory in &directories {
            report.add_revoked(&directory.path.join(REVOKED))?;
        }
        for (operator, group) in group_by_operator(&directories)? {
            report.compare(operator, &group)?;
        }
        report.print(as_json)
    }
}

fn certificate_files(path: &Path) -> Result<Vec<PathBuf>, Failure> {
    if !path.is_dir() {
        return Ok(vec![path.to_owned()]);
    }
    // A ca.pem next to a node.pem is only a copy of the CA's.
    let certificate_in = |directory: PathBuf| {
        [NODE_CERT, CA_CERT].map(|name| directory.join(name)).into_iter().find(|file| file.exists())
    };
    let files: Vec<PathBuf> =
        [path.to_owned()].into_iter().chain(directories_in(path)?).filter_map(certificate_in).collect();
    if files.is_empty() {
        return Err(Failure::failed(format!(
            "{} contains no {CA_CERT} and no {NODE_CERT}: name the directory that `gramme cluster init` wrote, or a certificate file",
            path.display()
        )));
    }
    Ok(files)
}

/// Groups each directory with the first operator's directory that shares its cluster secret, as regions do, or else with the one next to it.
fn group_by_operator(all: &[Directory]) -> Result<Vec<(&Directory, Vec<Directory>)>, Failure> {
    let mut operators = Vec::new();
    for operator in all.iter().filter(|directory| directory.is_operator()) {
        operators.push((operator, secrets_in(operator)?, Vec::new()));
    }
    for directory in all {
        let own = secrets_in(directory)?;
        let is_related = |other: Option<Secrets>| {
            own.zip(other).is_some_and(|(own, other)| own.follows(&other) || other.follows(&own))
        };
        let related = operators.iter().position(|(_, secrets, _)| is_related(*secrets));
        let sibling =
            || operators.iter().position(|(operator, ..)| operator.path.parent() == directory.path.parent());
        if let Some(index) = related.or_else(sibling) {
            operators[index].2.push(directory.clone());
        }
    }
    Ok(operators.into_iter().map(|(operator, _, group)| (operator, group)).collect())
}

fn secrets_in(directory: &Directory) -> Result<Option<Secrets>, Failure> {
    let file = directory.has(CLUSTER_FILE).then(|| ClusterFile::read(&directory.path.join(CLUSTER_FILE)));
    Ok(file.transpose().map_err(|e| Failure::failed(e.to_string()))?.map(|file| file.secrets))
}

impl Report {
    /// Reads all certificates in these files.
    pub(super) fn read(files: &[PathBuf]) -> Result<Report, Failure> {
        let mut report = Report::default();
        for file in files {
            if file.ends_with(REVOKED) && file.exists() {
                report.add_revoked(file)?;
            } else {
                report
                    .certificates
                    .extend(CertInfo::read_all(file)?.into_iter().map(|cert| (file.clone(), cert)));
            }
        }
        Ok(report)
    }

    /// Adds the certificates that no earlier file has revoked.
    fn add_revoked(&mut self, file: &Path) -> Result<(), Failure> {
        for cert in CertInfo::read_revoked(file)? {
            if !self.is_revoked(&cert) {
                self.revoked.push((file.to_owned(), cert));
            }
        }
        Ok(())
    }

    fn is_revoked(&self, cert: &CertInfo) -> bool {
        cert.has_key_of_any(self.revoked.iter().map(|(_, revoked)| revoked))
    }

    fn compare(&mut self, operator: &Directory, group: &[Directory]) -> Result<(), Failure> {
        let (shared, secrets) = (Shared::read(operator, group)?, secrets_in(operator)?);
        let original = |name: &str| operator.path.join(name).display().to_string();
        let sync = format!(
            "if {0} is current, run `gramme cluster cert sync --ca {0} DIR...`",
            operator.path.display()
        );
        for directory in group {
            let mut add = |name: &str, what: String, remedy: &str| {
                let file = directory.path.join(name).display().to_string();
                self.problems.push(Problem { file, what, remedy: remedy.to_owned() });
            };
            for mismatch in directory.mismatches(&shared)? {
                let (name, what) = match mismatch {
                    Mismatch::AuthorityKey => (CA_KEY, format!("is not the key of {}", original(CA_CERT))),
                    Mismatch::Authorities => (CA_CERT, format!("differs from {}", original(CA_CERT))),
                    Mismatch::Token => (TOKEN, format!("differs from {}", original(TOKEN))),
                    Mismatch::RevokedKey => (NODE_CERT, "has a revoked key".to_owned()),
                    Mismatch::OtherIssuer => (NODE_CERT, format!("was not issued by {}", original(CA_CERT))),
                    Mismatch::NodeKey => (NODE_KEY, format!("is not the key of its {NODE_CERT}")),
                    Mismatch::Revocations(_) if directory.has(REVOKED) => {
                        (REVOKED, "lacks a revoked key".to_owned())
                    }
                    Mismatch::Revocations(_) => (REVOKED, "is missing".to_owned()),
                };
                add(name, what, &sync);
            }
            if secrets_in(directory)?.zip(secrets).is_some_and(|(own, expected)| own != expected) {
                let what = format!("has other secrets than {}", original(CLUSTER_FILE));
                add(CLUSTER_FILE, what, "repeat the last `gramme cluster secret` command on all directories");
            }
        }
        Ok(())
    }

    pub(super) fn print(&self, as_json: bool) -> Result<(), Failure> {
        if as_json {
            let rows = |certs: &[(PathBuf, CertInfo)]| -> Vec<_> {
                let row = |(path, cert): &(PathBuf, CertInfo)| {
                    json!({
                        "file": path.display().to_string(),
                        "hosts": cert.hosts,
                        "ends_ms": cert.not_after * 1000,
                        "serial": cert.serial,
                        "revoked": self.is_revoked(cert),
                    })
                };
                certs.iter().map(row).collect()
            };
            return print_json(&json!({
                "certificates": rows(&self.certificates),
                "revoked": rows(&self.revoked),
                "problems": self.problems,
            }));
        }
        let now = now()?;
        let mut table = table(["FILE", "ENDS", "LEFT", "HOSTS"]);
        for (path, cert) in self.certificates.iter().chain(&self.revoked) {
            let left = match cert.not_after.saturating_sub(now) {
                _ if self.is_revoked(cert) => "revoked".to_owned(),
                0 => "ended".to_owned(),
                left if left < 2 * DAY => span(left),
                left => format!("{} days", (left + DAY / 2) / DAY),
            };
            let ends = iso(cert.not_after * 1000);
            let ends = ends.split('T').next().unwrap_or_default().to_owned();
            table.add_row([path.display().to_string(), ends, left, cert.hosts.join(" ")]);
        }
        print_line(&lines(&table))?;
        for group in self.problems.chunk_by(|one, other| one.remedy == other.remedy) {
            let warnings: String =
                group.iter().map(|problem| format!("\nwarning  {} {}", problem.file, problem.what)).collect();
            print_text(&format!("{warnings}\nTo correct this: {}.", group[0].remedy))?;
        }
        Ok(())
    }
}
