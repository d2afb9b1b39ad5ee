//! How the commands find the nodes of their cluster.

use crate::failure::Failure;
use clap::Args;
use gramme_client::{Builder, Client, Error, Kind};
use std::ffi::OsString;
use std::future::Future;
use std::path::PathBuf;
use std::pin::{Pin, pin};
use tokio::runtime::Runtime;

/// The nodes to contact. Clap does not read the environment variables itself, because it would then show `--node` in every usage line, as
/// if it were required.
#[derive(Args, Clone)]
pub struct Nodes {
    /// A node's HTTP address, with https:// if it uses TLS; may be repeated. The other members are discovered from the first node that
    /// responds [default: http://127.0.0.1:7400] [env: GRAMME_NODE]
    #[arg(long, value_name = "URL", value_delimiter = ',')]
    node: Vec<String>,
    /// The bearer token, if the cluster requires one [env: GRAMME_TOKEN]
    #[arg(long, value_name = "TOKEN")]
    token: Option<String>,
    /// A file with the bearer token [env: GRAMME_TOKEN_FILE]
    #[arg(long, value_name = "FILE")]
    token_file: Option<PathBuf>,
    /// A PEM file with the CA that signed the nodes' certificates [default: the system's trusted CAs] [env: GRAMME_CA]
    #[arg(long, value_name = "FILE")]
    ca: Option<PathBuf>,
}

impl Nodes {
    /// Runs `command` with a client that knows the cluster's nodes.
    pub fn with_client<F: Future<Output = Result<(), Failure>>>(
        &self,
        command: impl FnOnce(Client) -> F,
    ) -> Result<(), Failure> {
        self.run(false, command)
    }

    /// Like `with_client`, but spreads requests over the nodes if the user gave several.
    pub fn with_spread_client<F: Future<Output = Result<(), Failure>>>(
        &self,
        command: impl FnOnce(Client) -> F,
    ) -> Result<(), Failure> {
        self.run(self.addresses().len() > 1, command)
    }

    /// Like `with_client`, for a command that has something to print even if no node responds.
    pub fn try_with_client<F: Future<Output = Result<(), Failure>>>(
        &self,
        command: impl FnOnce(Result<Client, Error>) -> F,
    ) -> Result<(), Failure> {
        let (runtime, client) = self.start(false)?;
        block_on(&runtime, pin!(async { command(client).await }))
    }

    fn run<F: Future<Output = Result<(), Failure>>>(
        &self,
        spread: bool,
        command: impl FnOnce(Client) -> F,
    ) -> Result<(), Failure> {
        let (runtime, client) = self.start(spread)?;
        let client = client.map_err(|e| self.connection_failure(e))?;
        block_on(&runtime, pin!(async { command(client).await }))
    }

    fn start(&self, spread: bool) -> Result<(Runtime, Result<Client, Error>), Failure> {
        let (builder, runtime) = (self.builder()?.spread(spread), runtime()?);
        let client = runtime.block_on(self.connect(builder));
        Ok((runtime, client))
    }

    fn connection_failure(&self, error: Error) -> Failure {
        // If the user named TLS nodes explicitly, omit the usual advice on how to start or specify a node.
        if error.kind() == Kind::Unreachable && self.uses_tls() {
            Failure::failed(error.to_string())
        } else {
            error.into()
        }
    }

    /// Returns whether the user gave an https:// address or a CA.
    pub fn uses_tls(&self) -> bool {
        self.ca().is_some() || self.addresses().iter().any(|node| node.trim_start().starts_with("https://"))
    }

    /// Returns whether the member that advertises this `host:port` is reached over TLS, which a token may also require.
    pub fn uses_tls_for(&self, member: &str) -> Result<bool, Failure> {
        Ok(self.uses_tls() || self.builder()?.uses_tls(&self.addresses(), member))
    }

