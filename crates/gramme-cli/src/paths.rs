//! Validates path arguments. Taken literally, a URL such as `s3://shop/backups` would create a directory named `s3:`. `--dir=~/shop` would
//! create one named `~`, since a shell expands `~` only at the start of a word.

use clap::builder::{PathBufValueParser, TypedValueParser};
use std::path::{Path, PathBuf};

/// Returns a path parser that rejects URLs and an unexpanded `~`.
pub fn whole() -> impl TypedValueParser<Value = PathBuf> {
    PathBufValueParser::new().try_map(checked)
}

/// Rejects URLs and an unexpanded `~`.
pub fn checked(path: PathBuf) -> Result<PathBuf, &'static str> {
    match &path {
        url if is_url(url) => Err(NO_URL),
        home if home.starts_with("~") => {
            Err("the shell did not expand the ~: use a space instead of the =, or the full path")
        }
        _ => Ok(path),
    }
}

/// Whether a path begins with a URL scheme and `://`.
pub fn is_url(path: &Path) -> bool {
    path.to_string_lossy().split_once("://").is_some_and(|(scheme, _)| !scheme.contains('/'))
}

/// Whether a directory has entries other than those that file systems and tools leave in empty ones.
pub fn is_occupied(directory: &Path) -> bool {
    const STRAY: [&str; 6] = ["lost+found", ".snapshot", ".zfs", ".DS_Store", ".gitkeep", ".keep"];
    let mut entries = directory.read_dir().into_iter().flatten();
    entries.any(|entry| !entry.is_ok_and(|entry| STRAY.iter().any(|stray| entry.file_name() == *stray)))
}

const NO_URL: &str = "this is a URL, and only local paths work here: use a local or mounted path, and copy to or from remote storage with a tool such as rclone";
