//! Validates all path arguments.

use clap::Command;
use gramme_cli::paths::whole;
use std::any::TypeId;
use std::path::PathBuf;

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
