//! Writes gauges into a file for the textfile collector of Prometheus's node exporter.

use gramme_cli::failure::Failure;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

/// Replaces the file atomically. Everybody may read it, since the exporter runs as another user.
pub(super) fn write(path: &Path, gauges: &[(&str, u64)]) -> Result<(), Failure> {
    let text = String::from_iter(gauges.iter().map(|(name, value)| format!("{name} {value}\n")));
    let partial = path.with_added_extension("partial");
    fs::write(&partial, text)
        .and_then(|()| fs::set_permissions(&partial, fs::Permissions::from_mode(0o644)))
        .and_then(|()| fs::rename(&partial, path))
        .map_err(|e| Failure::io("cannot write", path, &e))
}
