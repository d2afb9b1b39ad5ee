//! `gramme restore`: writes the records of a backup to a cluster.
//!
//! In the cluster that the backup came from, and in any region that it has been linked with, nodes merge the records like late copies of the
//! original writes, sent with an empty frontier. So values that were overwritten or deleted after the backup do not come back, and a second
//! restore changes nothing.
//!
//! In any other cluster the records' dots mean nothing, so `--anew` stores their values as new writes, to keys that have no value.
//!
//! `--overwrite` undoes a bad deployment: it replaces the current values with those of the backup, as new writes. It needs `--yes`, and
//! otherwise only prints which keys would change. `--at`, `--exact`, `--into` and `--undo` imply it.

mod keys;
mod pass;
mod selection;
mod settings;
mod state;
mod summary;
mod undo;

use super::dir::{BackupDir, age};
use super::history::Live;
use super::manifest::Manifest;
use super::timeline::Timeline;
use super::timeline::choice::{AT, BACKUP, Effect};
use super::times::{UserTime, Window};
use super::users::{self, RestoredUsers};
use super::{BackupSelector, no_backup_in};
use clap::{ArgGroup, Args};
use gramme_api::status::Status;
use gramme_cli::failure::Failure;
use gramme_cli::nodes::Nodes;
use gramme_cli::output::remark;
use gramme_client::{Back, Client, RowOrigin};
use gramme_core::history::encode;
use pass::Sending;
use selection::{Selection, SelectionFlags};
use settings::{Modes, RestoredSettings, Restorer, strict_name};
use state::{SavedState, timeline_of};
use std::collections::BTreeMap;
use std::time::Instant;
use summary::Summary;

#[derive(Args)]
#[command(
    group = ArgGroup::new("replacing").multiple(true).args(["overwrite", "at", "exact", "into", "undo"]),
    after_help = "Examples:\n  gramme restore /backups/shop\n  gramme restore /backups/shop --undo 14:05..14:20\n  gramme restore /backups/shop --at '10 minutes ago' --exact\n  gramme restore /backups/shop --at 14:05 --bucket carts --into old\n  gramme restore /backups/shop --backup 20261122T080000Z --bucket carts\n  gramme restore /backups/shop --anew --node http://other:7400\n  gramme restore /backups/shop --overwrite --bucket carts --prefix user/ --yes\n\nIt takes the newest state, or the last one before the cluster has lost data. Without further flags, nothing comes back that was overwritten or deleted since."
)]
pub struct Restore {
    #[command(flatten)]
    which: BackupSelector,
    #[command(flatten)]
    selection: SelectionFlags,
    /// Store the values as new writes, in keys that have no value. Use this for another cluster, or to bring back deleted values
    #[arg(long)]
    anew: bool,
    /// Overwrite the current values, to undo later writes; without --yes, only print which keys would change
    #[arg(long, conflicts_with = "anew")]
    overwrite: bool,
    /// Go back to the last restore point up to this time, such as "10 minutes ago", 14:05 or "2026-11-22 14:05"; implies --overwrite, unless with --anew
    #[arg(long, value_name = "TIME", conflicts_with = "backup", value_parser = UserTime::parse)]
    at: Option<UserTime>,
    /// Also delete the keys that did not exist then; implies --overwrite
    #[arg(long, conflicts_with = "anew")]
    exact: bool,
    /// Revert the keys that changed between two times, such as 14:05..14:20, unless they were written since; implies --overwrite
    #[arg(long, value_name = "FROM..TO", conflicts_with_all = ["backup", "at", "anew", "exact", "into"], value_parser = Window::parse)]
    undo: Option<Window>,
    /// Confirm --overwrite
    #[arg(long, requires = "replacing")]
    yes: bool,
    /// Print the result as JSON, and no progress
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    nodes: Nodes,
}

/// The cluster that is restored, and the states that it can be restored from.
struct Context<'c> {
    client: &'c Client,
    status: Status,
    /// A cluster that cannot tell may still take rows.
    live: Result<Live, Failure>,
    dir: BackupDir,
    timeline: Timeline,
    selection: Selection,
    began: Instant,
}

impl Restore {
    pub fn run(self) -> Result<(), Failure> {
        let selection = self.selection.read()?;
        self.nodes.clone().with_client(|client| async move { self.restore(&client, selection).await })
    }

    async fn restore(self, client: &Client, selection: Selection) -> Result<(), Failure> {
        if let Some(into) = &selection.into {
            // The cluster refuses a name that only looks like that of a Redis database.
            client.bucket(into).await?;
        }
        let (began, status, dir) =
            (Instant::now(), super::status(client).await?, BackupDir::open(&self.which.dir)?);
        let time = self.at.as_ref().or(self.undo.as_ref().map(|window| &window.from));
        let named = self.which.backup.as_deref().or(time.map(|time| &*time.text));
        let timeline = timeline_of(&dir, named, &status)?;
        let live = Live::read(client).await;
        let context = Context { client, status, live, dir, timeline, selection, began };
        match &self.undo {
            Some(window) => self.undo(&context, window).await,
            None => self.bring_back(&context).await,
        }
    }

