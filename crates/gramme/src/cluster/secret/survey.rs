//! Asks the nodes of a cluster and of its regions which secrets they have loaded.

use super::files::Files;
use gramme_api::overview::{NodeOverview, Overview, State};
use gramme_api::regions::Link;
use gramme_api::status;
use gramme_cli::api::parse;
use gramme_cli::failure::Failure;
use gramme_cli::nodes::Nodes;
use gramme_client::Client;
use gramme_core::context::Secret;
use gramme_core::secrets::Secrets;
use gramme_server::cluster_file::secret_id;
use std::time::{Duration, Instant};

pub(crate) struct Survey {
    clusters: Vec<Cluster>,
}

/// A cluster, which may be a region.
struct Cluster {
    id: String,
    /// How messages refer to the cluster.
    label: String,
    /// Clients for the nodes that may belong to the cluster. The last one that answered comes first.
    candidates: Vec<Client>,
}

/// The nodes that do not have the expected secrets.
#[derive(Default)]
pub(super) struct Progress {
    /// One clause for each node that may be running, and for each cluster that cannot be asked.
    pub(super) waiting: Vec<String>,
    /// The names of the members that are down.
    pub(super) down: Vec<String>,
}

impl Survey {
    /// Each cluster is sought among the nodes that the user has named, and then among its first members.
    pub(crate) fn new(nodes: &Nodes, files: &Files) -> Result<Survey, Failure> {
        let named = nodes.addresses();
        let named = named.iter().map(|url| url.split_once("://").map_or(&**url, |(_, address)| address));
        let mut clusters = Vec::new();
        for file in files.clusters() {
            let first =
                file.layout.members().iter().map(|member| &*member.http).filter(|http| !http.is_empty());
            let addresses = named.clone().chain(first.take(FIRST_MEMBERS_MAX));
            let label = match &*file.layout.regions().name {
                "" => format!("cluster {}", file.cluster),
                name => format!("region {name}"),
            };
            let candidates =
                addresses.map(|address| nodes.single_node_client(address)).collect::<Result<_, _>>()?;
            clusters.push(Cluster { id: file.cluster.to_string(), label, candidates });
        }
        Ok(Survey { clusters })
    }

    /// Fails unless every cluster responds, and `files` covers all linked regions.
    pub(crate) async fn check_cluster(&mut self, files: &Files) -> Result<(), Failure> {
        let given: Vec<String> =
            files.clusters().iter().map(|file| file.layout.region_id().to_string()).collect();
        for cluster in &mut self.clusters {
            let unreachable = |reason| {
                Failure::failed(format!(
                    "{reason}: name one of its nodes with --node, or add --force if all are stopped"
                ))
            };
            let status = cluster.overview().await.map_err(unreachable)?.local;
            let mut linked = status.regions.iter().filter(|region| region.link == Link::Linked);
            if let Some(region) = linked.find(|region| !given.contains(&region.id)) {
                return Err(Failure::failed(format!(
                    "region {} shares the secret, and would be cut off: name the directory with its cluster files too",
                    region.name
                )));
            }
        }
        Ok(())
    }

    /// Waits until all running nodes admit peers with this secret.
    pub(super) async fn await_secret(&mut self, secret: &Secret, limit: Duration) -> Progress {
        let id = secret_id(secret);
        self.wait(limit, |loaded| loaded.id == id || loaded.next.as_ref() == Some(&id)).await
    }

    /// Waits until all running nodes have exactly these secrets, and no connection that was authenticated with another.
    pub(super) async fn await_secrets(&mut self, secrets: &Secrets, limit: Duration) -> Progress {
        let (id, next) = (secret_id(&secrets.current), secrets.next.as_ref().map(secret_id));
        self.wait(limit, |loaded| loaded.id == id && loaded.next == next && loaded.closing == 0).await
    }

    async fn wait(&mut self, limit: Duration, is_ready: impl Fn(&status::Secret) -> bool) -> Progress {
        let deadline = Instant::now() + limit;
        loop {
            let mut progress = Progress::default();
            for cluster in &mut self.clusters {
                match cluster.overview().await {
                    Ok(overview) => overview.nodes.iter().for_each(|node| progress.add(node, &is_ready)),
                    Err(reason) => progress.waiting.push(reason),
                }
            }
            if progress.waiting.is_empty() || Instant::now() >= deadline {
                return progress;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}

impl Cluster {
    /// Returns the overview of the first member that answers.
    async fn overview(&mut self) -> Result<Overview, String> {
        let mut first_error = None;
        for (index, client) in self.candidates.iter().enumerate() {
            let overview = client.compact_overview().await.map_err(|error| error.to_string());
            match overview.and_then(|json| parse::<Overview>(&json).map_err(|e| e.message().to_owned())) {
                Ok(overview) if self.is_from_member(&overview) => {
                    self.candidates.swap(0, index);
                    return Ok(overview);
                }
                Ok(_) => {}
                Err(error) => first_error = first_error.or(Some(format!(" ({error})"))),
            }
        }
        Err(format!("no node of {} can be asked{}", self.label, first_error.unwrap_or_default()))
    }

    fn is_from_member(&self, overview: &Overview) -> bool {
        overview.local.cluster == self.id && overview.nodes.iter().any(|node| node.described.is_self)
    }
}

impl Progress {
    fn add(&mut self, node: &NodeOverview, is_ready: impl Fn(&status::Secret) -> bool) {
        let (name, loaded) = (&node.name, node.status.as_ref().map(|status| &status.secret));
        let obstacle = match loaded {
            None if node.state == State::Down => return self.down.push(name.clone()),
            None => format!("cannot be asked ({})", node.error.as_deref().unwrap_or("it does not answer")),
            Some(loaded) if is_ready(loaded) => return,
            Some(status::Secret { error: Some(error), .. }) => {
                format!("cannot load its file ({error})")
            }
            Some(loaded) if loaded.closing > 0 => "is closing the connections of the old secret".to_owned(),
            Some(_) => "has not loaded the latest file".to_owned(),
        };
        self.waiting.push(format!("{name} {obstacle}"));
    }
}

/// How many of a cluster's first members are tried.
const FIRST_MEMBERS_MAX: usize = 8;
const POLL_INTERVAL: Duration = Duration::from_millis(250);
