//! Lets users put a subcommand's flags before the subcommand, as in `gramme transfers --node URL pause`. Clap only accepts them after it,
//! so this module reorders the arguments.

use clap::{Arg, Command};
use std::ffi::OsString;

/// Returns the arguments, with each flag moved after the subcommand that it belongs to.
pub(crate) fn reorder(program: &Command, mut words: Vec<OsString>) -> Vec<OsString> {
    let subcommand = |command: &Command, word: Option<&OsString>| {
        word.and_then(|word| command.find_subcommand(word)).cloned()
    };
    let (mut command, mut at) = (subcommand(program, words.get(1)), 2);
    while let Some(outer) = command {
        let Some((flags, verb_at)) = flags_before_verb(&outer, &words, at) else { break };
        command = subcommand(&outer, words.get(verb_at));
        let Some(verb) = &command else { break };
        let belongs_to_verb = |flag: &Vec<OsString>| flag_named(verb, &flag[0]).is_some();
        let (moved, stay): (Vec<_>, Vec<_>) = flags.into_iter().partition(belongs_to_verb);
        let after = verb_at + 1 - moved.iter().map(Vec::len).sum::<usize>();
        let ordered = stay.into_iter().flatten().chain([words[verb_at].clone()]);
        let ordered: Vec<OsString> = ordered.chain(moved.into_iter().flatten()).collect();
        words.splice(at..=verb_at, ordered);
        at = after;
    }
    words
}

/// Returns the flags from index `at` on, each with its value, and the index of the argument after them. Returns `None` if a flag is
/// unknown.
fn flags_before_verb(
    command: &Command,
    words: &[OsString],
    mut at: usize,
) -> Option<(Vec<Vec<OsString>>, usize)> {
    let mut flags = Vec::new();
    while words.get(at)?.as_encoded_bytes().starts_with(b"-") {
        let flag = flag_named(command, &words[at])?;
        let has_value = flag.get_action().takes_values() && !words[at].as_encoded_bytes().contains(&b'=');
        let end = at + 1 + usize::from(has_value);
        flags.push(words.get(at..end)?.to_vec());
        at = end;
    }
    Some((flags, at))
}

/// Finds the flag that `word` names, in a command or any of its subcommands.
fn flag_named<'c>(command: &'c Command, word: &OsString) -> Option<&'c Arg> {
    let name = word.to_str()?.strip_prefix("--")?.split('=').next()?;
    let own = command.get_arguments().find(|arg| arg.get_long() == Some(name));
    own.or_else(|| command.get_subcommands().find_map(|verb| flag_named(verb, word)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::arguments::Arguments;
    use clap::CommandFactory;

    fn ordered(line: &str) -> String {
        let words = reorder(&Arguments::command(), line.split(' ').map(OsString::from).collect());
        words.join(" ".as_ref()).into_string().expect("it was text")
    }

    /// Tries each flag of each subcommand in front of that subcommand, at every level.
    fn check(path: &str, outer: &Command) {
        for verb in outer.get_subcommands() {
            let name = verb.get_name();
            for flag in verb.get_arguments().filter(|arg| !arg.is_global_set()) {
                let Some(long) = flag.get_long() else { continue };
                let value = if flag.get_action().takes_values() { " value" } else { "" };
                let typed = format!("{path} --{long}{value} {name} word");
                assert_eq!(ordered(&typed), format!("{path} {name} --{long}{value} word"));
            }
            check(&format!("{path} {name}"), verb);
        }
    }

    /// Regression test: `gramme transfers --node URL pause` was rejected.
    #[test]
    fn every_flag_of_a_verb_may_stand_before_it() {
        for command in Arguments::command().get_subcommands() {
            check(&format!("gramme {}", command.get_name()), command);
        }
        assert_eq!(
            ordered("gramme user --node=a --json token --token t add shop"),
            "gramme user token add --node=a --json --token t shop"
        );
    }

    #[test]
    fn other_words_stay_where_they_are() {
        for line in [
            "gramme",
            "gramme --version",
            "gramme get carts u42 --json",
            "gramme transfers --watch --json",
            "gramme transfers --watch pause",
            "gramme transfers --nod a pause",
            "gramme transfers --node",
            "gramme dev --dir d start 1",
            "gramme repair -h now",
        ] {
            assert_eq!(ordered(line), line);
        }
    }
}