    async fn bring_back(&self, context: &Context<'_>) -> Result<(), Failure> {
        let Context { client, status, timeline, selection, .. } = context;
        let (position, state) = self.choose(context)?;
        let (manifest, mode, sending) = (&state.backup.manifest, self.mode(), self.sending(client));
        self.check(status, manifest)?;
        // Without the cluster's time, expired rows are sent too, and the cluster deletes their keys.
        let (modes, now_ms) =
            (Modes::read(client).await?, context.live.as_ref().map_or(0, |live| live.time_ms));
        let saved_keys = keys::survey(&state, selection, &sending, self.exact.then_some((&modes, now_ms)))?;

        // Restore users first, because a cluster without users may be open to everybody.
        let is_dry_run = mode == Back::Look;
        let users =
            users::restore(client, &self.nodes, &state.backup, selection.is_everything(), is_dry_run).await?;
        let restorer = Restorer {
            client,
            status,
            is_foreign: !is_own(status, manifest),
            is_dry_run,
            is_quiet: self.json,
        };
        let settings = restorer.restore(manifest, selection).await?;
        let deleted = match self.exact {
            true => Some(keys::delete_others(selection, &sending, &settings, &saved_keys).await?),
            false => None,
        };
        let origin =
            origin_of(&state, &settings).filter(|_| can_merge(status, manifest) && selection.into.is_none());
        let saved_keys = self.exact.then_some(&saved_keys);
        let count = keys::write_rows(&state, selection, &sending, (&settings, origin), saved_keys).await?;

        let is_point = state.is_point() || self.at.is_some();
        let label = position.filter(|_| is_point).map(|position| timeline.label(position));
        let summary = Summary {
            title: label
                .as_ref()
                .filter(|_| state.time_ms().is_some())
                .map_or(state.title(), |time| format!("restore point {time}")),
            backup: &manifest.name,
            time_ms: state.time_ms(),
            // A relative time, or none, may lead to another point by then.
            again: label.filter(|_| self.which.backup.is_none()).map(|label| format!("{AT}{label}")),
            until_ms: None,
            mode,
            count: count.with_deletes(deleted),
            settings,
            users,
            seconds: context.began.elapsed().as_secs_f64(),
        };
        summary.report(self.json)?;
        match position
            .filter(|_| selection.is_everything() && !is_dry_run && status.cluster == manifest.cluster)
        {
            Some(position) => self.settle(context, position).await,
            None => Ok(()),
        }
    }

    /// Also returns its position in the timeline, unless somebody has renamed its backup.
    fn choose(&self, context: &Context<'_>) -> Result<(Option<usize>, SavedState), Failure> {
        let Context { dir, timeline, live, .. } = context;
        let position = match (&self.which.backup, &self.at) {
            (Some(name), _) => match timeline.named(name, None) {
                // The partitions before a missing file can still be restored.
                Some(position) if age(name).is_some() => position,
                Some(position) => timeline.sound(position, BACKUP)?,
                None => return Ok((None, SavedState::open(&self.which, dir, name, Vec::new())?)),
            },
            (_, Some(at)) => timeline.at(dir, at, AT)?,
            _ => {
                let known = live.as_ref().ok().map(|live| live.writes.known());
                let effect =
                    if self.mode() == Back::Joined { Effect::Merges(known.as_ref()) } else { Effect::Writes };
                timeline.newest(dir, effect)?.ok_or_else(|| no_backup_in(dir))?
            }
        };
        let state = self.open(context, position)?;
        match (&self.at, state.time_ms()) {
            _ if self.json => {}
            (Some(at), Some(time_ms)) => {
                let (meant, found) = (at.show(at.ms), at.show(time_ms));
                remark(&format!("--at means {meant}. The last restore point up to then is of {found}."));
            }
            _ if self.which.backup.is_none() && timeline.is_before_loss(position) => {
                remark(&format!(
                    "The cluster has lost data after {}, so that is restored, and not a newer state.",
                    state.title()
                ));
            }
            _ => {}
        }
        Ok((Some(position), state))
    }

    fn open(
        &self,
        Context { dir, timeline, .. }: &Context<'_>,
        position: usize,
    ) -> Result<SavedState, Failure> {
        SavedState::open(&self.which, dir, &timeline.backup(position).name, timeline.points(position))
    }

