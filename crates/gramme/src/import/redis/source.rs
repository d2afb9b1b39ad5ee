//! A connection to the server whose keys are copied. It speaks RESP 2, which Redis, Valkey, KeyDB and Dragonfly know.

use crate::failure::Failure;
use bytes::Bytes;
use gramme_core::limits::RESP_COMMAND_BYTES_MAX;
use percent_encoding::percent_decode_str;
use rustls::pki_types::ServerName;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;

/// An address such as `redis://user:password@host:6379/0`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Address {
    is_tls: bool,
    host: String,
    port: u16,
    user: Option<String>,
    password: Option<String>,
    /// The only database to copy, if the address names one.
    pub(super) database: Option<u64>,
}

impl Address {
    /// Returns whether a text is meant as the address of a server, and not as the name of a file.
    pub(crate) fn is_meant(text: &str) -> bool {
        text.starts_with("redis://") || text.starts_with("rediss://")
    }

    pub(crate) fn read(text: &str) -> Result<Address, Failure> {
        let bad = |why: &str| {
            // The address may hold a password, so the sentence does not repeat it.
            Failure::usage(format!(
                "the address of the server has {why}: write redis://HOST:PORT, or redis://USER:PASSWORD@HOST:PORT/DATABASE"
            ))
        };
        let (scheme, rest) = text.split_once("://").ok_or_else(|| bad("no scheme"))?;
        let (rest, database) = match rest.split_once('/') {
            None | Some((_, "")) => (rest.trim_end_matches('/'), None),
            Some((rest, number)) => {
                (rest, Some(number.parse().map_err(|_| bad("a database that is no number"))?))
            }
        };
        let (login, place) =
            rest.rsplit_once('@').map_or((None, rest), |(login, place)| (Some(login), place));
        let decoded = |part: &str| percent_decode_str(part).decode_utf8_lossy().into_owned();
        let (user, password) = match login.map(|login| login.split_once(':').unwrap_or((login, ""))) {
            None => (None, None),
            Some((user, password)) => (Some(decoded(user)), Some(decoded(password))),
        };
        let (host, port) = match place.rsplit_once(':') {
            Some((host, port)) if !port.ends_with(']') => {
                (host, port.parse().map_err(|_| bad("a port that is no number"))?)
            }
            _ => (place, PORT),
        };
        let host = host.trim_matches(['[', ']']).to_ascii_lowercase();
        if host.is_empty() {
            return Err(bad("no host"));
        }
        let user = user.filter(|user| !user.is_empty());
        Ok(Address { is_tls: scheme == "rediss", host, port, user, password, database })
    }

    /// Returns the address without its login, for people and as the name of the server.
    pub(super) fn shown(&self) -> String {
        let host = if self.host.contains(':') { format!("[{}]", self.host) } else { self.host.clone() };
        format!("{host}:{}", self.port)
    }
}

/// What the server answers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Answer {
    Text(Bytes),
    Number(i64),
    List(Vec<Answer>),
    Nothing,
    Refused(String),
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
}

pub(super) trait Stream: AsyncRead + AsyncWrite + Unpin + Send {}
impl<S: AsyncRead + AsyncWrite + Unpin + Send> Stream for S {}

pub(super) struct Source {
    stream: BufReader<Box<dyn Stream>>,
    name: String,
}

impl Source {
    pub(super) fn over(stream: Box<dyn Stream>, name: String) -> Source {
        Source { stream: BufReader::with_capacity(BUFFER_BYTES, stream), name }
    }

    pub(super) async fn connect(address: &Address) -> Result<Source, Failure> {
        let name = address.shown();
        let no_answer = |why: String| Failure::failed(format!("{name} cannot be reached: {why}"));
        let dialled = timeout(DIAL, TcpStream::connect((&*address.host, address.port))).await;
        let socket = dialled.map_err(|_| no_answer("it does not answer".into()))?;
        let socket = socket.map_err(|e| no_answer(e.to_string()))?;
        socket.set_nodelay(true).map_err(|e| no_answer(e.to_string()))?;
        let stream: Box<dyn Stream> = match address.is_tls {
            false => Box::new(socket),
            true => {
                let host =
                    ServerName::try_from(address.host.clone()).map_err(|e| no_answer(e.to_string()))?;
                let tls = TlsConnector::from(Arc::new(crate::tls::trusting(None)?));
                let connected = timeout(DIAL, tls.connect(host, socket)).await;
                let connected =
                    connected.map_err(|_| no_answer("it does not speak TLS: write redis://".into()))?;
                Box::new(
                    connected
                        .map_err(|e| no_answer(format!("{e}; SSL_CERT_FILE names other authorities")))?,
                )
            }
        };
        let mut source = Source::over(stream, name);
        if let Some(password) = &address.password {
            let login = address.user.iter().chain([password]).map(|part| part.as_bytes());
            let login: Vec<&[u8]> = std::iter::once(&b"AUTH"[..]).chain(login).collect();
            if let Answer::Refused(why) = source.ask(&login).await? {
                return Err(Failure::failed(format!("{} does not let us in: {why}", source.name)));
            }
        }
        match source.ask(&[b"PING"]).await? {
            Answer::Refused(why) => Err(Failure::failed(format!("{} answers: {why}", source.name))),
            _ => Ok(source),
        }
    }

