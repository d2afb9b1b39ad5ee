//! `gramme cluster controller`: keeps a StatefulSet's pods, their volumes and the members as the Helm chart's values say
//! (`docs/kubernetes.md#the-controller`). Each pass derives all from the present state, so it may be killed at any time.
//!
//! Invariant: it removes a pod only once that is no member, and has handed over its data. The chart leaves the number of pods to it, so
//! this holds whichever tool applies the chart.

mod kubernetes;

use super::cert::CA_CERT;
use super::resize::Resize;
use super::seed::{self, TOKEN};
use crate::ops::apply::{Setup, apply};
use base64::prelude::{BASE64_STANDARD, Engine};
use clap::Args;
use gramme_api::layout::Layouts;
use gramme_api::status::Status;
use gramme_cli::api::parse;
use gramme_cli::failure::Failure;
use gramme_cli::nodes::{Nodes, runtime};
use gramme_cli::output::{print_line, print_text, remark};
use gramme_client::Client;
use hyper::Method;
use kubernetes::{Kubernetes, quantity};
use serde_json::{Map, Value as Json, json};
use std::path::PathBuf;
use std::time::Duration;

#[derive(Args)]
pub(super) struct Controller {
    /// The name of the StatefulSet, in the namespace of this pod
    statefulset: String,
    /// How many members it is to have
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u16).range(1..))]
    replicas: u16,
    /// The number of copies of a new cluster, and the least that it is raised to once it has enough members
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u8).range(1..))]
    copies: u8,
    /// Enlarge the volumes to this size, such as 50Gi
    #[arg(long, value_name = "SIZE")]
    volume_size: String,
    /// The Secret with the seed, the token and the certificates
    #[arg(long, value_name = "NAME")]
    secret: String,
    /// Create the Secret if it is missing, for pods whose host is their name, a dot, and this
    #[arg(long)]
    domain: Option<String>,
    /// Another name or IP address for a new Secret's certificate; may be repeated
    #[arg(long, value_name = "NAME", requires = "domain")]
    host: Vec<String>,
    /// How many partitions the ring of a new Secret has
    #[arg(long, value_name = "Q", default_value_t = 1024)]
    partitions: usize,
    /// A file for `gramme apply`, which is applied at the start and whenever it or one of its tokens changes
    #[arg(long, value_name = "FILE")]
    apply: Option<PathBuf>,
    /// Exit once all is as it should be
    #[arg(long)]
    once: bool,
    /// Print a line of JSON for each change, and no progress
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    nodes: Nodes,
}

impl Controller {
    pub(super) fn run(self) -> Result<(), Failure> {
        let kubernetes = Kubernetes::of_pod()?;
        runtime()?.block_on(async {
            let (mut reported, mut applied) = (String::new(), None);
            loop {
                let pause = match self.reconcile(&kubernetes, &mut applied).await {
                    Ok(()) if self.once => return Ok(()),
                    Ok(()) => {
                        reported.clear();
                        INTERVAL
                    }
                    Err(failure) => {
                        if failure.message() != reported {
                            reported = failure.message().to_owned();
                            remark(&format!("waiting: {reported}"));
                        }
                        RETRY_PAUSE
                    }
                };
                tokio::time::sleep(pause).await;
            }
        })
    }

    async fn reconcile(&self, kubernetes: &Kubernetes, applied: &mut Option<Setup>) -> Result<(), Failure> {
        let set = kubernetes.get(&self.path(kubernetes)).await?;
        let set =
            set.ok_or_else(|| Failure::failed(format!("there is no StatefulSet {}", self.statefulset)))?;
        let has_ready_pods = set["status"]["readyReplicas"].as_u64().is_some_and(|count| count > 0);
        let secret = self.secret(kubernetes, has_ready_pods).await?;
        let (mut pods, replicas) = (set["spec"]["replicas"].as_u64().unwrap_or(0), u64::from(self.replicas));
        if pods < replicas {
            pods = self.scale(kubernetes, replicas).await?;
        }

        let client = self.connect(&secret).await?;
        // A new StatefulSet may lack members, which must run to hand over their data.
        let (ring, status): (Layouts, Status) =
            (parse(&client.layout().await?)?, parse(&client.status().await?)?);
        let names =
            status.members.iter().map(|node| &node.name).chain(ring.leaving.iter().map(|node| &node.name));
        if let Some(last) =
            names.filter_map(|name| ordinal(&self.statefulset, name)).max().filter(|&last| last >= pods)
        {
            pods = self.scale(kubernetes, last + 1).await?;
        }

        // These must neither wait for a resize, nor prevent one.
        let (enlarged, set_up) =
            (self.enlarge_volumes(kubernetes).await, self.set_up(&client, applied).await);
        let (to, nodes) = (self.pods(self.replicas), self.nodes.clone());
        let resize = Resize { to, copies: Some(self.copies), wait: true, json: self.json, nodes };
        for change in resize.resize(&client).await?.iter().filter(|_| self.json) {
            self.report(change)?;
        }
        if pods > replicas {
            self.scale(kubernetes, replicas).await?;
        }
        enlarged.and(set_up)
    }

    /// It undoes no later change by hand, which may have locked out an intruder.
    async fn set_up(&self, client: &Client, applied: &mut Option<Setup>) -> Result<(), Failure> {
        let setup = self.apply.as_deref().map(Setup::read).transpose()?;
        if let Some(setup) = setup.filter(|setup| applied.as_ref() != Some(setup)) {
            apply(&setup, client.clone(), &self.nodes)
                .await?
                .iter()
                .try_for_each(|change| self.report(change))?;
            *applied = Some(setup);
        }
        Ok(())
    }

    fn path(&self, kubernetes: &Kubernetes) -> String {
        kubernetes.path("apis/apps/v1", &format!("statefulsets/{}", self.statefulset))
    }