    /// Tells the cluster which lost writes the restore has made up for, so that later backups no longer count them as lost.
    async fn settle(&self, context: &Context<'_>, position: usize) -> Result<(), Failure> {
        let mut writes = context.timeline.settled_by(&context.dir, position, self.exact)?;
        if let Ok(live) = &context.live {
            writes = writes.beyond(&live.writes.known());
        }
        if !writes.is_empty()
            && let Err(error) = context.client.settle_writes(encode(&[&writes]).into()).await
        {
            remark(&format!(
                "The keys are restored, but the cluster could not record that ({error}). Repeat the restore later, or backups will go on reporting the loss."
            ));
        }
        Ok(())
    }

    async fn undo(&self, context: &Context<'_>, Window { from, to }: &Window) -> Result<(), Failure> {
        let Context { client, status, dir, timeline, selection, .. } = context;
        let first = timeline.at(dir, from, "a window from ")?;
        let last = timeline.end_of_window(dir, first, to)?;
        let window = format!("{}..{}", timeline.label(first), timeline.label(last));
        if self.yes && timeline.distance_ms(first, from).max(timeline.distance_ms(last, to)) > WIDENING_MS_MAX
        {
            return Err(Failure::failed(format!(
                "the nearest restore points make that window much longer: to undo all that lies between them, pass --undo {window}"
            )));
        }
        let (before, after) = (self.open(context, first)?, self.open(context, last)?);
        let manifest = &before.backup.manifest;
        if !is_own(status, manifest) {
            return Err(Failure::usage(format!(
                "backup {} is from another cluster, so none of its changes can be undone here",
                manifest.name
            )));
        }
        let now_ms = context.live.as_ref().map_err(|failure| Failure::failed(failure.message()))?.time_ms;
        let (modes, sending) = (Modes::read(client).await?, self.sending(client));
        let (count, deleted) = undo::undo([&before, &after], selection, &sending, (&modes, now_ms)).await?;
        let summary = Summary {
            title: format!("window {window}"),
            backup: &manifest.name,
            time_ms: before.time_ms(),
            until_ms: Some(after.time_ms().unwrap_or(to.ms)),
            again: Some(format!("--undo {window}")),
            mode: self.mode(),
            count: count.with_deletes(Some(deleted)),
            settings: RestoredSettings::default(),
            users: RestoredUsers::default(),
            seconds: context.began.elapsed().as_secs_f64(),
        };
        summary.report(self.json)
    }

    fn sending<'c>(&self, client: &'c Client) -> Sending<'c> {
        let has_tags = self.undo.is_some();
        Sending { client, mode: self.mode(), is_exact: self.exact || has_tags, has_tags, is_json: self.json }
    }

    fn mode(&self) -> Back {
        let is_implied =
            self.exact || self.at.is_some() || self.selection.into.is_some() || self.undo.is_some();
        match (self.anew, self.overwrite || is_implied, self.yes) {
            (true, ..) => Back::Anew,
            (_, true, true) => Back::Over,
            (_, true, false) => Back::Look,
            _ => Back::Joined,
        }
    }

    /// Checks whether this cluster can merge the backup's records.
    fn check(&self, status: &Status, manifest: &Manifest) -> Result<(), Failure> {
        let (cluster, partitions) = (&status.cluster, status.layout.partitions);
        if can_merge(status, manifest) {
            return Ok(());
        }
        if self.mode() != Back::Joined {
            if !self.anew {
                remark(&format!(
                    "Backup {} is from another cluster, {}. This is {cluster}.",
                    manifest.name, manifest.cluster
                ));
            }
            return Ok(());
        }
        Err(Failure::usage(format!(
            "backup {} is from cluster {} with {} partitions, but this is cluster {cluster} with {partitions}, so their version histories cannot be merged: add --anew to restore the values as new writes, to keys that have no value",
            manifest.name, manifest.cluster, manifest.partitions
        )))
    }
}

/// Returns what the cluster must know about the rows, unless no bucket is strict or was so.
fn origin_of(state: &SavedState, settings: &RestoredSettings) -> Option<RowOrigin> {
    let manifest = &state.backup.manifest;
    let mut strict =
        BTreeMap::from_iter(manifest.buckets.iter().filter_map(strict_name).map(|name| (name, None)));
    strict.extend(manifest.groups.iter().map(|(name, group)| (name.clone(), Some(group.clone()))));
    let is_needed = !strict.is_empty() || !settings.strict.is_empty();
    is_needed.then(|| RowOrigin { backup: state.rows_id(), rows: Vec::new(), strict })
}

/// Whether the dots of a backup's records mean the same in this cluster.
fn can_merge(status: &Status, backup: &Manifest) -> bool {
    is_own(status, backup) && status.layout.partitions == u64::from(backup.partitions)
}

/// Whether a backup is from this cluster, or from a region that it has been linked with.
fn is_own(status: &Status, backup: &Manifest) -> bool {
    status.cluster == backup.cluster
        || backup.region.as_ref().is_some_and(|region| status.regions_ever_linked.contains(region))
}

/// How far each end of a window may move to reach a restore point, unless the user has seen that in a preview.
const WIDENING_MS_MAX: u64 = 120_000;
