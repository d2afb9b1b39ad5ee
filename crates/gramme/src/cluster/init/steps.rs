//! The next steps that `gramme cluster init` prints for the operator.

use super::list::NodeSpec;
use super::operator::{OPERATOR, profile_path, shell_quote};
use crate::cluster::cert::for_scp;
use std::path::Path;

/// Returns the commands that start a new cluster.
pub(super) fn to_start(out: &Path, nodes: &[NodeSpec]) -> String {
    format!(
        "{}\n\nCheck the cluster's status:\n\n  . {}\n  gramme status",
        to_deploy(out, nodes),
        shell_profile(out)
    )
}

/// Returns the commands that bring the nodes of a new cluster to their machines.
pub(super) fn to_deploy(out: &Path, nodes: &[NodeSpec]) -> String {
    format!(
        "\n{operator} stays with you. Keep it safe: its keys can issue certificates and add nodes to this cluster.\n\n\
         Install gramme on each machine. Then copy each node's directory, and start it:\n\n{copy}",
        operator = out.join(OPERATOR).display(),
        copy = deploy_commands(out, nodes).trim_end(),
    )
}

/// Returns the commands that make new nodes join.
pub(super) fn to_join(out: &Path, nodes: &[NodeSpec]) -> String {
    let joins: String = nodes.iter().map(|node| format!("  gramme cluster join {}\n", node.name)).collect();
    format!(
        "Install gramme on the machine. Then copy the directory, and start the node:\n\n{copy}\n\
         Make it a member:\n\n  . {profile}\n{joins}  gramme cluster plan\n\n\
         The last command shows what would move, and the command that does it.",
        copy = deploy_commands(out, nodes),
        profile = shell_profile(out),
    )
}

/// Returns the commands that copy each node's directory and start the node.
fn deploy_commands(out: &Path, nodes: &[NodeSpec]) -> String {
    let copy = |node: &NodeSpec| {
        let host = node.host();
        format!(
            "  scp {from}/* root@{to}:/etc/gramme/\n  \
             ssh root@{host} 'chown gramme: /etc/gramme/* && systemctl enable --now gramme'\n",
            from = shell_quote(&out.join(&node.name)),
            to = for_scp(host),
        )
    };
    nodes.iter().map(copy).collect()
}

/// Returns the profile's path for the shell's `.` command, which would search `PATH` for a name without a slash.
fn shell_profile(out: &Path) -> String {
    let path = profile_path(out);
    shell_quote(&path)
}