    fn pods(&self, count: u16) -> Vec<String> {
        (0..count).map(|ordinal| format!("{}-{ordinal}", self.statefulset)).collect()
    }

    async fn scale(&self, kubernetes: &Kubernetes, pods: u64) -> Result<u64, Failure> {
        let (path, scale) = (self.path(kubernetes) + "/scale", json!({ "spec": { "replicas": pods } }));
        kubernetes.send(Method::PATCH, &path, &scale).await?;
        self.report(&format!("{} is scaled to {pods}", self.statefulset)).map(|()| pods)
    }

    async fn enlarge_volumes(&self, kubernetes: &Kubernetes) -> Result<(), Failure> {
        let size = json!({ "spec": { "resources": { "requests": { "storage": self.volume_size } } } });
        for pod in self.pods(self.replicas) {
            let path = kubernetes.path("api/v1", &format!("persistentvolumeclaims/data-{pod}"));
            if kubernetes.get(&path).await?.is_some_and(|claim| can_grow_to(&claim, &self.volume_size)) {
                kubernetes.send(Method::PATCH, &path, &size).await?;
                self.report(&format!("the volume of {pod} grows to {}", self.volume_size))?;
            }
        }
        Ok(())
    }

    /// Reads the Secret, or creates it. It never replaces one, and running nodes must not get another token and certificate.
    async fn secret(&self, kubernetes: &Kubernetes, has_ready_pods: bool) -> Result<Json, Failure> {
        let (name, secrets) = (&self.secret, kubernetes.path("api/v1", "secrets"));
        if let Some(secret) = kubernetes.get(&format!("{secrets}/{name}")).await? {
            return Ok(secret);
        }
        let Some(domain) = self.domain.as_ref().filter(|_| !has_ready_pods) else {
            return Err(Failure::failed(format!(
                "there is no Secret {name}: create it, or put back your copy"
            )));
        };
        let secret = json!({ "metadata": { "name": name }, "data": self.new_files(domain)? });
        kubernetes.send(Method::POST, &secrets, &secret).await?;
        self.report(&format!("the Secret {name} is created")).map(|()| secret)
    }

    /// Returns the files of `gramme cluster seed` by their names, in Base64.
    fn new_files(&self, domain: &str) -> Result<Map<String, Json>, Failure> {
        let unusable = |e| Failure::io("cannot use", &std::env::temp_dir(), &e);
        let directory = tempfile::tempdir().map_err(unusable)?;
        let n = self.replicas.min(self.copies.into());
        let founders = self.pods(self.replicas.min(n.max(FOUNDERS)));
        seed::write(directory.path(), founders, (domain, &self.host), (n.into(), self.partitions))?;
        let encode = |entry: std::io::Result<std::fs::DirEntry>| {
            let entry = entry?;
            let data = BASE64_STANDARD.encode(std::fs::read(entry.path())?);
            Ok((entry.file_name().display().to_string(), data.into()))
        };
        directory.path().read_dir().and_then(|entries| entries.map(encode).collect()).map_err(unusable)
    }

    async fn connect(&self, secret: &Json) -> Result<Client, Failure> {
        let file = |key: &str| {
            let bytes = secret["data"][key].as_str().and_then(|text| BASE64_STANDARD.decode(text).ok());
            bytes.ok_or_else(|| Failure::failed(format!("the Secret {} has no {key}", self.secret)))
        };
        let token = gramme_api::text_file::decode(&file(TOKEN)?);
        let builder = self.nodes.builder()?.token(token.trim());
        let builder = if self.nodes.ca().is_some() { builder } else { builder.ca_pem(file(CA_CERT)?) };
        builder.connect(&self.nodes.addresses()).await.map_err(|error| Failure::failed(error.to_string()))
    }

    fn report(&self, change: &str) -> Result<(), Failure> {
        if self.json { print_line(&json!({ "change": change }).to_string()) } else { print_text(change) }
    }
}

/// Returns the number of a StatefulSet's pod.
fn ordinal(statefulset: &str, pod: &str) -> Option<u64> {
    pod.strip_prefix(statefulset)?.strip_prefix('-')?.parse::<u16>().ok().map(u64::from)
}

/// Whether a volume claim is bound, and smaller. Kubernetes refuses to resize any other.
fn can_grow_to(claim: &Json, size: &str) -> bool {
    let requested = claim["spec"]["resources"]["requests"]["storage"].as_str().and_then(quantity);
    let is_large_enough = requested.zip(quantity(size)).is_some_and(|(requested, size)| requested >= size);
    claim["status"]["phase"] == "Bound" && !is_large_enough
}

const FOUNDERS: u16 = 3;
const INTERVAL: Duration = Duration::from_secs(10);
const RETRY_PAUSE: Duration = Duration::from_secs(1);

#[cfg(test)]
mod tests {
    use super::*;

    /// Regression test: every claim was patched in every pass, so a refusal had to count as harmless, whatever its reason.
    #[test]
    fn only_a_bound_claim_that_is_smaller_is_enlarged() {
        let grows = |phase: &str, from: &str, to: &str| {
            let spec = json!({ "resources": { "requests": { "storage": from } } });
            can_grow_to(&json!({ "spec": spec, "status": { "phase": phase } }), to)
        };
        assert!(
            grows("Bound", "20Gi", "30Gi") && grows("Bound", "20G", "20Gi") && grows("Bound", "5e9", "1T")
        );
        assert!(!grows("Pending", "20Gi", "30Gi") && !grows("Bound", "1Ti", "30Gi"));
        // Kubernetes stores a size in its canonical form.
        assert!(!grows("Bound", "1536Mi", "1.5Gi") && !grows("Bound", "1181116006400m", "1.1Gi"));
    }
}
