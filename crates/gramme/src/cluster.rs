//! `gramme cluster`: decides which nodes are members and what each stores. `init` does so once, before the first node
//! starts. Later changes are staged, planned and committed.

mod bootstrap;
pub(crate) mod cert;
mod commit;
mod controller;
mod follow;
mod history;
mod init;
mod plan;
mod region;
mod rekey;
mod resize;
mod secret;
pub(crate) mod seed;
mod show;
mod stage;
mod upgrade;

use bootstrap::Bootstrap;
use cert::Cert;
use clap::{Args, Subcommand};
use commit::{Commit, ForceCommit};
use controller::Controller;
use gramme_cli::failure::Failure;
use history::History;
use init::Init;
use plan::Plan;
use region::Region;
use rekey::Rekey;
use resize::Resize;
use secret::Secret;
use seed::Seed;
use show::Show;
use stage::{Abort, Clear, Copies, Join, Leave, Replace, Weight, Zone};
use upgrade::Upgrade;

#[derive(Args)]
#[command(
    after_help = "Examples:\n  gramme cluster init --nodes nodes.toml --out shop\n  gramme cluster show shop/n1/cluster.gramme\n\n  gramme cluster join n4           stage it; nothing is done yet\n  gramme cluster plan              what it would do\n  gramme cluster commit 8f3c01d2   by a prefix of its hash\n\nA new node starts with the cluster file of any member and an id of its own, and asks to join. On one machine, `gramme dev` does all this. `gramme status` shows the cluster's state."
)]
pub(crate) struct Cluster {
    #[command(subcommand)]
    action: Action,
}

#[derive(Subcommand)]
enum Action {
    /// Create a cluster: its id, its secret, its members and what each stores
    Init(Init),
    /// Write the files from which nodes form a cluster by themselves
    Seed(Seed),
    /// Start a new cluster without the members that have never run
    Bootstrap(Bootstrap),
    /// Create and renew the certificates of nodes, and show when they expire
    Cert(Cert),
    /// Rotate the cluster secret while the nodes run
    Secret(Secret),
    /// Replace the token, keys and CA that were stolen, in all directories
    Rekey(Rekey),
    /// Show what is in a cluster file
    Show(Show),
    /// Stage adding a node
    Join(Join),
    /// Stage removing a member, which hands over its data first
    Leave(Leave),
    /// Stage replacing a member with a new node
    Replace(Replace),
    /// Stage a new weight for a member
    Weight(Weight),
    /// Stage a new zone for a member
    Zone(Zone),
    /// Stage a new number of copies (N) for all data
    Copies(Copies),
    /// Stage linking, parking or removing another region
    Region(Region),
    /// Remove all staged changes
    Clear(Clear),
    /// Show what a commit of the staged changes would do
    Plan(Plan),
    /// Commit the plan with this hash
    Commit(Commit),
    /// Stage and commit what turns the members into a list of names
    Resize(Resize),
    /// Keep a Kubernetes StatefulSet at a number of members; the Helm chart runs this
    Controller(Controller),
    /// Abort the change in progress, and return to the layout that nodes read from
    Abort(Abort),
    /// Show all layouts so far
    History(History),
    /// Commit although a majority of the members is permanently lost
    ForceCommit(ForceCommit),
    /// Wait until every member runs the new release, and has migrated its data
    Upgrade(Upgrade),
}

impl Cluster {
    pub(crate) fn run(self) -> Result<(), Failure> {
        match self.action {
            Action::Init(init) => init.run(),
            Action::Seed(seed) => seed.run(),
            Action::Bootstrap(bootstrap) => bootstrap.run(),
            Action::Resize(resize) => resize.run(),
            Action::Controller(controller) => controller.run(),
            Action::Cert(cert) => cert.run(),
            Action::Secret(secret) => secret.run(),
            Action::Rekey(rekey) => rekey.run(),
            Action::Show(show) => show.run(),
            Action::Join(join) => join.run(),
            Action::Leave(leave) => leave.run(),
            Action::Replace(replace) => replace.run(),
            Action::Weight(weight) => weight.run(),
            Action::Zone(zone) => zone.run(),
            Action::Copies(copies) => copies.run(),
            Action::Region(region) => region.run(),
            Action::Clear(clear) => clear.run(),
            Action::Plan(plan) => plan.run(),
            Action::Commit(commit) => commit.run(),
            Action::Upgrade(upgrade) => upgrade.run(),
            Action::Abort(abort) => abort.run(),
            Action::History(history) => history.run(),
            Action::ForceCommit(commit) => commit.run(),
        }
    }
}
