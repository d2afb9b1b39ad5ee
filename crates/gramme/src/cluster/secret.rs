//! `gramme cluster secret`: [rotates](gramme_core::secrets) the cluster secret. It changes cluster files, which the nodes reload, and asks
//! the nodes what they have loaded. The new secret never travels over a connection that the old one protects.

pub(super) mod files;
pub(super) mod survey;

use clap::{Args, Subcommand};
use files::Files;
use gramme_cli::failure::Failure;
use gramme_cli::nodes::{Nodes, runtime};
use gramme_cli::output::{print_json, print_text};
use gramme_core::secrets::Secrets;
use gramme_server::cluster_file::{random_secret, secret_id};
use serde_json::json;
use std::path::PathBuf;
use std::time::Duration;
use survey::{Progress, Survey};

#[derive(Args)]
#[command(
    after_help = "Example:\n  gramme cluster secret begin shop      then copy cluster.gramme to each node\n  gramme cluster secret finish shop     and copy it again\n\nNodes load the file without a restart. Either step can be repeated. With regions, name the directories of all of them. docs/three-machines.md has the procedure."
)]
pub(super) struct Secret {
    #[command(subcommand)]
    action: Action,
}

#[derive(Subcommand)]
enum Action {
    /// Add a new secret to the cluster files; nodes that load them accept both
    #[command(after_help = "Example:\n  gramme cluster secret begin shop")]
    Begin(Step),
    /// Retire the old secret, once all running nodes have the new one
    #[command(after_help = "Example:\n  gramme cluster secret finish shop --wait")]
    Finish(Step),
}

#[derive(Args)]
struct Step {
    /// Cluster files, or directories that have some in them or in a subdirectory
    #[arg(value_name = "PATH", required = true)]
    paths: Vec<PathBuf>,
    /// Wait up to a minute until all running nodes have loaded the changed files, and fail if they do not
    #[arg(long)]
    wait: bool,
    /// Change the files even if nodes cannot be asked or are not ready; those that are left behind lose their peers
    #[arg(long)]
    force: bool,
    /// Print as JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    nodes: Nodes,
}

impl Secret {
    pub(super) fn run(self) -> Result<(), Failure> {
        let (Action::Begin(step) | Action::Finish(step)) = &self.action;
        let files = Files::find(&step.paths)?;
        let mut survey = Survey::new(&step.nodes, &files)?;
        runtime()?.block_on(async {
            let secrets = match &self.action {
                Action::Begin(step) => step.begin(&files, &mut survey).await?,
                Action::Finish(step) => step.finish(&files, &mut survey).await?,
            };
            files.write(secrets)?;
            let progress = survey.await_secrets(&secrets, if step.wait { WAIT_MAX } else { Duration::ZERO }).await;
            if step.wait && !progress.waiting.is_empty() {
                return Err(Failure::failed(format!(
                    "the cluster files are changed, but {}: copy the files to those nodes, and run this command again",
                    progress.waiting.join("; ")
                )));
            }
            step.report(&files, &secrets, &progress)
        })
    }
}

impl Step {
    /// Returns the secrets after the first step.
    async fn begin(&self, files: &Files, survey: &mut Survey) -> Result<Secrets, Failure> {
        if !self.force {
            survey.check_cluster(files).await?;
        }
        let next =
            random_secret().map_err(|e| Failure::failed(format!("no secret could be generated: {e}")))?;
        Ok(files.secrets.begin_rotation(next))
    }

    /// Returns the secrets after the second step.
    async fn finish(&self, files: &Files, survey: &mut Survey) -> Result<Secrets, Failure> {
        let Some(next) = files.secrets.next else {
            let not_begun =
                || Failure::failed("no rotation has begun: run `gramme cluster secret begin` first");
            return files.secrets.previous.map(|_| files.secrets).ok_or_else(not_begun);
        };
        if !self.force {
            survey.check_cluster(files).await?;
            let waiting = survey.await_secret(&next, RELOAD_MAX).await.waiting;
            if !waiting.is_empty() {
                return Err(Failure::failed(format!(
                    "nothing was changed, because {}: copy the cluster files to those nodes, and run this command again",
                    waiting.join("; ")
                )));
            }
        }
        Ok(files.secrets.finish_rotation())
    }

    fn report(&self, files: &Files, secrets: &Secrets, progress: &Progress) -> Result<(), Failure> {
        let (current, next) = (secret_id(&secrets.current), secrets.next.as_ref().map(secret_id));
        let paths: Vec<String> = files.paths().map(|path| path.display().to_string()).collect();
        let Progress { waiting, down } = progress;
        if self.json {
            return print_json(
                &json!({ "secret": current, "next": next, "files": paths, "waiting": waiting, "down": down }),
            );
        }
        let contents = match &next {
            Some(next) => format!("the old secret {current} and the new secret {next}"),
            None => format!("only the new secret {current}"),
        };
        let mut text = format!("These files admit peers with {contents}:\n  {}\n\n", paths.join("\n  "));
        text += match (waiting.is_empty(), next.is_some()) {
            (true, true) => "All running nodes have loaded them. Now run `gramme cluster secret finish`.",
            (true, false) => {
                "All running nodes have loaded them, and have closed the connections of the old secret."
            }
            (false, true) => {
                "Copy them to the nodes that do not read them from here, and then run `gramme cluster secret finish`."
            }
            (false, false) => {
                "Copy them to the nodes that do not read them from here. To confirm, run this command again with --wait."
            }
        };
        if !down.is_empty() {
            text += &format!(
                "\nThese nodes are down, and need the latest file when they return: {}.",
                down.join(", ")
            );
        }
        print_text(&text)
    }
}

/// How long a node may take to load a file that it already has, and to report that.
const RELOAD_MAX: Duration = Duration::from_secs(10);
const WAIT_MAX: Duration = Duration::from_secs(60);