    /// Sends one command and returns its answer.
    pub(super) async fn ask(&mut self, command: &[&[u8]]) -> Result<Answer, Failure> {
        let mut answers = self.ask_all(&[command.to_vec()]).await?;
        Ok(answers.pop().unwrap_or(Answer::Nothing))
    }

    /// Sends commands together. Returns their answers in order.
    pub(super) async fn ask_all(&mut self, commands: &[Vec<&[u8]>]) -> Result<Vec<Answer>, Failure> {
        let mut sent = Vec::new();
        for command in commands {
            sent.extend(format!("*{}\r\n", command.len()).into_bytes());
            for part in command {
                sent.extend(format!("${}\r\n", part.len()).into_bytes());
                sent.extend_from_slice(part);
                sent.extend(b"\r\n");
            }
        }
        let broken = |name: &str, e: io::Error| {
            Failure::failed(format!("{name} broke off: {e}; import again to go on"))
        };
        self.stream.write_all(&sent).await.map_err(|e| broken(&self.name, e))?;
        self.stream.flush().await.map_err(|e| broken(&self.name, e))?;
        let mut answers = Vec::with_capacity(commands.len());
        for _ in commands {
            let answer =
                timeout(PATIENCE, self.hear()).await.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()));
            answers.push(answer.map_err(|e| broken(&self.name, e))?);
        }
        Ok(answers)
    }

    pub(super) fn hear(&mut self) -> Pin<Box<dyn Future<Output = io::Result<Answer>> + Send + '_>> {
        Box::pin(async move {
            let (kind, rest) = self.line().await?;
            let odd = || io::Error::new(io::ErrorKind::InvalidData, "it does not speak as Redis does");
            let number = || rest.parse::<i64>().map_err(|_| odd());
            match kind {
                b'+' => Ok(Answer::Text(rest.into())),
                b'-' => Ok(Answer::Refused(rest)),
                b':' => Ok(Answer::Number(number()?)),
                b'$' => self.bulk(number()?).await,
                b'*' => {
                    let count = number()?;
                    let mut list = Vec::new();
                    for _ in 0..count {
                        // Most elements are texts. They need no future of their own.
                        let next = self.stream.fill_buf().await?.first().copied();
                        let element = match next {
                            Some(b'$') => {
                                let (_, bytes) = self.line().await?;
                                self.bulk(bytes.parse().map_err(|_| odd())?).await?
                            }
                            _ => self.hear().await?,
                        };
                        list.push(element);
                    }
                    Ok(if count < 0 { Answer::Nothing } else { Answer::List(list) })
                }
                _ => Err(odd()),
            }
        })
    }

    async fn line(&mut self) -> io::Result<(u8, String)> {
        let mut line = Vec::new();
        (&mut self.stream).take(LINE_BYTES_MAX).read_until(b'\n', &mut line).await?;
        match &line[..] {
            [kind, rest @ .., b'\r', b'\n'] => Ok((*kind, String::from_utf8_lossy(rest).into_owned())),
            [] => Err(io::ErrorKind::UnexpectedEof.into()),
            _ => Err(io::Error::new(io::ErrorKind::InvalidData, "it does not speak as Redis does")),
        }
    }

    async fn bulk(&mut self, bytes: i64) -> io::Result<Answer> {
        let Ok(bytes) = usize::try_from(bytes) else { return Ok(Answer::Nothing) };
        if bytes > ANSWER_BYTES_MAX {
            return Err(io::Error::new(io::ErrorKind::InvalidData, "it sends a value that is too large"));
        }
        let mut text = vec![0; bytes + 2];
        self.stream.read_exact(&mut text).await?;
        text.truncate(bytes);
        Ok(Answer::Text(text.into()))
    }
}

const PORT: u16 = 6379;
/// How long the server may take to greet.
const DIAL: Duration = Duration::from_secs(10);
/// How long it may take for an answer.
const PATIENCE: Duration = Duration::from_secs(60);
const BUFFER_BYTES: usize = 256 << 10;
const LINE_BYTES_MAX: u64 = 64 << 10;
const ANSWER_BYTES_MAX: usize = RESP_COMMAND_BYTES_MAX;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_taken_as_people_write_them() {
        let read = |text: &str| Address::read(text).unwrap();
        assert_eq!(read("redis://Cache.local").shown(), "cache.local:6379");
        assert_eq!(read("redis://[::1]:7000/").shown(), "[::1]:7000");
        assert_eq!(read("redis://[::1]").shown(), "[::1]:6379");
        let all = read("rediss://ann:p%40ss:word@h:1/3");
        assert_eq!((all.is_tls, all.database), (true, Some(3)));
        assert_eq!((all.user.as_deref(), all.password.as_deref()), (Some("ann"), Some("p@ss:word")));
        assert_eq!(read("redis://:secret@h").user, None);
        for bad in ["redis://", "redis://h:x", "redis://h/x", "redis://secret@"] {
            let why = Address::read(bad).unwrap_err();
            assert!(!why.sentence().contains("secret"), "{}", why.sentence());
        }
    }
}
