//! A connection to the server whose keys are copied. It speaks RESP 2, which Redis, Valkey, KeyDB and Dragonfly know.

use super::Address;
use crate::failure::Failure;
use bytes::Bytes;
use gramme_core::limits::COLLECTION_BYTES_MAX;
use rustls::pki_types::ServerName;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;

pub(super) type Command<'a> = Vec<&'a [u8]>;

/// A reply of the server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Answer {
    Text(Bytes),
    Number(i64),
    List(Vec<Answer>),
    Nothing,
    Refused(String),
    /// More than any key of Gramme can hold. It was read and dropped, so the connection is still usable.
    TooLarge,
}

impl Answer {
    pub(super) fn text(self) -> Option<Bytes> {
        if let Answer::Text(text) = self { Some(text) } else { None }
    }

    pub(super) fn list(self) -> Option<Vec<Answer>> {
        if let Answer::List(list) = self { Some(list) } else { None }
    }

    pub(super) fn number(&self) -> Option<i64> {
        if let Answer::Number(number) = self { Some(*number) } else { None }
    }

    /// Returns the texts of a list; `None` if it has anything else.
    pub(super) fn texts(self) -> Option<Vec<Bytes>> {
        self.list()?.into_iter().map(Answer::text).collect()
    }

    /// Returns a value of a list in which names and values alternate.
    pub(super) fn field(&self, name: &str) -> Option<&Answer> {
        let Answer::List(list) = self else { return None };
        let is_named = |pair: &&[Answer]| matches!(&pair[0], Answer::Text(text) if text == name);
        list.chunks_exact(2).find(is_named).map(|pair| &pair[1])
    }

    pub(super) fn refusal(&self) -> Option<&str> {
        if let Answer::Refused(why) = self { Some(why) } else { None }
    }

    /// Describes a reply that is not what `command` should return.
    pub(super) fn complaint(&self, command: &str) -> String {
        match self.refusal() {
            Some(why) => format!("the server refuses {command} ({})", why.trim_end()),
            None => format!("the server does not answer {command} as Redis does"),
        }
    }
}

pub(super) trait Stream: AsyncRead + AsyncWrite + Unpin + Send {}
impl<S: AsyncRead + AsyncWrite + Unpin + Send> Stream for S {}

pub(super) struct Source {
    stream: BufReader<Box<dyn Stream>>,
    pub(super) name: String,
    database: usize,
    /// How many more bytes the current reply may have. `None` once it is too large.
    budget: Option<usize>,
}

impl Source {
    pub(super) fn over(stream: Box<dyn Stream>, name: String) -> Source {
        Source { stream: BufReader::with_capacity(BUFFER_BYTES, stream), name, database: 0, budget: None }
    }

    pub(super) async fn connect(address: &Address) -> Result<Source, Failure> {
        let mut source = Source::over(dial(address).await?, address.shown());
        source.log_in(&address.logins).await?;
        match source.ask(&[b"PING"]).await? {
            Answer::Refused(why) => Err(Failure::failed(format!("{} answers: {why}", source.name))),
            _ => Ok(source),
        }
    }

    async fn log_in(&mut self, logins: &[Vec<String>]) -> Result<(), Failure> {
        let mut first_refusal = None;
        for login in logins {
            let auth: Command<'_> =
                [&b"AUTH"[..]].into_iter().chain(login.iter().map(String::as_bytes)).collect();
            let Answer::Refused(why) = self.ask(&auth).await? else { return Ok(()) };
            first_refusal.get_or_insert(why);
        }
        first_refusal
            .map_or(Ok(()), |why| Err(Failure::failed(format!("{} does not let us in: {why}", self.name))))
    }

    /// Switches to a database. Returns false if the server has none with this number.
    pub(super) async fn select(&mut self, database: usize) -> Result<bool, Failure> {
        if database != self.database {
            let reply = self.ask(&[b"SELECT", database.to_string().as_bytes()]).await?;
            match reply.refusal() {
                None => self.database = database,
                Some(why) if NO_SUCH_DATABASE.iter().any(|words| why.contains(words)) => return Ok(false),
                Some(_) => return Err(self.cannot_go_on(&reply, &format!("SELECT {database}"))),
            }
        }
        Ok(true)
    }

