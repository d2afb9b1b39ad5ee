//! Prepares a node that has only a name and `cluster.seed_file`, as all pods of a StatefulSet do: derives its cluster file, and finds its id.
//!
//! Invariant: a node without data starts only as a member that a living cluster has confirmed, or to ask that cluster to join, or once
//! *every* node in `cluster.seeds` has said that it has no data either. So empty disks never found a second cluster beside a living one.

mod choice;

use crate::cluster::cert::Secrecy;
use crate::cluster::cert::files::replace;
use choice::{Choice, Reply, choose, is_removal_confirmed, members};
use gramme_cli::api::parse;
use gramme_cli::failure::Failure;
use gramme_cli::new_cluster::{CLUSTER_FILE, random_node_id};
use gramme_cli::nodes::runtime;
use gramme_cli::output::remark;
use gramme_client::Client;
use gramme_core::{ClusterId, NodeId};
use gramme_server::cluster_file::ClusterFile;
use gramme_server::run::{Opening, WAITING};
use gramme_server::seed_file::SeedFile;
use gramme_server::settings::Settings;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::signal::unix::{SignalKind, signal};

/// Reads the cluster file that lies next to the seed file, and its path, or else derives one.
pub(crate) fn read_cluster(seed_file: &Path) -> Result<(ClusterFile, Option<PathBuf>), String> {
    let beside = seed_file.with_file_name(CLUSTER_FILE);
    match beside.exists() {
        true => ClusterFile::read(&beside).map(|file| (file, Some(beside))).map_err(|e| e.to_string()),
        false => SeedFile::read_cluster(seed_file).map(|file| (file, None)),
    }
}

/// Returns the settings with the node's id and cluster file, or `None` if the node was told to stop while it waited.
pub(super) fn prepare(settings: &Settings, seed_file: &Path) -> Result<Option<Settings>, Failure> {
    settings.check().map_err(|error| Failure::usage(error.0.join("\ngramme: ")))?;
    let (cluster, beside) = read_cluster(seed_file).map_err(Failure::usage)?;
    let has_data = gramme_server::has_store(&settings.data_dir);
    let node_id = match read_id(settings)?.filter(|_| has_data) {
        Some((owner, _)) if owner != cluster.cluster => {
            return Err(Failure::failed(format!(
                "{} belongs to cluster {owner}, but {} describes cluster {}: put back the seed that this node began with, or delete its data",
                settings.data_dir.display(),
                seed_file.display(),
                cluster.cluster
            )));
        }
        Some((_, id)) => id,
        None => {
            let Some(id) = runtime()?.block_on(find_id(settings, &cluster, has_data))? else {
                return Ok(None);
            };
            replace(&id_file(settings), format!("{} {id}\n", cluster.cluster).as_bytes(), Secrecy::Public)?;
            id
        }
    };
    if beside.is_none() && ClusterFile::read(&settings.cluster_file).ok().as_ref() != Some(&cluster) {
        replace(&settings.cluster_file, &cluster.encode(), Secrecy::OwnerOnly)?;
    }
    let cluster_file = beside.unwrap_or_else(|| settings.cluster_file.clone());
    Ok(Some(Settings { node_id, cluster_file, ..settings.clone() }))
}

/// Moves the data of a removed node aside, so that it asks to join when it is started again. A member must confirm that it needs none of it.
pub(super) fn retire(settings: &Settings) -> Result<(), Failure> {
    if !is_removal_confirmed(&settings.node_id.to_string(), &runtime()?.block_on(ask_seeds(settings))?) {
        return Err(Failure::failed(
            "this node was removed, but no member confirms that yet: start it again",
        ));
    }
    let (data, aside) = (&settings.data_dir, settings.data_dir.with_added_extension("removed"));
    let moved = match std::fs::remove_dir_all(&aside) {
        Err(e) if e.kind() != ErrorKind::NotFound => Err(e),
        _ if data.exists() => std::fs::rename(data, &aside),
        _ => Ok(()),
    };
    moved.map_err(|e| Failure::io("cannot move aside", data, &e))?;
    remark(&format!(
        "gramme: this node was removed, and has handed over its data, which is now in {}: at its next start it asks to join",
        aside.display()
    ));
    Ok(())
}

