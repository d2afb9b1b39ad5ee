//! Encodes requests and parses responses, in RESP or in Gramme's HTTP API.

use crate::mix::Kind;
use gramme_wire::resp::{HASH_SLOTS, hash_slot};
use serde::{Deserialize, Serialize};
use std::fmt;
use std::io::Write;
use std::net::SocketAddr;
use std::ops::Range;

/// The protocol that clients speak.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Door {
    /// Redis' protocol, RESP2.
    Resp,
    /// Gramme's HTTP routes.
    Http,
}

/// The protocol and credentials that the clients use.
#[derive(Clone)]
pub(crate) struct Protocol {
    pub(crate) door: Door,
    pub(crate) token: Option<String>,
    /// The number of replicas that must confirm a write in Redis (`WAIT`).
    pub(crate) wait: Option<u32>,
    /// Whether the master and those replicas must have synced the write (`WAITAOF`).
    pub(crate) waits_for_disk: bool,
}

/// Omits the token.
impl fmt::Debug for Protocol {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Protocol").field("door", &self.door).field("wait", &self.wait).finish_non_exhaustive()
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Response {
    Done,
    /// There is no such key.
    NotFound,
    /// The value, as a range of the input.
    Value(Range<usize>),
    /// The store refuses the request, for this reason.
    Refused(String),
}

/// How long `WAIT` waits, in milliseconds.
const WAIT_MS: &str = "1000";

impl Protocol {
    /// Writes the authentication request, if one is needed. Returns whether to expect a reply.
    pub(crate) fn hello(&self, out: &mut Vec<u8>) -> bool {
        match (self.door, &self.token) {
            (Door::Resp, Some(token)) => {
                command(out, &[b"AUTH", token.as_bytes()]);
                true
            }
            _ => false,
        }
    }

    pub(crate) fn read(&self, out: &mut Vec<u8>, key: &str) {
        match self.door {
            Door::Resp => command(out, &[b"GET", key.as_bytes()]),
            Door::Http => self.head(out, "GET", key, None),
        }
    }

    pub(crate) fn write(&self, out: &mut Vec<u8>, key: &str, value: &[u8]) {
        match self.door {
            Door::Resp => {
                command(out, &[b"SET", key.as_bytes(), value]);
                if let Some(replicas) = self.wait {
                    let (replicas, timeout) = (replicas.to_string(), WAIT_MS.as_bytes());
                    match self.waits_for_disk {
                        true => command(out, &[b"WAITAOF", b"1", replicas.as_bytes(), timeout]),
                        false => command(out, &[b"WAIT", replicas.as_bytes(), timeout]),
                    }
                }
            }
            Door::Http => {
                self.head(out, "PUT", key, Some(value.len()));
                out.extend_from_slice(value);
            }
        }
    }

    fn head(&self, out: &mut Vec<u8>, method: &str, key: &str, length: Option<usize>) {
        append(out, format_args!("{method} /v1/kv/default/{key} HTTP/1.1\r\nHost: localhost\r\n"));
        if let Some(token) = &self.token {
            append(out, format_args!("Authorization: Bearer {token}\r\n"));
        }
        if let Some(length) = length {
            append(out, format_args!("Content-Length: {length}\r\n"));
        }
        out.extend_from_slice(b"\r\n");
    }