    /// Returns the failure for an unexpected reply to a command without which there is no import.
    pub(super) fn cannot_go_on(&self, reply: &Answer, command: &str) -> Failure {
        let advice = if reply.refusal().is_some_and(|why| why.contains("NOPERM")) {
            format!("give its user the permissions {PERMISSIONS}")
        } else {
            "import again if that passes, or import a dump".to_owned()
        };
        Failure::failed(format!("{}: {}: {advice}", self.name, reply.complaint(command)))
    }

    /// Sends one command and returns its reply.
    pub(super) async fn ask(&mut self, command: &[&[u8]]) -> Result<Answer, Failure> {
        let mut replies = self.ask_all(&[command.to_vec()]).await?;
        Ok(replies.pop().unwrap_or(Answer::Nothing))
    }

    /// Sends a pipeline. Returns one reply for each command.
    pub(super) async fn ask_all(&mut self, commands: &[Command<'_>]) -> Result<Vec<Answer>, Failure> {
        let replies = self.exchange(commands).await;
        replies.map_err(|e| Failure::failed(format!("{} broke off: {e}; import again to go on", self.name)))
    }

    async fn exchange(&mut self, commands: &[Command<'_>]) -> io::Result<Vec<Answer>> {
        let mut request = Vec::new();
        for command in commands {
            request.extend(format!("*{}\r\n", command.len()).into_bytes());
            for part in command {
                request.extend(format!("${}\r\n", part.len()).into_bytes());
                request.extend_from_slice(part);
                request.extend(b"\r\n");
            }
        }
        timeout(REPLY_TIMEOUT, self.stream.write_all(&request)).await??;
        timeout(REPLY_TIMEOUT, self.stream.flush()).await??;
        let mut replies = Vec::with_capacity(commands.len());
        for _ in commands {
            replies.push(timeout(REPLY_TIMEOUT, self.read_reply()).await??);
        }
        Ok(replies)
    }

    pub(super) async fn read_reply(&mut self) -> io::Result<Answer> {
        self.budget = Some(REPLY_BYTES_MAX);
        let reply = self.element(0).await?;
        Ok(if self.budget.is_some() { reply } else { Answer::TooLarge })
    }

    fn element(&mut self, depth: usize) -> Pin<Box<dyn Future<Output = io::Result<Answer>> + Send + '_>> {
        Box::pin(async move {
            let (kind, rest) = self.line().await?;
            let number = || rest.parse::<i64>().map_err(|_| not_resp());
            match kind {
                b'+' => Ok(Answer::Text(rest.into())),
                b'-' => Ok(Answer::Refused(rest)),
                b':' => Ok(Answer::Number(number()?)),
                b'$' => self.bulk(number()?).await,
                b'*' if depth < DEPTH_MAX => {
                    let count = number()?;
                    let mut list = Vec::new();
                    for _ in 0..count {
                        // Most elements are texts. They need no future of their own.
                        let next = self.stream.fill_buf().await?.first().copied();
                        let element = match next {
                            Some(b'$') => {
                                let (_, bytes) = self.line().await?;
                                self.bulk(bytes.parse().map_err(|_| not_resp())?).await?
                            }
                            _ => self.element(depth + 1).await?,
                        };
                        if self.budget.is_some() {
                            list.push(element);
                        }
                    }
                    Ok(if count < 0 { Answer::Nothing } else { Answer::List(list) })
                }
                _ => Err(not_resp()),
            }
        })
    }

    async fn line(&mut self) -> io::Result<(u8, String)> {
        let mut line = Vec::new();
        (&mut self.stream).take(LINE_BYTES_MAX).read_until(b'\n', &mut line).await?;
        self.budget = self.budget.and_then(|budget| budget.checked_sub(line.len()));
        match &line[..] {
            [kind, rest @ .., b'\r', b'\n'] => Ok((*kind, String::from_utf8_lossy(rest).into_owned())),
            [] => Err(io::ErrorKind::UnexpectedEof.into()),
            _ => Err(not_resp()),
        }
    }

    async fn bulk(&mut self, bytes: i64) -> io::Result<Answer> {
        let Ok(bytes) = usize::try_from(bytes) else { return Ok(Answer::Nothing) };
        self.budget =
            self.budget.and_then(|budget| budget.checked_sub(bytes)).filter(|_| bytes <= BULK_BYTES_MAX);
        if self.budget.is_none() {
            let length = bytes as u64 + 2;
            let skipped =
                tokio::io::copy_buf(&mut (&mut self.stream).take(length), &mut tokio::io::sink()).await?;
            return if skipped == length {
                Ok(Answer::TooLarge)
            } else {
                Err(io::ErrorKind::UnexpectedEof.into())
            };
        }
        let mut text = vec![0; bytes + 2];
        self.stream.read_exact(&mut text).await?;
        text.truncate(bytes);
        Ok(Answer::Text(text.into()))
    }
}

async fn dial(address: &Address) -> Result<Box<dyn Stream>, Failure> {
    let unreachable = |why: String| Failure::failed(format!("{} cannot be reached: {why}", address.shown()));
    let dialled = timeout(DIAL_TIMEOUT, TcpStream::connect((&*address.host, address.port))).await;
    let socket = dialled.map_err(|_| unreachable("it does not answer".into()))?;
    let socket = socket.map_err(|e| unreachable(e.to_string()))?;
    socket.set_nodelay(true).map_err(|e| unreachable(e.to_string()))?;
    if !address.is_tls {
        return Ok(Box::new(socket));
    }
    let host = ServerName::try_from(address.host.clone()).map_err(|e| unreachable(e.to_string()))?;
    let tls = TlsConnector::from(Arc::new(crate::tls::trusting(None)?));
    let connected = timeout(DIAL_TIMEOUT, tls.connect(host, socket)).await;
    let connected = connected.map_err(|_| unreachable("it does not speak TLS: write redis://".into()))?;
    Ok(Box::new(connected.map_err(|e| unreachable(format!("{e}; SSL_CERT_FILE names other authorities")))?))
}

fn not_resp() -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, "it does not speak as Redis does")
}

