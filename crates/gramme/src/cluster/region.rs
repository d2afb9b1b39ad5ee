//! `gramme cluster region`: stages a change of the link with another region. It takes effect after `gramme cluster commit`, like any other
//! change of the ring.

use super::stage::StageOptions;
use clap::{Args, Subcommand};
use gramme_api::requests::{RegionAction, RingChange};
use gramme_cli::failure::Failure;

#[derive(Args)]
#[command(
    after_help = "Examples:\n  gramme cluster region add eu\n  gramme cluster plan\n  gramme cluster commit 8f3c01d2\n\nEach command changes only the region whose node it contacts. `gramme cluster init --region` creates a region, and `gramme status` shows the links."
)]
pub(super) struct Region {
    #[command(subcommand)]
    action: Action,
}

#[derive(Subcommand)]
enum Action {
    /// Stage linking a new region: all data goes there, and from then on every write
    #[command(after_help = "Example:\n  gramme cluster region add eu")]
    Add(Target),
    /// Stage parking a region that will be away for long, so that tombstones no longer wait for it
    #[command(after_help = "Example:\n  gramme cluster region park eu")]
    Park(Target),
    /// Stage linking a parked region again
    #[command(after_help = "Example:\n  gramme cluster region return eu")]
    Return(Target),
    /// Stage removing a region permanently
    #[command(
        after_help = "Examples:\n  gramme cluster region remove eu\n  gramme cluster region remove eu --lost      it is gone for good"
    )]
    Remove {
        #[command(flatten)]
        target: Target,
        /// Remove it although it is not connected: writes that only it has are abandoned
        #[arg(long)]
        lost: bool,
    },
}

#[derive(Args)]
struct Target {
    /// The other region, by name or id; `gramme status` lists them
    #[arg(value_name = "NAME")]
    region: String,
    #[command(flatten)]
    how: StageOptions,
}

impl Region {
    pub(super) fn run(self) -> Result<(), Failure> {
        let (target, action, lost) = match self.action {
            Action::Add(target) => (target, RegionAction::Add, false),
            Action::Park(target) => (target, RegionAction::Park, false),
            Action::Return(target) => (target, RegionAction::Return, false),
            Action::Remove { target, lost } => (target, RegionAction::Remove, lost),
        };
        target.how.stage(RingChange::Region { region: target.region, action, lost })
    }
}
