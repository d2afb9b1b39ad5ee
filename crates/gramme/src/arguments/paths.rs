//! Validates path arguments. Taken literally, a URL such as `s3://shop/backups` would create a directory named `s3:`. `--dir=~/shop` would
//! create one named `~`, since a shell expands `~` only at the start of a word.

use clap::Command;
use clap::builder::{PathBufValueParser, TypedValueParser};
use std::any::TypeId;
use std::path::{Path, PathBuf};

/// Returns a path parser that rejects URLs and an unexpanded `~`.
pub(crate) fn whole() -> impl TypedValueParser<Value = PathBuf> {
    PathBufValueParser::new().try_map(checked)
}

/// Rejects URLs and an unexpanded `~`.
pub(crate) fn checked(path: PathBuf) -> Result<PathBuf, &'static str> {
    match &path {
        url if is_url(url) => Err(NO_URL),
        home if home.starts_with("~") => {
            Err("the shell did not expand the ~: use a space instead of the =, or the full path")
        }
        _ => Ok(path),
    }
}

/// Installs the parser [`whole`] on every path argument of a command and its subcommands, so that none is missed. The exception is the
/// source of `import`, which may be a Redis URL, and which `import` checks itself.
pub(crate) fn check_all(command: Command) -> Command {
    let is_import = command.get_name() == "import";
    let command = command.mut_args(|argument| {
        let is_path = argument.get_value_parser().type_id() == TypeId::of::<PathBuf>();
        let is_source = is_import && argument.is_positional();
        if is_path && !is_source { argument.value_parser(whole()) } else { argument }
    });
    command.mut_subcommands(check_all)
}

/// Whether a path begins with a URL scheme and `://`.
pub(crate) fn is_url(path: &Path) -> bool {
    path.to_string_lossy().split_once("://").is_some_and(|(scheme, _)| !scheme.contains('/'))
}

const NO_URL: &str = "this is a URL, and only local paths work here: use a local or mounted path, and copy to or from remote storage with a tool such as rclone";

#[cfg(test)]
mod tests {
    use super::*;
    use crate::arguments::Arguments;
    use clap::CommandFactory;

    fn parse(line: &str) -> Result<(), String> {
        let matches = check_all(Arguments::command()).try_get_matches_from(line.split(' '));
        matches.map(drop).map_err(|error| error.to_string())
    }

    #[test]
    fn a_url_is_never_taken_for_a_path() {
        for line in [
            "gramme backup create PATH",
            "gramme backup list PATH",
            "gramme backup verify PATH",
            "gramme backup prune PATH --keep 1",
            "gramme restore PATH",
            "gramme export carts --out PATH",
            "gramme dev --dir PATH",
            "gramme dev kill 1 --dir PATH",
            "gramme convert PATH --to log",
            "gramme cluster init a b c --out PATH",
            "gramme bench --svg PATH",
            "gramme doctor --data PATH",
            "gramme server --config PATH",
            "gramme import rows.csv --token-file PATH",
        ] {
            for url in ["gs://shop/backups", "file:///backups", "HTTPS://example.test/a"] {
                let refusal = parse(&line.replace("PATH", url)).expect_err(line);
                assert!(refusal.contains("this is a URL"), "{line}: {refusal}");
            }
        }
        for line in ["backup create ./s3://odd", "backup create at-08:00", "import redis://127.0.0.1:6379"] {
            assert_eq!(parse(&format!("gramme {line}")), Ok(()));
        }
    }
}
