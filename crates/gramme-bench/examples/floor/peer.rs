//! Between nodes: one persistent connection each way, pipelined, with length-prefixed frames.
//!
//! Request:  u32 length, u64 id, u8 operation, u16 key length, key, value.
//! Response: u32 length, u64 id, u8 found, value.
//! Lengths count what follows them; integers are big-endian.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::Mutex;
use std::time::Duration;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::net::tcp::OwnedReadHalf;
use tokio::sync::{Notify, oneshot};

use crate::map::Map;

const GET: u8 = 0;
const PUT: u8 = 1;
const BUFFER: usize = 64 * 1024;

/// A replica's reply to a get. For a put it is always `None`.
pub(crate) type Reply = Option<Bytes>;

/// The client side of the connection to another node.
#[derive(Clone)]
pub(crate) struct Peer(Arc<Link>);

struct Link {
    state: Mutex<State>,
    wake: Notify,
}

#[derive(Default)]
struct State {
    connected: bool,
    next: u64,
    out: BytesMut,
    waiting: HashMap<u64, oneshot::Sender<Reply>>,
}

impl Peer {
    pub(crate) fn start(address: String) -> Self {
        let peer = Self(Arc::new(Link { state: Mutex::default(), wake: Notify::new() }));
        tokio::spawn(run(peer.0.clone(), address));
        peer
    }

    pub(crate) fn get(&self, key: &[u8]) -> oneshot::Receiver<Reply> {
        self.send(GET, key, b"")
    }

    pub(crate) fn put(&self, key: &[u8], value: &[u8]) -> oneshot::Receiver<Reply> {
        self.send(PUT, key, value)
    }

    /// The receiver fails if the connection is down or breaks.
    fn send(&self, op: u8, key: &[u8], value: &[u8]) -> oneshot::Receiver<Reply> {
        let (done, reply) = oneshot::channel();
        let mut state = self.0.state.lock().expect("no holder panics");
        if !state.connected {
            return reply;
        }
        let id = state.next;
        state.next += 1;
        let first = state.out.is_empty();
        state.out.put_u32((8 + 1 + 2 + key.len() + value.len()) as u32);
        state.out.put_u64(id);
        state.out.put_u8(op);
        state.out.put_u16(key.len() as u16);
        state.out.put_slice(key);
        state.out.put_slice(value);
        state.waiting.insert(id, done);
        drop(state);
        if first {
            self.0.wake.notify_one();
        }
        reply
    }
}

async fn run(link: Arc<Link>, address: String) {
    loop {
        if let Ok(stream) = TcpStream::connect(&address).await {
            let _ = stream.set_nodelay(true);
            link.state.lock().expect("no holder panics").connected = true;
            let (input, mut output) = stream.into_split();
            let writer = async {
                loop {
                    let out = std::mem::take(&mut link.state.lock().expect("no holder panics").out);
                    if out.is_empty() {
                        link.wake.notified().await;
                    } else if output.write_all(&out).await.is_err() {
                        return;
                    }
                }
            };
            tokio::select! { _ = writer => {}, _ = receive(&link, input) => {} }
            let mut state = link.state.lock().expect("no holder panics");
            state.connected = false;
            state.out.clear();
            state.waiting.clear();
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

async fn receive(link: &Link, mut input: OwnedReadHalf) {
    let mut buf = BytesMut::with_capacity(BUFFER);
    while matches!(input.read_buf(&mut buf).await, Ok(n) if n > 0) {
        let mut state = link.state.lock().expect("no holder panics");
        while let Some(mut frame) = take_frame(&mut buf) {
            let id = frame.get_u64();
            let found = frame.get_u8() == 1;
            if let Some(done) = state.waiting.remove(&id) {
                let _ = done.send(found.then_some(frame));
            }
        }
        drop(state);
        buf.reserve(BUFFER);
    }
}

/// The server side: executes another node's requests.
pub(crate) async fn serve(mut stream: TcpStream, map: Arc<Map>) {
    let _ = stream.set_nodelay(true);
    let mut buf = BytesMut::with_capacity(BUFFER);
    let mut out = Vec::with_capacity(BUFFER);
    while matches!(stream.read_buf(&mut buf).await, Ok(n) if n > 0) {
        while let Some(mut frame) = take_frame(&mut buf) {
            let id = frame.get_u64();
            let op = frame.get_u8();
            let len = frame.get_u16() as usize;
            let key = frame.split_to(len);
            let reply = match op {
                GET => map.get(&key),
                _ => {
                    map.put(&key, &frame);
                    None
                }
            };
            out.put_u32((8 + 1 + reply.as_ref().map_or(0, |v| v.len())) as u32);
            out.put_u64(id);
            out.put_u8(reply.is_some() as u8);
            out.put_slice(reply.as_deref().unwrap_or(b""));
        }
        if stream.write_all(&out).await.is_err() {
            return;
        }
        out.clear();
        buf.reserve(BUFFER);
    }
}

fn take_frame(buf: &mut BytesMut) -> Option<Bytes> {
    let len = u32::from_be_bytes(buf.get(..4)?.try_into().ok()?) as usize;
    if buf.len() < 4 + len {
        buf.reserve(4 + len - buf.len());
        return None;
    }
    buf.advance(4);
    Some(buf.split_to(len).freeze())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn frames_are_taken_whole() {
        let mut buf = BytesMut::from(&b"\0\0\0\x02ab\0\0\0\x01"[..]);
        assert_eq!(take_frame(&mut buf).as_deref(), Some(&b"ab"[..]));
        assert_eq!(take_frame(&mut buf), None);
        buf.put_u8(b'c');
        assert_eq!(take_frame(&mut buf).as_deref(), Some(&b"c"[..]));
    }
}
