//! A builder for clients, with more options than [`Options`]. That struct cannot grow, because programs construct it by listing all its
//! fields.

use crate::address::{Scheme, base_url};
use crate::client::{Client, Options};
use crate::error::Error;
use crate::exchange::Exchange;
use crate::nodes::Nodes;
use crate::ring::Ring;
use crate::session::Session;
use crate::trust::{self, Authority};
use std::fmt;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

/// Configures a client. See [`Client::builder`].
#[derive(Clone, Default)]
pub struct Builder {
    options: Options,
    authority: Option<Authority>,
    timeout: Option<Duration>,
    timeout_factor: Option<u32>,
    direct: Option<bool>,
}

impl Builder {
    /// Sets the bearer token; see [`Options::token`].
    pub fn token(mut self, token: impl Into<String>) -> Builder {
        self.options.token = Some(token.into());
        self
    }

    /// Spreads calls over the given nodes; see [`Options::spread`].
    pub fn spread(mut self, spread: bool) -> Builder {
        self.options.spread = spread;
        self
    }

    /// Trusts only nodes whose certificates this CA has signed. `pem` may hold several certificates. By default, the client trusts the
    /// system's CAs. With a CA, `host:port` means `https://host:port`, as it does with a token for another machine.
    pub fn ca_pem(mut self, pem: impl Into<Vec<u8>>) -> Builder {
        self.authority = Some(Authority { pem: pem.into(), source: "the given text".to_string() });
        self
    }

    /// Reads the CA from a PEM file; see [`Builder::ca_pem`].
    pub fn ca_file(mut self, path: impl AsRef<Path>) -> Result<Builder, Error> {
        self.authority = Some(Authority::read(path.as_ref())?);
        Ok(self)
    }

    /// Sets a timeout for every call. By default, a call times out shortly after the node's own deadline. A write that times out may have
    /// been applied; see [`Error::outcome`].
    pub fn timeout(mut self, timeout: Duration) -> Builder {
        self.timeout = Some(timeout);
        self
    }

    /// Waits this many times as long for a response, for nodes that have the setting `server.timeout_factor`.
    pub fn timeout_factor(mut self, factor: u32) -> Builder {
        self.timeout_factor = Some(factor.max(1));
        self
    }

    /// Sets whether the client learns the ring, and sends each request directly to one of the key's homes. This is on by default, except
    /// with [`Builder::without_asking`]. If it is off, the client uses the given nodes, and other members only if those fail.
    pub fn direct(mut self, direct: bool) -> Builder {
        self.direct = Some(direct);
        self
    }

    /// Connects like [`Client::connect`]. Uses TLS for the other members if any node was given with `https://`.
    pub async fn connect<S: AsRef<str>>(mut self, nodes: &[S]) -> Result<Client, Error> {
        self.direct.get_or_insert(true);
        let client = self.without_asking(nodes)?;
        client.find_members().await?;
        Ok(client)
    }

    /// Creates a client that knows only `nodes`, and sends nothing before its first call. With [`Builder::direct`], it discovers the other
    /// members in the background.
    pub fn without_asking<S: AsRef<str>>(self, nodes: &[S]) -> Result<Client, Error> {
        let scheme = self.scheme(nodes);
        let named =
            nodes.iter().map(|node| base_url(node.as_ref(), scheme)).collect::<Result<Vec<_>, _>>()?;
        if named.is_empty() {
            return Err(Error::argument("no node was named: give at least one address"));
        }
        let tls = trust::config(self.authority.as_ref(), scheme)?;
        let nodes = Nodes::new(named, self.options.spread);
        let ring = Ring::new(self.direct.unwrap_or(false));
        let mut exchange =
            Exchange::new(nodes, ring, self.options.token.as_deref(), scheme, tls, self.timeout)?;
        exchange.timeout_factor = self.timeout_factor.unwrap_or(1);
        Ok(Client { exchange: Arc::new(exchange), session: Session::default() })
    }

    /// Returns whether a client of these `nodes` would use TLS for the member that advertises this `host:port`.
    pub fn uses_tls<S: AsRef<str>>(&self, nodes: &[S], member: &str) -> bool {
        self.scheme(nodes).uses_tls(member)
    }

    fn scheme<S: AsRef<str>>(&self, nodes: &[S]) -> Scheme {
        Scheme::infer(nodes, self.authority.is_some(), self.options.token.is_some())
    }
}

impl From<Options> for Builder {
    fn from(options: Options) -> Builder {
        Builder { options, ..Builder::default() }
    }
}

/// Omits the token.
impl fmt::Debug for Builder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Builder")
            .field("spread", &self.options.spread)
            .field("authority", &self.authority.as_ref().map(|authority| &authority.source))
            .field("timeout", &self.timeout)
            .field("direct", &self.direct)
            .finish_non_exhaustive()
    }
}