    /// Returns the addresses that the user gave. Here and below, a flag overrides the environment.
    pub fn addresses(&self) -> Vec<String> {
        if !self.node.is_empty() {
            return self.node.clone();
        }
        let list = text_variable("GRAMME_NODE").unwrap_or_default();
        list.split(',').filter(|node| !node.is_empty()).map(str::to_string).collect()
    }

    pub fn ca(&self) -> Option<PathBuf> {
        self.ca.clone().or_else(|| variable("GRAMME_CA").map(PathBuf::from))
    }

    async fn connect(&self, builder: Builder) -> Result<Client, Error> {
        match self.addresses() {
            none if none.is_empty() => builder.connect(DEV_NODES).await,
            addresses => builder.connect(&addresses).await,
        }
    }

    /// Returns a client for a single node, given its advertised HTTP address.
    pub fn single_node_client(&self, address: &str) -> Result<Client, Failure> {
        let scheme = if self.uses_tls_for(address)? { "https" } else { "http" };
        Ok(self.builder()?.without_asking(&[format!("{scheme}://{address}")])?)
    }

    /// Returns a client's builder, with the token and the CA that the user gave.
    pub fn builder(&self) -> Result<Builder, Failure> {
        let mut builder = Client::builder();
        if let Some(text) = text_variable("GRAMME_TIMEOUT_FACTOR") {
            let factor = text.parse().ok().filter(|factor| (1..=10).contains(factor));
            let invalid = || {
                Failure::usage(format!(
                    "GRAMME_TIMEOUT_FACTOR is {text:?}: set it to a whole number from 1 to 10"
                ))
            };
            builder = builder.timeout_factor(factor.ok_or_else(invalid)?);
        }
        if let Some(token) = self.token()? {
            builder = builder.token(token);
        }
        Ok(match self.ca() {
            Some(file) => builder.ca_file(file)?,
            None => builder,
        })
    }

    /// Returns the token from the flags, the environment or a token file.
    pub fn token(&self) -> Result<Option<String>, Failure> {
        let given = match (&self.token, &self.token_file) {
            (None, None) => (text_variable("GRAMME_TOKEN"), variable("GRAMME_TOKEN_FILE").map(PathBuf::from)),
            flags => (flags.0.clone(), flags.1.clone()),
        };
        let file = match given {
            (token, None) => return Ok(token),
            (None, Some(file)) => file,
            (Some(_), Some(_)) => {
                return Err(Failure::usage("both a token and a token file are given: keep one of them"));
            }
        };
        let text = std::fs::read(&file)
            .map(|bytes| gramme_api::text_file::decode(&bytes))
            .map_err(|e| Failure::usage(format!("the token file {} cannot be read: {e}", file.display())))?;
        match text.trim() {
            "" => Err(Failure::usage(format!("the token file {} is empty", file.display()))),
            token => Ok(Some(token.to_owned())),
        }
    }
}

/// Returns an environment variable. An empty one counts as unset.
fn variable(name: &str) -> Option<OsString> {
    std::env::var_os(name).filter(|value| !value.is_empty())
}

fn text_variable(name: &str) -> Option<String> {
    variable(name).map(|value| value.to_string_lossy().into_owned())
}

/// Takes a trait object, so that the runtime's loop is not compiled again for each command.
fn block_on(
    runtime: &Runtime,
    command: Pin<&mut dyn Future<Output = Result<(), Failure>>>,
) -> Result<(), Failure> {
    runtime.block_on(command)
}

/// Builds a command's runtime. It has one thread, since commands mostly wait for I/O.
pub fn runtime() -> Result<Runtime, Failure> {
    tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(|e| Failure::failed(format!("the event loop could not be started: {e}")))
}

/// The default node address, followed by the next nodes of `gramme dev`, so that commands still work when its first node is killed.
const DEV_NODES: &[&str] = &["http://127.0.0.1:7400", "http://127.0.0.1:7410", "http://127.0.0.1:7420"];