    /// Parses the response to a request. Returns it with its length, or `None` if it is incomplete. Fails on a protocol error.
    pub(crate) fn parse_response(
        &self,
        input: &[u8],
        kind: Kind,
    ) -> Result<Option<(Response, usize)>, String> {
        match self.door {
            Door::Http => http(input),
            Door::Resp => match (resp(input)?, self.wait) {
                (Some((Response::Done, end)), Some(replicas)) if kind != Kind::Read => {
                    confirmed(input, end, replicas)
                }
                (response, _) => Ok(response),
            },
        }
    }
}

/// Writes a command as an array of strings.
pub(crate) fn command(out: &mut Vec<u8>, parts: &[&[u8]]) {
    append(out, format_args!("*{}\r\n", parts.len()));
    for part in parts {
        append(out, format_args!("${}\r\n", part.len()));
        out.extend_from_slice(part);
        out.extend_from_slice(b"\r\n");
    }
}

fn append(out: &mut Vec<u8>, text: std::fmt::Arguments<'_>) {
    // Writing to memory does not fail.
    let _ = out.write_fmt(text);
}

/// Parses the reply to the WAIT or WAITAOF that follows a SET.
fn confirmed(input: &[u8], end: usize, wanted: u32) -> Result<Option<(Response, usize)>, String> {
    let Some((reply, after)) = Reply::read(input, end)? else { return Ok(None) };
    // WAITAOF replies with two counts: the master's and the replicas'.
    let reply = match reply {
        Reply::Array(counts) if let [Reply::Integer(1), Reply::Integer(replicas)] = counts[..] => {
            Reply::Integer(replicas)
        }
        other => other,
    };
    let response = match reply {
        Reply::Integer(replicas) if replicas >= i64::from(wanted) => Response::Done,
        Reply::Integer(replicas) => {
            Response::Refused(format!("{replicas} of {wanted} replicas have confirmed the write"))
        }
        other => Response::Refused(format!("WAIT was answered with {other:?}")),
    };
    Ok(Some((response, after)))
}

fn resp(input: &[u8]) -> Result<Option<(Response, usize)>, String> {
    let Some((reply, end)) = Reply::read(input, 0)? else { return Ok(None) };
    let response = match reply {
        Reply::Status(_) => Response::Done,
        Reply::Nil => Response::NotFound,
        Reply::Bulk(value) => Response::Value(value),
        Reply::Error(reason) => Response::Refused(reason),
        Reply::Integer(_) | Reply::Array(_) => {
            return Err("the server sent an unexpected reply type".into());
        }
    };
    Ok(Some((response, end)))
}

/// A RESP reply.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Reply {
    Status(String),
    Error(String),
    Integer(i64),
    Bulk(Range<usize>),
    Nil,
    Array(Vec<Reply>),
}

impl Reply {
    /// Parses the reply that begins at `at`. Returns it with its end offset, or `None` if it is incomplete.
    pub(crate) fn read(input: &[u8], at: usize) -> Result<Option<(Reply, usize)>, String> {
        let Some(line_len) = input[at..].windows(2).position(|two| two == b"\r\n") else { return Ok(None) };
        let (line, after) = (&input[at..at + line_len], at + line_len + 2);
        let text = || String::from_utf8_lossy(&line[1..]).into_owned();
        let number = || text().parse::<i64>().map_err(|_| protocol_error(line));
        let reply = match line.first() {
            Some(b'+') => Reply::Status(text()),
            Some(b'-') => Reply::Error(text()),
            Some(b':') => Reply::Integer(number()?),
            Some(b'$' | b'*') if number()? < 0 => Reply::Nil,
            Some(b'$') => {
                let end = after + number()? as usize;
                return Ok((input.len() >= end + 2).then_some((Reply::Bulk(after..end), end + 2)));
            }
            Some(b'*') => {
                let (mut items, mut end) = (Vec::new(), after);
                for _ in 0..number()? {
                    let Some((item, next)) = Reply::read(input, end)? else { return Ok(None) };
                    items.push(item);
                    end = next;
                }
                return Ok(Some((Reply::Array(items), end)));
            }
            _ => return Err(protocol_error(line)),
        };
        Ok(Some((reply, after)))
    }
}

fn protocol_error(line: &[u8]) -> String {
    let prefix = String::from_utf8_lossy(&line[..line.len().min(40)]).into_owned();
    format!("the server does not speak this protocol; its answer begins with {prefix:?}")
}

