//! A mock node on real sockets. It follows a script of replies, and records the requests.

use std::collections::VecDeque;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, Mutex};

/// What the node does with one request.
#[derive(Clone)]
pub(crate) enum Reply {
    /// Responds with this status, headers and body.
    Respond(u16, Vec<(&'static str, String)>, String),
    /// Reads the request and closes the connection.
    HangUp,
    /// Reads the request and never responds.
    Silence,
    /// Starts a chunked response with this text, and closes the connection.
    Truncated(String),
    /// Waits for a signal, and then performs the inner reply.
    Delayed(Arc<Mutex<Receiver<()>>>, Box<Reply>),
}

impl Reply {
    /// Delays `reply` until the returned sender signals.
    pub(crate) fn delayed(reply: Reply) -> (Sender<()>, Reply) {
        let (release, signal) = channel();
        (release, Reply::Delayed(Arc::new(Mutex::new(signal)), Box::new(reply)))
    }
}

/// A received request, with header names in lower case.
#[derive(Clone, Debug, Default)]
pub(crate) struct RecordedRequest {
    pub(crate) method: String,
    pub(crate) path: String,
    pub(crate) headers: Vec<(String, String)>,
    pub(crate) body: Vec<u8>,
}

impl RecordedRequest {
    pub(crate) fn header(&self, name: &str) -> Option<&str> {
        self.headers.iter().find(|(n, _)| n == name).map(|(_, v)| v.as_str())
    }
}

pub(crate) struct Node {
    pub(crate) url: String,
    requests: Arc<Mutex<Vec<RecordedRequest>>>,
}

/// A hook that can answer a request in place of the script. It returns `None` to leave the request to the script.
pub(crate) type Interceptor = dyn Fn(&RecordedRequest) -> Option<Reply> + Send + Sync;

impl Node {
    /// Starts a node that answers each request with the next of `replies`, and repeats the last one when they run out.
    pub(crate) fn start(replies: impl IntoIterator<Item = Reply>) -> Node {
        Node::with_interceptor(Arc::new(|_| None), replies)
    }

    /// Like [`Node::start`], but `intercept` sees each request first.
    pub(crate) fn with_interceptor(
        intercept: Arc<Interceptor>,
        replies: impl IntoIterator<Item = Reply>,
    ) -> Node {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let requests = Arc::new(Mutex::new(Vec::new()));
        let script = Arc::new(Mutex::new(replies.into_iter().collect::<VecDeque<_>>()));
        let log = requests.clone();
        std::thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let (log, script, intercept) = (log.clone(), script.clone(), intercept.clone());
                std::thread::spawn(move || serve(stream, &*intercept, &log, &script));
            }
        });
        Node { url, requests }
    }

    pub(crate) fn requests(&self) -> Vec<RecordedRequest> {
        self.requests.lock().unwrap().clone()
    }
}

/// Two addresses at which nothing listens: port 1 is reserved, and has been unused for decades.
pub(crate) fn dead_addresses() -> [String; 2] {
    ["http://127.0.0.1:1".to_string(), "http://127.0.0.2:1".to_string()]
}

fn serve(
    stream: TcpStream,
    intercept: &Interceptor,
    log: &Mutex<Vec<RecordedRequest>>,
    script: &Mutex<VecDeque<Reply>>,
) -> Option<()> {
    let mut reader = BufReader::new(stream.try_clone().ok()?);
    let mut writer = stream;
    loop {
        let request = read_request(&mut reader)?;
        let has_body = request.method != "HEAD";
        let mut reply = match intercept(&request) {
            Some(reply) => reply,
            None => {
                log.lock().unwrap().push(request);
                let mut script = script.lock().unwrap();
                if script.len() > 1 { script.pop_front()? } else { script.front()?.clone() }
            }
        };
        while let Reply::Delayed(signal, then) = reply {
            signal.lock().unwrap().recv().ok()?;
            reply = *then;
        }
        match reply {
            Reply::HangUp | Reply::Delayed(..) => return None,
            Reply::Silence => {
                // This read returns when the client gives up and closes the connection.
                let _ = reader.read(&mut [0; 1]);
                return None;
            }
            Reply::Truncated(text) => {
                let head = "HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n";
                write!(writer, "{head}{:x}\r\n{text}\r\n", text.len()).ok()?;
                return None;
            }
            Reply::Respond(status, headers, body) => {
                write!(writer, "HTTP/1.1 {status} Said\r\ncontent-length: {}\r\n", body.len()).ok()?;
                for (name, value) in headers {
                    write!(writer, "{name}: {value}\r\n").ok()?;
                }
                write!(writer, "\r\n{}", if has_body { &*body } else { "" }).ok()?;
            }
        }
    }
}

fn read_request(reader: &mut impl BufRead) -> Option<RecordedRequest> {
    let mut line = String::new();
    reader.read_line(&mut line).ok().filter(|&n| n > 0)?;
    let mut words = line.split_whitespace();
    let mut request = RecordedRequest {
        method: words.next()?.into(),
        path: words.next()?.into(),
        ..RecordedRequest::default()
    };
    loop {
        line.clear();
        reader.read_line(&mut line).ok()?;
        match line.trim_end().split_once(": ") {
            Some((name, value)) => request.headers.push((name.to_lowercase(), value.to_string())),
            None => break,
        }
    }
    let length = request.header("content-length").map_or(0, |n| n.parse().unwrap());
    request.body = vec![0; length];
    reader.read_exact(&mut request.body).ok()?;
    Some(request)
}
