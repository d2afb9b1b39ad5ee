//! A connection to the server of an import or an export. It speaks RESP2, which Redis, Valkey, KeyDB and Dragonfly all support.

use super::Address;
use gramme_cli::failure::Failure;
pub(crate) use gramme_cli::resp_client::{Command, RespReply};
use gramme_cli::resp_client::{Connection, Stream};
use rustls::pki_types::ServerName;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;

pub(crate) struct Source {
    pub(crate) connection: Connection,
    pub(crate) name: String,
    database: usize,
}

impl Source {
    pub(crate) async fn connect(address: &Address) -> Result<Source, Failure> {
        let connection = Connection::new(dial(address).await?);
        let mut source = Source { connection, name: address.host_port(), database: 0 };
        source.log_in(&address.logins).await?;
        match source.request(&[b"PING"]).await? {
            RespReply::Error(error) => Err(Failure::failed(format!("{} answers: {error}", source.name))),
            _ => Ok(source),
        }
    }

    async fn log_in(&mut self, logins: &[Vec<String>]) -> Result<(), Failure> {
        let mut first_refusal = None;
        for login in logins {
            let auth: Command<'_> =
                [&b"AUTH"[..]].into_iter().chain(login.iter().map(String::as_bytes)).collect();
            let RespReply::Error(error) = self.request(&auth).await? else { return Ok(()) };
            first_refusal.get_or_insert(error);
        }
        first_refusal
            .map_or(Ok(()), |error| Err(Failure::failed(format!("{} refused the login: {error}", self.name))))
    }

    /// Switches to a database. Returns false if the server has none with this number.
    pub(crate) async fn select(&mut self, database: usize) -> Result<bool, Failure> {
        if database != self.database {
            let reply = self.request(&[b"SELECT", database.to_string().as_bytes()]).await?;
            match reply.error() {
                None => self.database = database,
                Some(error) if NO_SUCH_DATABASE.iter().any(|phrase| error.contains(phrase)) => {
                    return Ok(false);
                }
                Some(_) => return Err(self.fatal_reply(&reply, &format!("SELECT {database}"))),
            }
        }
        Ok(true)
    }

    /// Returns the failure for an unexpected reply to a command that the import cannot do without.
    pub(super) fn fatal_reply(&self, reply: &RespReply, command: &str) -> Failure {
        let advice = if reply.error().is_some_and(|error| error.contains("NOPERM")) {
            format!("give its user the permissions {PERMISSIONS}")
        } else {
            "import again if this is temporary, or import a dump".to_owned()
        };
        Failure::failed(format!("{}: {}: {advice}", self.name, reply.describe_unexpected(command)))
    }

    /// Sends one command and returns its reply.
    pub(super) async fn request(&mut self, command: &[&[u8]]) -> Result<RespReply, Failure> {
        let mut replies = self.pipeline(&[command.to_vec()]).await?;
        Ok(replies.pop().unwrap_or(RespReply::Null))
    }

    /// Sends a pipeline. Returns one reply for each command.
    pub(super) async fn pipeline(&mut self, commands: &[Command<'_>]) -> Result<Vec<RespReply>, Failure> {
        let replies = self.connection.exchange(commands).await;
        replies.map_err(|e| {
            Failure::failed(format!(
                "the connection to {} was lost: {e}; import again to continue",
                self.name
            ))
        })
    }
}

async fn dial(address: &Address) -> Result<Box<dyn Stream>, Failure> {
    let unreachable =
        |reason: String| Failure::failed(format!("{} cannot be reached: {reason}", address.host_port()));
    let dialled = timeout(DIAL_TIMEOUT, TcpStream::connect((&*address.host, address.port))).await;
    let socket = dialled.map_err(|_| unreachable("it does not answer".into()))?;
    let socket = socket.map_err(|e| unreachable(e.to_string()))?;
    socket.set_nodelay(true).map_err(|e| unreachable(e.to_string()))?;
    if !address.is_tls {
        return Ok(Box::new(socket));
    }
    let host = ServerName::try_from(address.host.clone()).map_err(|e| unreachable(e.to_string()))?;
    let tls = TlsConnector::from(Arc::new(gramme_cli::tls::client_config(None)?));
    let connected = timeout(DIAL_TIMEOUT, tls.connect(host, socket)).await;
    let connected = connected.map_err(|_| unreachable("it does not speak TLS: write redis://".into()))?;
    Ok(Box::new(connected.map_err(|e| unreachable(format!("{e}; SSL_CERT_FILE can name other CAs")))?))
}

/// The ACL rules that allow every command of an import.
pub(super) const PERMISSIONS: &str = "~* +@read +@connection +@transaction +info +cluster|nodes";
/// Phrases in the errors with which servers reject a SELECT of a database that they do not have.
const NO_SUCH_DATABASE: [&str; 2] = ["DB index", "not allowed in cluster mode"];
const DIAL_TIMEOUT: Duration = Duration::from_secs(10);