fn http(input: &[u8]) -> Result<Option<(Response, usize)>, String> {
    let mut headers = [httparse::EMPTY_HEADER; 64];
    let mut head = httparse::Response::new(&mut headers);
    let begin = match head.parse(input) {
        Ok(httparse::Status::Complete(begin)) => begin,
        Ok(httparse::Status::Partial) => return Ok(None),
        Err(_) => return Err(protocol_error(input)),
    };
    let length = head.headers.iter().find(|header| header.name.eq_ignore_ascii_case("content-length"));
    let length = length.and_then(|header| std::str::from_utf8(header.value).ok()?.parse::<usize>().ok());
    let end = begin + length.unwrap_or(0);
    if input.len() < end {
        return Ok(None);
    }
    let response = match head.code.unwrap_or(0) {
        200 | 300 => Response::Value(begin..end),
        201 | 204 => Response::Done,
        404 => Response::NotFound,
        code => {
            let problem: serde_json::Value = serde_json::from_slice(&input[begin..end]).unwrap_or_default();
            let body = String::from_utf8_lossy(&input[begin..end.min(begin + 200)]);
            let detail = problem["detail"].as_str().unwrap_or(&body);
            Response::Refused(format!("status {code}: {detail}"))
        }
    };
    Ok(Some((response, end)))
}

/// A Redis Cluster's map from hash slots to nodes.
#[derive(Clone, Debug)]
pub(crate) struct Slots {
    pub(crate) nodes: Vec<SocketAddr>,
    node_of: Vec<u16>,
}

impl Slots {
    /// Parses the reply to `CLUSTER SLOTS`. Returns `None` if the server is not a Redis Cluster.
    pub(crate) fn read(input: &[u8], reply: &Reply) -> Option<Slots> {
        let Reply::Array(ranges) = reply else { return None };
        let mut slots = Slots { nodes: Vec::new(), node_of: vec![0; HASH_SLOTS.into()] };
        for range in ranges {
            let Reply::Array(parts) = range else { return None };
            let [Reply::Integer(first), Reply::Integer(last), Reply::Array(master), ..] = &parts[..] else {
                return None;
            };
            let [Reply::Bulk(host), Reply::Integer(port), ..] = &master[..] else { return None };
            let host = std::str::from_utf8(&input[host.clone()]).ok()?;
            let node = SocketAddr::new(host.parse().ok()?, u16::try_from(*port).ok()?);
            let at = slots.nodes.iter().position(|known| *known == node).unwrap_or_else(|| {
                slots.nodes.push(node);
                slots.nodes.len() - 1
            });
            slots.node_of.get_mut(*first as usize..=*last as usize)?.fill(at as u16);
        }
        (!slots.nodes.is_empty()).then_some(slots)
    }

