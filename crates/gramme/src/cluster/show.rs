//! `gramme cluster show`: prints the contents of a cluster file.

use clap::Args;
use gramme_cli::failure::Failure;
use gramme_cli::natural;
use gramme_cli::output::{counted, lines, print_json, print_text, table};
use gramme_core::{Layout, Member};
use gramme_server::cluster_file::{ClusterFile, secret_id};
use serde_json::{Value as Json, json};
use std::path::PathBuf;

#[derive(Args)]
#[command(after_help = "Example:\n  gramme cluster show shop/n1/cluster.gramme")]
pub(super) struct Show {
    /// The cluster file
    file: PathBuf,
    /// Print as JSON
    #[arg(long)]
    json: bool,
}

impl Show {
    pub(super) fn run(self) -> Result<(), Failure> {
        let file = ClusterFile::read(&self.file).map_err(|e| Failure::failed(e.to_string()))?;
        let (current, next) = (secret_id(&file.secrets.current), file.secrets.next.as_ref().map(secret_id));
        if self.json {
            let mut json = as_json(&file);
            json["secret"] = json!({ "id": current, "next": next });
            return print_json(&json);
        }
        print(&file)?;
        let rotation = next.map(|next| format!(", which {next} is about to replace")).unwrap_or_default();
        print_text(&format!("\nsecret {current}{rotation}"))
    }
}

pub(super) fn print(file: &ClusterFile) -> Result<(), Failure> {
    let layout = &file.layout;
    print_text(&format!(
        "cluster {}  layout {} ({})\n{}, N={}, {} partitions, {} of each on distinct nodes\n",
        file.cluster,
        layout.version(),
        layout.hash(),
        counted(layout.members().len() as u64, "node", "nodes"),
        layout.n(),
        layout.partitions(),
        counted(layout.n() as u64, "copy", "copies"),
    ))?;
    for other in layout.regions().current() {
        let (name, addresses) = (&layout.regions().name, other.addresses.join(", "));
        print_text(&format!("region {name}; it looks for region {} at {addresses}\n", other.name))?;
    }
    let mut table = table(["NODE", "ID", "ZONE", "WEIGHT", "SHARE", "PARTITIONS", "PEERS", "HTTP"]);
    for member in natural::sorted(layout.members(), |member| &member.name) {
        let slots = layout.slots_of(member.id);
        table.add_row([
            member.name.clone(),
            member.id.to_string(),
            member.zone.clone(),
            member.weight.to_string(),
            share(layout, slots),
            slots.to_string(),
            member.address.clone(),
            member.http.clone(),
        ]);
    }
    print_text(&lines(&table))
}

pub(super) fn as_json(file: &ClusterFile) -> Json {
    let layout = &file.layout;
    let members: Vec<Json> = by_name(layout)
        .into_iter()
        .map(|m| {
            json!({
                "id": m.id.to_string(), "name": m.name, "address": m.address, "http": m.http,
                "zone": m.zone, "weight": m.weight, "partitions": layout.slots_of(m.id),
            })
        })
        .collect();
    let mut json = json!({
        "cluster": file.cluster.to_string(),
        "layout": layout.version(),
        "hash": layout.hash().to_string(),
        "n": layout.n(),
        "partitions": layout.partitions(),
        "members": members,
    });
    if !layout.regions().is_empty() {
        let others = layout.regions().current();
        json["region"] = json!(layout.regions().name);
        json["regions"] = others
            .map(|other| json!({ "id": other.id.to_string(), "name": other.name, "addresses": other.addresses }))
            .collect();
    }
    json
}

fn by_name(layout: &Layout) -> Vec<&Member> {
    let mut members: Vec<&Member> = layout.members().iter().collect();
    members.sort_by(|a, b| a.name.cmp(&b.name));
    members
}

/// Returns a member's share of all copies.
fn share(layout: &Layout, slots: usize) -> String {
    format!("{:.1}%", slots as f64 * 100.0 / (layout.partitions() * layout.n()) as f64)
}
