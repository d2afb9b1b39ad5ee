//! Checks that the console's commands need no connection state from before or after their request. It runs before any of them does.

use bytes::BytesMut;
use gramme_commands::table::{self, Run};
use gramme_commands::word;
use gramme_wire::resp::Parser;

/// Returns a warning if some commands change the connection, since that change ends with the request. Returns an error if a command would
/// report success without having its effect. `keeps_database` says that the client sends the selected database with each request.
pub(super) fn check(mut input: BytesMut, keeps_database: bool) -> Result<Option<String>, String> {
    let (mut parser, mut state) = (Parser::new(), State::default());
    while let Some(args) =
        parser.next(&mut input).map_err(|error| error.to_string().replacen("ERR ", "", 1))?
    {
        let words = Vec::from_iter(args.iter().take(3).map(word));
        let words = Vec::from_iter(words.iter().map(String::as_str));
        match words[..] {
            ["quit", ..] => return state.end(),
            ["select", ..] if keeps_database => {}
            _ => state.add(&words)?,
        }
    }
    if input.is_empty() { state.end() } else { Err("the last command is incomplete".to_owned()) }
}

#[derive(Default)]
struct State {
    is_in_transaction: bool,
    is_watching: bool,
    may_have_written: bool,
    /// The latest command that changes how later ones run.
    setting: Option<String>,
    /// Whether a command follows that one.
    is_setting_used: bool,
}

impl State {
    /// Takes the first words of a command, in lower case.
    fn add(&mut self, words: &[&str]) -> Result<(), String> {
        let name = || words[..if words[0] == "client" { 2 } else { 1 }].join(" ").to_uppercase();
        match words {
            ["subscribe" | "psubscribe" | "ssubscribe" | "monitor", ..]
            | ["unsubscribe" | "punsubscribe" | "sunsubscribe", ..]
            | ["client", "tracking" | "caching" | "reply", ..] => {
                return Err(format!("{} needs a connection that stays open: use redis-cli", name()));
            }
            ["wait" | "waitaof", ..] if !self.may_have_written => {
                return Err(format!("{} knows only the writes that are sent together with it", name()));
            }
            ["select" | "auth" | "readonly" | "readwrite" | "asking", ..]
            | ["hello" | "gramme.consistency", _, ..]
            | ["client", "setname" | "setinfo" | "no-evict" | "no-touch", ..] => {
                (self.setting, self.is_setting_used) = (Some(name()), false);
            }
            ["multi", ..] => self.is_in_transaction = true,
            ["watch", ..] => self.is_watching = true,
            ["unwatch"] if !self.is_in_transaction => self.is_watching = false,
            ["exec" | "discard"] if !self.is_in_transaction => {}
            ["exec" | "discard" | "reset"] => (self.is_in_transaction, self.is_watching) = (false, false),
            _ => {
                let entry = table::find(words[0].as_bytes());
                self.may_have_written |=
                    entry.is_some_and(|entry| entry.writes() || matches!(entry.run, Run::Script));
                self.is_setting_used = true;
            }
        }
        Ok(())
    }

    fn end(self) -> Result<Option<String>, String> {
        match self.setting {
            _ if self.is_watching => {
                Err("WATCH guards only a transaction that is sent together with it".to_owned())
            }
            _ if self.is_in_transaction => {
                Err("MULTI must be sent together with its commands and EXEC".to_owned())
            }
            Some(name) if !self.is_setting_used => Err(format!(
                "{name} applies only to the commands that are sent together with it, and none follows"
            )),
            setting => Ok(setting
                .map(|name| format!("{name} applied only to the commands that were sent together with it"))),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_command_whose_effect_would_end_with_the_request_is_refused() {
        for (commands, reason) in [
            ("SELECT 11", "SELECT applies only"),
            ("GET k\nauth ada secret\nQUIT\nGET k", "AUTH applies only"),
            ("HELLO 3", "HELLO applies only"),
            ("MULTI\nCLIENT SETNAME me\nEXEC", "CLIENT SETNAME applies only"),
            ("GRAMME.CONSISTENCY all", "GRAMME.CONSISTENCY applies only"),
            ("WATCH k\nGET k", "WATCH guards only"),
            ("WATCH k\nEXEC", "WATCH guards only"),
            ("MULTI\nEXEC\nMULTI\nSET k v", "MULTI must"),
            ("SET k v\n'subscribe' news", "SUBSCRIBE needs"),
            ("*1\r\n$7\r\nMONITOR", "MONITOR needs"),
            ("CLIENT TRACKING on\nGET k", "CLIENT TRACKING needs"),
            ("GET k\nWAIT 2 0", "WAIT knows only"),
            ("SET k v\nGET 'k", "Protocol error: unbalanced quotes"),
            ("*2\r\n$3\r\nGET", "the last command is incomplete"),
        ] {
            let refusal = check(format!("{commands}\r\n").as_str().into(), false).unwrap_err();
            assert!(refusal.starts_with(reason), "{commands}: {refusal}");
        }
    }

    #[test]
    fn state_that_is_used_within_the_request_is_allowed() {
        let warning = |commands: &str| check(format!("{commands}\r\n").as_str().into(), true).unwrap();
        for commands in [
            "SELECT 11",
            "WATCH k\nMULTI\nSET k v\nEXEC",
            "EVAL 'return 1' 0\nWAIT 1 0",
            "HELLO\nCLIENT\nCLIENT LIST",
        ] {
            assert_eq!(warning(commands), None, "{commands}");
        }
        assert!(warning("HELLO 3\nHGETALL k").unwrap().starts_with("HELLO applied only"));
    }
}