    /// Returns the index of the node that owns a key.
    pub(crate) fn node_of(&self, key: &str) -> usize {
        usize::from(self.node_of[usize::from(hash_slot(key.as_bytes()))])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn protocol(door: Door, wait: Option<u32>) -> Protocol {
        Protocol { door, token: Some("secret".into()), wait, waits_for_disk: false }
    }

    #[test]
    fn with_waitaof_a_write_counts_once_the_master_and_enough_replicas_have_synced_it() {
        let (protocol, mut out) =
            (Protocol { waits_for_disk: true, ..protocol(Door::Resp, Some(1)) }, Vec::new());
        protocol.write(&mut out, "k", b"v");
        assert!(out.ends_with(b"$7\r\nWAITAOF\r\n$1\r\n1\r\n$1\r\n1\r\n$4\r\n1000\r\n"));
        let is_done = |local: u8, replicas: u8| {
            let input = format!("+OK\r\n*2\r\n:{local}\r\n:{replicas}\r\n");
            matches!(confirmed(input.as_bytes(), 5, 1), Ok(Some((Response::Done, _))))
        };
        assert_eq!([is_done(1, 2), is_done(1, 0), is_done(0, 1)], [true, false, false]);
    }

    /// Parses a response, and checks that every proper prefix of it is incomplete.
    fn parse(protocol: &Protocol, kind: Kind, bytes: &[u8]) -> Response {
        for cut in 0..bytes.len() {
            assert_eq!(protocol.parse_response(&bytes[..cut], kind), Ok(None), "cut at {cut}");
        }
        let (response, end) = protocol.parse_response(bytes, kind).expect("an answer").expect("a whole one");
        assert_eq!(end, bytes.len());
        response
    }

    #[test]
    fn redis_answers_are_understood_however_they_are_cut() {
        let plain = protocol(Door::Resp, None);
        assert_eq!(parse(&plain, Kind::Write, b"+OK\r\n"), Response::Done);
        assert_eq!(parse(&plain, Kind::Read, b"$-1\r\n"), Response::NotFound);
        assert_eq!(parse(&plain, Kind::Read, b"$4\r\na\r\nb\r\n"), Response::Value(4..8));
        assert_eq!(parse(&plain, Kind::Write, b"-ERR no\r\n"), Response::Refused("ERR no".into()));
        assert!(plain.parse_response(b"HTTP/1.1 400 Bad Request\r\n", Kind::Read).is_err());
        let waits = protocol(Door::Resp, Some(1));
        assert_eq!(parse(&waits, Kind::Write, b"+OK\r\n:2\r\n"), Response::Done);
        assert!(matches!(parse(&waits, Kind::Write, b"+OK\r\n:0\r\n"), Response::Refused(_)));
        assert_eq!(parse(&waits, Kind::Read, b"$1\r\nx\r\n"), Response::Value(4..5));
    }

    #[test]
    fn http_answers_are_understood_however_they_are_cut() {
        let http = protocol(Door::Http, None);
        let value = b"HTTP/1.1 200 OK\r\ncontent-length: 3\r\n\r\nabc";
        assert_eq!(parse(&http, Kind::Read, value), Response::Value(38..41));
        assert_eq!(parse(&http, Kind::Write, b"HTTP/1.1 204 No Content\r\n\r\n"), Response::Done);
        assert_eq!(parse(&http, Kind::Read, b"HTTP/1.1 404 Not Found\r\n\r\n"), Response::NotFound);
        let refused = parse(&http, Kind::Read, b"HTTP/1.1 503 x\r\nContent-Length: 4\r\n\r\nbusy");
        assert_eq!(refused, Response::Refused("status 503: busy".into()));
        assert!(http.parse_response(b"-ERR unknown command\r\n", Kind::Read).is_err());
    }

    #[test]
    fn requests_say_who_the_client_is() {
        let mut out = Vec::new();
        assert!(protocol(Door::Resp, None).hello(&mut out));
        protocol(Door::Resp, Some(1)).write(&mut out, "k", b"v");
        let expected = "*2\r\n$4\r\nAUTH\r\n$6\r\nsecret\r\n*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$1\r\nv\r\n*3\r\n$4\r\nWAIT\r\n$1\r\n1\r\n$4\r\n1000\r\n";
        assert_eq!(String::from_utf8_lossy(&out), expected);
        out.clear();
        assert!(!protocol(Door::Http, None).hello(&mut out));
        protocol(Door::Http, None).write(&mut out, "k", b"v");
        let expected = "PUT /v1/kv/default/k HTTP/1.1\r\nHost: localhost\r\nAuthorization: Bearer secret\r\nContent-Length: 1\r\n\r\nv";
        assert_eq!(String::from_utf8_lossy(&out), expected);
    }

    #[test]
    fn keys_of_a_redis_cluster_go_to_the_nodes_that_have_them() {
        let master = |port: i64| Reply::Array(vec![Reply::Bulk(0..9), Reply::Integer(port)]);
        let range =
            |first, last, port| Reply::Array(vec![Reply::Integer(first), Reply::Integer(last), master(port)]);
        let reply =
            Reply::Array(vec![range(0, 12_738, 1), range(12_739, 12_739, 2), range(12_740, 16_383, 1)]);
        let slots = Slots::read(b"127.0.0.1", &reply).expect("a cluster");
        assert_eq!(slots.nodes.len(), 2);
        // Redis' documentation names this slot.
        assert_eq!((slots.node_of("123456789"), slots.node_of("foo")), (1, 0));
        assert!(Slots::read(b"", &Reply::Error("ERR".into())).is_none());
    }
}