/// The ACL rules that allow every command of an import.
pub(super) const PERMISSIONS: &str = "~* +@read +@connection +@transaction +info +cluster|nodes";
/// How servers refuse a SELECT of a database that they do not have.
const NO_SUCH_DATABASE: [&str; 2] = ["DB index", "not allowed in cluster mode"];
const DIAL_TIMEOUT: Duration = Duration::from_secs(10);
const REPLY_TIMEOUT: Duration = Duration::from_secs(60);
const BUFFER_BYTES: usize = 256 << 10;
const LINE_BYTES_MAX: u64 = 64 << 10;
const BULK_BYTES_MAX: usize = COLLECTION_BYTES_MAX as usize;
/// The largest collection fits, with what RESP adds to each of its elements.
const REPLY_BYTES_MAX: usize = 4 * COLLECTION_BYTES_MAX as usize;
/// How deep lists may nest. The entries of a stream inside EXEC need four levels.
const DEPTH_MAX: usize = 8;

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_reply_that_is_too_large_is_skipped_and_the_next_one_is_read() {
        let large = format!("*2\r\n:-1\r\n${}\r\n", BULK_BYTES_MAX + 1).into_bytes();
        let replies =
            [&large[..], &vec![0; BULK_BYTES_MAX + 1], b"\r\n$4\r\nnext\r\n", &b"*1\r\n".repeat(100)]
                .concat();
        let mut source = Source::over(Box::new(io::Cursor::new(replies)), "test".into());
        assert_eq!(source.read_reply().await.unwrap(), Answer::TooLarge);
        assert_eq!(source.read_reply().await.unwrap(), Answer::Text("next".into()));
        assert_eq!(source.read_reply().await.unwrap_err().kind(), io::ErrorKind::InvalidData);
    }
}
