//! `gramme backup list`: shows the backups and restore points in a directory, and which of them lack files. It checks only file sizes;
//! `gramme backup verify` reads the contents.

use super::dir::BackupDir;
use super::listed::ListedBackup;
use super::location::Location;
use super::manifest::Manifest;
use super::no_backup_in;
use clap::Args;
use gramme_cli::failure::Failure;
use gramme_cli::output::{grouped, lines_hiding, print_json, print_line, remark, table};
use gramme_text::time::iso;
use serde_json::json;

#[derive(Args)]
pub(super) struct List {
    /// The directory of the backups, or s3://BUCKET/PREFIX
    #[arg(value_parser = Location::parser())]
    dir: Location,
    /// Print as JSON
    #[arg(long)]
    json: bool,
}

impl List {
    pub(super) fn run(self) -> Result<(), Failure> {
        let backup_dir = BackupDir::open(&self.dir)?;
        let backups = ListedBackup::all(&backup_dir)?;
        if backups.is_empty() && !self.json {
            return Err(no_backup_in(&backup_dir));
        }
        let mut rows = table([
            "NAME",
            "RECORDS",
            "BYTES",
            "PARTITIONS",
            "REUSED",
            "CLUSTER",
            "ENCRYPTED",
            "SNAPSHOT",
            "STATE",
        ]);
        let (mut all, mut problems, mut ranges) = (Vec::new(), Vec::new(), Vec::new());
        for ListedBackup { name, manifest, problem, points } in &backups {
            let manifest = manifest.as_ref();
            let state = if problem.is_some() { "broken" } else { "complete" };
            let snapshot =
                manifest.and_then(|manifest| manifest.snapshot).map(|snapshot| iso(snapshot.time_ms));
            let times = Vec::from_iter(points.restorable.iter().map(|point| iso(point.snapshot.time_ms)));
            if let (Some(first), Some(last), None) = (&snapshot, times.last(), problem) {
                ranges.push(format!(
                    "{} restore points from {first} to {last}",
                    grouped(1 + times.len() as u64)
                ));
            }
            let column = |text: fn(&Manifest) -> String| manifest.map_or("-".to_string(), text);
            rows.add_row([
                name.to_string(),
                column(|manifest| grouped(manifest.records())),
                column(|manifest| grouped(manifest.bytes())),
                column(|manifest| manifest.partitions.to_string()),
                column(|manifest| manifest.reused().to_string()),
                column(|manifest| manifest.cluster.clone()),
                column(|manifest| if manifest.encryption.is_some() { "yes" } else { "no" }.to_owned()),
                column(|manifest| if manifest.snapshot.is_some() { "yes" } else { "no" }.to_owned()),
                state.to_string(),
            ]);
            all.push(json!({
                "backup": name,
                "records": manifest.map(Manifest::records),
                "bytes": manifest.map(Manifest::bytes),
                "partitions": manifest.map(|manifest| manifest.partitions),
                "reused": manifest.map(Manifest::reused),
                "cluster": manifest.map(|manifest| &manifest.cluster),
                "recipients": manifest.map(Manifest::recipients),
                "snapshot": snapshot,
                "points": times,
                "points_problem": points.problem(),
                "lost_after": manifest.map(Manifest::lost_after),
                "state": state,
                "problem": problem,
            }));
            let of_points = points.problem().map(|problem| format!("backup {name}: {problem}"));
            problems.extend(
                problem
                    .as_ref()
                    .map(|problem| format!("backup {name} cannot be restored: {problem}"))
                    .or(of_points),
            );
            problems.extend(manifest.iter().flat_map(|manifest| manifest.lost_after()).map(|time| {
                format!("backup {name} lacks data that the cluster had at {time}, and has lost since")
            }));
        }
        if self.json {
            return print_json(&all.into());
        }
        print_line(&lines_hiding(&rows, &["PARTITIONS", "REUSED", "CLUSTER", "ENCRYPTED"]))?;
        ranges.iter().try_for_each(|range| print_line(range))?;
        problems.iter().for_each(|problem| remark(problem));
        Ok(())
    }
}