fn id_file(settings: &Settings) -> PathBuf {
    settings.data_dir.with_added_extension("id")
}

fn read_id(settings: &Settings) -> Result<Option<(ClusterId, NodeId)>, Failure> {
    let path = id_file(settings);
    let text = match std::fs::read_to_string(&path) {
        Err(e) if e.kind() == ErrorKind::NotFound => return Ok(None),
        text => text.map_err(|e| Failure::io("cannot read", &path, &e))?,
    };
    let ids =
        text.trim().split_once(' ').and_then(|(cluster, node)| cluster.parse().ok().zip(node.parse().ok()));
    let damaged = || {
        Failure::failed(format!(
            "{} is damaged: delete it, and the node asks the cluster for its id",
            path.display()
        ))
    };
    ids.map(Some).ok_or_else(damaged)
}

/// Asks the seeds until two polls in a row lead to the same choice. A node that is just starting does not respond for a moment.
async fn find_id(
    settings: &Settings,
    cluster: &ClusterFile,
    has_data: bool,
) -> Result<Option<NodeId>, Failure> {
    let mut terminate = signal(SignalKind::terminate())?;
    let _responder = Opening::before_start(settings, has_data).map_err(|e| Failure::failed(e.to_string()))?;
    let mut previous = None;
    loop {
        let replies = ask_seeds(settings).await?;
        let choice = choose(&settings.node_name, cluster.layout.members(), &replies, has_data);
        match (&choice, previous.as_ref() == Some(&choice)) {
            (&Choice::Take(node_id), true) => {
                if let Some(members) = members(&replies) {
                    gramme_server::note_members(&Settings { node_id, ..settings.clone() }, &members);
                }
                return Ok(Some(node_id));
            }
            (Choice::Join, true) => return random_node_id().map(Some),
            (Choice::Wait(reason), false) => remark(&format!("gramme: this node waits, since {reason}")),
            _ => {}
        }
        previous = Some(choice);
        tokio::select! {
            () = tokio::time::sleep(POLL_INTERVAL) => {}
            _ = terminate.recv() => return Ok(None),
        }
    }
}

/// Returns each seed's peer address and reply.
async fn ask_seeds(settings: &Settings) -> Result<Vec<(String, Reply)>, Failure> {
    let (mut builder, mut scheme) = (Client::builder(), "http");
    if let Some(token) = &settings.token {
        builder = builder.token(token.reveal());
    }
    if let Some(tls) =
        settings.tls.as_ref().filter(|_| settings.client_tls != gramme_server::settings::ClientTls::Off)
    {
        (builder, scheme) = (builder.ca_file(&tls.ca)?, "https");
    }
    let addresses = Vec::from_iter(
        settings.seeds.iter().map(|seed| format!("{scheme}://{}", http_address(settings, seed))),
    );
    let client = builder.without_asking(&addresses)?;
    let ask = |address: String| {
        let client = client.clone();
        tokio::spawn(async move {
            match client.layout_of(&address).await {
                Ok(json) => parse(&json).map_or(Reply::Silent, |layouts| Reply::Running(Box::new(layouts))),
                Err(error) if error.problem_type() == WAITING => Reply::Waiting,
                Err(error) if error.status().is_some() => Reply::Refused(error.to_string()),
                Err(_) => Reply::Silent,
            }
        })
    };
    let mut replies = Vec::new();
    for (seed, asking) in settings.seeds.iter().zip(Vec::from_iter(addresses.into_iter().map(ask))) {
        replies.push((seed.clone(), asking.await.unwrap_or(Reply::Silent)));
    }
    Ok(replies)
}

/// The ports of all nodes are as far apart as those of this one.
fn http_address(settings: &Settings, peer: &str) -> String {
    let port =
        |address: &str| address.rsplit(':').next().and_then(|port| port.parse::<i32>().ok()).unwrap_or(0);
    let host = peer.rsplit_once(':').map_or(peer, |(host, _)| host);
    format!("{host}:{}", port(peer) + port(&settings.http) - port(&settings.peer))
}

const POLL_INTERVAL: Duration = Duration::from_millis(500);
