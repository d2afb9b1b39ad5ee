//! Reads a response line by line, as it arrives.

use crate::problem::Problem;
use crate::response::{StreamingResponse, root_cause};
use bytes::{Buf, Bytes, BytesMut};
use gramme_core::limits::{ENTRY_BYTES_MAX, REQUEST_MS};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use serde_json::Value as Json;
use std::time::Duration;
use tokio::time::timeout;

pub(crate) struct Stream {
    pub(crate) node: String,
    body: Incoming,
    unread: BytesMut,
    /// How many bytes at the start of `unread` are known to contain no line break.
    searched: usize,
}

pub(crate) enum Line {
    Whole(Bytes),
    End,
    Broken(String),
}

impl Stream {
    pub(crate) fn new(node: String, response: StreamingResponse) -> Stream {
        Stream { node, body: response.body, unread: BytesMut::new(), searched: 0 }
    }

    /// Reads the next line, without its line break.
    pub(crate) async fn line(&mut self, idle_timeout: Duration) -> Line {
        loop {
            if let Some(at) = self.unread[self.searched..].iter().position(|&byte| byte == b'\n') {
                let line = self.unread.split_to(self.searched + at).freeze();
                self.unread.advance(1);
                self.searched = 0;
                return Line::Whole(line);
            }
            self.searched = self.unread.len();
            if self.unread.len() > ENTRY_BYTES_MAX {
                return Line::Broken(format!("a line is longer than {ENTRY_BYTES_MAX} bytes"));
            }
            match timeout(idle_timeout, self.body.frame()).await {
                Err(_) => return Line::Broken(format!("silent for {} ms", idle_timeout.as_millis())),
                Ok(Some(Err(error))) => {
                    return Line::Broken(format!("the connection broke: {}", root_cause(&error)));
                }
                Ok(Some(Ok(frame))) => {
                    if let Ok(part) = frame.into_data() {
                        self.unread.extend_from_slice(&part);
                    }
                }
                Ok(None) if self.unread.is_empty() => return Line::End,
                Ok(None) => return Line::Broken("the stream ended within a line".to_string()),
            }
        }
    }
}

pub(crate) async fn read_problem(response: StreamingResponse) -> Problem {
    let status = response.status;
    let body = timeout(IDLE_TIMEOUT, response.body.collect()).await;
    let bytes = body.ok().and_then(Result::ok).map(|collected| collected.to_bytes()).unwrap_or_default();
    Problem::from_json(status, &serde_json::from_slice(&bytes).unwrap_or(Json::Null))
}

/// How long a node may be silent. A working node sends a page or an error at least this often.
pub(crate) const IDLE_TIMEOUT: Duration = Duration::from_millis(2 * REQUEST_MS);
