//! Serves RESP GET and SET to clients. All pipelined commands are started before the first reply.

use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::oneshot;

use crate::map::Map;
use crate::peer::{Peer, Reply};

const BUFFER: usize = 64 * 1024;

type Remote = oneshot::Receiver<Reply>;

/// An operation that has finished locally, and is in flight at both other nodes.
enum Started {
    Get(Reply, [Remote; 2]),
    Put([Remote; 2]),
    Other(&'static [u8]),
}

pub(crate) async fn serve(mut stream: TcpStream, map: Arc<Map>, others: [Peer; 2]) {
    let _ = stream.set_nodelay(true);
    let mut buf = BytesMut::with_capacity(BUFFER);
    let mut out = Vec::with_capacity(BUFFER);
    let mut started = Vec::new();
    while matches!(stream.read_buf(&mut buf).await, Ok(n) if n > 0) {
        loop {
            match take_command(&mut buf) {
                Ok(Some(command)) => started.push(start(&command, &map, &others)),
                Ok(None) => break,
                Err(()) => return,
            }
        }
        for op in started.drain(..) {
            finish(op, &mut out).await;
        }
        if stream.write_all(&out).await.is_err() {
            return;
        }
        out.clear();
        buf.reserve(BUFFER);
    }
}

fn start(command: &[Bytes], map: &Map, others: &[Peer; 2]) -> Started {
    match command {
        [name, key] if name.eq_ignore_ascii_case(b"GET") => {
            let remote = others.each_ref().map(|peer| peer.get(key));
            Started::Get(map.get(key), remote)
        }
        [name, key, value] if name.eq_ignore_ascii_case(b"SET") => {
            let remote = others.each_ref().map(|peer| peer.put(key, value));
            map.put(key, value);
            Started::Put(remote)
        }
        [name, ..] if name.eq_ignore_ascii_case(b"PING") => Started::Other(b"+PONG\r\n"),
        _ => Started::Other(b"-ERR only GET, SET and PING\r\n"),
    }
}

/// Waits for a quorum of two, then writes the reply.
async fn finish(op: Started, out: &mut Vec<u8>) {
    match op {
        Started::Get(local, remote) => match first_reply(remote).await {
            // Without versions, any reply will do. Prefer one that has the key.
            Some(peer_value) => match local.or(peer_value) {
                Some(value) => {
                    out.extend_from_slice(format!("${}\r\n", value.len()).as_bytes());
                    out.extend_from_slice(&value);
                    out.extend_from_slice(b"\r\n");
                }
                None => out.extend_from_slice(b"$-1\r\n"),
            },
            None => out.extend_from_slice(b"-UNAVAILABLE no quorum\r\n"),
        },
        Started::Put(remote) => match first_reply(remote).await {
            Some(_) => out.extend_from_slice(b"+OK\r\n"),
            None => out.extend_from_slice(b"-UNAVAILABLE no quorum\r\n"),
        },
        Started::Other(reply) => out.extend_from_slice(reply),
    }
}

/// Returns the first reply from the two other nodes, or `None` if both fail.
async fn first_reply([mut a, mut b]: [Remote; 2]) -> Option<Reply> {
    tokio::select! {
        biased;
        result = &mut a => match result {
            Ok(reply) => Some(reply),
            Err(_) => b.await.ok(),
        },
        result = &mut b => match result {
            Ok(reply) => Some(reply),
            Err(_) => a.await.ok(),
        },
    }
}

/// Takes one complete command from the buffer. Returns `Err` on a protocol error.
fn take_command(buf: &mut BytesMut) -> Result<Option<Vec<Bytes>>, ()> {
    let Some((count, mut at)) = header(buf, 0, b'*')? else { return Ok(None) };
    let mut spans = Vec::with_capacity(count);
    for _ in 0..count {
        let Some((len, from)) = header(buf, at, b'$')? else { return Ok(None) };
        at = from + len + 2;
        if buf.len() < at {
            buf.reserve(at - buf.len());
            return Ok(None);
        }
        spans.push((from, len));
    }
    let frame = buf.split_to(at).freeze();
    Ok(Some(spans.into_iter().map(|(from, len)| frame.slice(from..from + len)).collect()))
}

/// Parses a line such as `*3` or `$12` at `at`. Returns its number and the start of the next line.
fn header(buf: &[u8], at: usize, kind: u8) -> Result<Option<(usize, usize)>, ()> {
    let rest = &buf[at.min(buf.len())..];
    let Some(eol) = rest.iter().position(|b| *b == b'\n') else { return Ok(None) };
    if rest[0] != kind || eol < 3 || rest[eol - 1] != b'\r' {
        return Err(());
    }
    let mut number = 0usize;
    for digit in &rest[1..eol - 1] {
        if !digit.is_ascii_digit() || number > 1 << 30 {
            return Err(());
        }
        number = number * 10 + (digit - b'0') as usize;
    }
    Ok(Some((number, at + eol + 1)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commands_are_taken_whole() {
        let text = b"*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$4\r\na\r\nb\r\n*2\r\n";
        let mut buf = BytesMut::from(&text[..]);
        let command = take_command(&mut buf).unwrap().unwrap();
        assert_eq!(command, [&b"SET"[..], b"k", b"a\r\nb"]);
        assert_eq!(take_command(&mut buf), Ok(None));
        assert_eq!(buf.len(), 4);
        for cut in 0..text.len() - 4 {
            assert_eq!(take_command(&mut BytesMut::from(&text[..cut])), Ok(None), "cut at {cut}");
        }
        assert_eq!(take_command(&mut BytesMut::from(&b"GET k\r\n"[..])), Err(()));
    }
}
