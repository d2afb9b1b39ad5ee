//! A RESP2 client, for the commands that talk to Redis or to a node's Redis port.

use bytes::Bytes;
use gramme_core::limits::COLLECTION_BYTES_MAX;
use std::io;
use std::pin::Pin;
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader};
use tokio::time::timeout;

pub type Command<'a> = Vec<&'a [u8]>;

/// A reply from the server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RespReply {
    Text(Bytes),
    Number(i64),
    List(Vec<RespReply>),
    Null,
    Error(String),
    /// A reply that is larger than any value Gramme can store. It was read and discarded, so the connection is still usable.
    TooLarge,
}

impl RespReply {
    pub fn text(self) -> Option<Bytes> {
        if let RespReply::Text(text) = self { Some(text) } else { None }
    }

    pub fn list(self) -> Option<Vec<RespReply>> {
        if let RespReply::List(list) = self { Some(list) } else { None }
    }

    pub fn number(&self) -> Option<i64> {
        if let RespReply::Number(number) = self { Some(*number) } else { None }
    }

    /// Returns the strings of an array, or `None` if it contains anything else.
    pub fn texts(self) -> Option<Vec<Bytes>> {
        self.list()?.into_iter().map(RespReply::text).collect()
    }

    /// Looks up a value in an array of alternating names and values.
    pub fn field(&self, name: &str) -> Option<&RespReply> {
        let RespReply::List(list) = self else { return None };
        let is_named = |pair: &&[RespReply; 2]| matches!(&pair[0], RespReply::Text(text) if text == name);
        list.as_chunks().0.iter().find(is_named).map(|pair| &pair[1])
    }

    pub fn error(&self) -> Option<&str> {
        if let RespReply::Error(message) = self { Some(message) } else { None }
    }

    /// Describes a reply that is not what `command` should return.
    pub fn describe_unexpected(&self, command: &str) -> String {
        match self.error() {
            Some(message) => format!("the server refuses {command} ({})", message.trim_end()),
            None => format!("the server does not answer {command} as Redis does"),
        }
    }
}

pub trait Stream: AsyncRead + AsyncWrite + Unpin + Send {}
impl<S: AsyncRead + AsyncWrite + Unpin + Send> Stream for S {}

pub struct Connection {
    stream: BufReader<Box<dyn Stream>>,
    /// How many more bytes the current reply may have. `None` once it is too large.
    budget: Option<usize>,
}

impl Connection {
    pub fn new(stream: Box<dyn Stream>) -> Connection {
        Connection { stream: BufReader::with_capacity(BUFFER_BYTES, stream), budget: None }
    }

    /// Sends a pipeline. Returns one reply for each command.
    pub async fn exchange(&mut self, commands: &[Command<'_>]) -> io::Result<Vec<RespReply>> {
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

    pub async fn read_reply(&mut self) -> io::Result<RespReply> {
        self.budget = Some(REPLY_BYTES_MAX);
        let reply = self.element(0).await?;
        Ok(if self.budget.is_some() { reply } else { RespReply::TooLarge })
    }

    fn element(&mut self, depth: usize) -> Pin<Box<dyn Future<Output = io::Result<RespReply>> + Send + '_>> {
        Box::pin(async move {
            let (kind, rest) = self.line().await?;
            let number = || rest.parse::<i64>().map_err(|_| not_resp());
            match kind {
                b'+' => Ok(RespReply::Text(rest.into())),
                b'-' => Ok(RespReply::Error(rest)),
                b':' => Ok(RespReply::Number(number()?)),
                b'$' => self.bulk(number()?).await,
                b'*' if depth < DEPTH_MAX => {
                    let count = number()?;
                    let mut list = Vec::new();
                    for _ in 0..count {
                        // Most elements are bulk strings, so read those without boxing a future.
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
                    Ok(if count < 0 { RespReply::Null } else { RespReply::List(list) })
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

    async fn bulk(&mut self, bytes: i64) -> io::Result<RespReply> {
        let Ok(bytes) = usize::try_from(bytes) else { return Ok(RespReply::Null) };
        self.budget =
            self.budget.and_then(|budget| budget.checked_sub(bytes)).filter(|_| bytes <= BULK_BYTES_MAX);
        if self.budget.is_none() {
            let length = bytes as u64 + 2;
            let skipped =
                tokio::io::copy_buf(&mut (&mut self.stream).take(length), &mut tokio::io::sink()).await?;
            return if skipped == length {
                Ok(RespReply::TooLarge)
            } else {
                Err(io::ErrorKind::UnexpectedEof.into())
            };
        }
        let mut text = vec![0; bytes + 2];
        self.stream.read_exact(&mut text).await?;
        text.truncate(bytes);
        Ok(RespReply::Text(text.into()))
    }
}

fn not_resp() -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, "it does not speak the Redis protocol")
}

const REPLY_TIMEOUT: Duration = Duration::from_secs(60);
const BUFFER_BYTES: usize = 256 << 10;
const LINE_BYTES_MAX: u64 = 64 << 10;
const BULK_BYTES_MAX: usize = COLLECTION_BYTES_MAX as usize;
/// Enough for the largest collection, including RESP's overhead per element.
const REPLY_BYTES_MAX: usize = 4 * COLLECTION_BYTES_MAX as usize;
/// The maximum nesting of arrays. A stream's entries inside EXEC need four levels.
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
        let mut connection = Connection::new(Box::new(io::Cursor::new(replies)));
        assert_eq!(connection.read_reply().await.unwrap(), RespReply::TooLarge);
        assert_eq!(connection.read_reply().await.unwrap(), RespReply::Text("next".into()));
        assert_eq!(connection.read_reply().await.unwrap_err().kind(), io::ErrorKind::InvalidData);
    }
}
