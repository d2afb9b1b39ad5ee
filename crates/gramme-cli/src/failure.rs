//! The failure of a command: one clear sentence on stderr, and an exit code that tells scripts what happened
//! (docs/cli.md).

use crate::output::remark;
use std::process::ExitCode;

/// Why a command failed.
#[derive(Debug)]
pub struct Failure {
    exit: u8,
    /// Empty if nothing should be printed, which is the case after a broken pipe on stdout.
    message: String,
}

impl Failure {
    /// A general failure.
    pub fn failed(message: impl Into<String>) -> Failure {
        Failure { exit: 1, message: message.into() }
    }

    /// A usage error.
    pub fn usage(message: impl Into<String>) -> Failure {
        Failure { exit: 2, message: message.into() }
    }

    /// The command needs one value, but the key has siblings.
    pub fn conflict(message: impl Into<String>) -> Failure {
        Failure { exit: 3, message: message.into() }
    }

    /// The key does not exist.
    pub fn missing(message: impl Into<String>) -> Failure {
        Failure { exit: 4, message: message.into() }
    }

    /// A failure with an exit code of its own.
    pub fn with_exit_code(exit: u8, message: impl Into<String>) -> Failure {
        Failure { exit, message: message.into() }
    }

    /// Prints the message, and returns the exit code.
    pub fn report(&self) -> ExitCode {
        if !self.message.is_empty() {
            remark(&format!("gramme: {}", self.message));
        }
        ExitCode::from(self.exit)
    }

    pub fn message(&self) -> &str {
        &self.message
    }

    /// An I/O error on a file or directory, with its path.
    pub fn io(context: &str, path: &std::path::Path, error: &std::io::Error) -> Failure {
        Failure::failed(format!("{context} {}: {error}", path.display()))
    }
}

impl From<gramme_client::Error> for Failure {
    fn from(error: gramme_client::Error) -> Failure {
        use gramme_client::Kind;
        if error.status() == Some(UNAUTHORIZED) {
            return Failure::failed(
                "the cluster needs a token, and got none or a wrong one: give it with --token or GRAMME_TOKEN",
            );
        }
        if error.status() == Some(crate::put::CONTEXT_REQUIRED) {
            return Failure::failed(
                "this bucket requires a context with every put and delete: put with --replace, which reads the key first and also creates a missing key, and delete with the --context that `gramme get --context` prints",
            );
        }
        match error.kind() {
            Kind::Unreachable => Failure::failed(format!(
                "{error}: start a cluster with `gramme dev`, or name a node with --node or GRAMME_NODE"
            )),
            Kind::Argument => Failure::usage(error.to_string()),
            Kind::Unavailable | Kind::Refused | Kind::NotUnderstood => Failure::failed(error.to_string()),
        }
    }
}

/// Converts an error from writing to stdout. A broken pipe, as with `| head`, prints nothing.
impl From<std::io::Error> for Failure {
    fn from(error: std::io::Error) -> Failure {
        match error.kind() {
            std::io::ErrorKind::BrokenPipe => Failure { exit: 1, message: String::new() },
            _ => Failure::failed(format!("the output could not be written: {error}")),
        }
    }
}

/// The HTTP status for a missing or wrong token.
const UNAUTHORIZED: u16 = 401;
