//! The source servers for these tests: a real redis-server, and a scripted one for replies that are hard to provoke.

use serde_json::{Value as Json, json};
use std::io::{BufRead, BufReader, Write};
use std::net::{TcpListener, TcpStream};
use std::process::{Child, Command, Stdio};

/// A Redis client that sends inline commands, and returns replies as JSON. An error is a string that starts with `-`.
pub(super) struct Connection(BufReader<TcpStream>);

impl Connection {
    pub(super) fn open(port: u16) -> Connection {
        Connection(BufReader::new(TcpStream::connect(("127.0.0.1", port)).unwrap()))
    }

    pub(super) fn call(&mut self, command: &str) -> Json {
        self.0.get_mut().write_all(format!("{command}\r\n").as_bytes()).unwrap();
        read(&mut self.0).expect("the server hung up")
    }

    /// Runs commands, separated by `; `, that must succeed.
    pub(super) fn run(&mut self, commands: &str) {
        for command in commands.split("; ") {
            let reply = self.call(command);
            assert!(!reply.as_str().is_some_and(|text| text.starts_with('-')), "{command}: {reply}");
        }
    }

    pub(super) fn text(&mut self, command: &str) -> String {
        self.call(command).as_str().unwrap().to_owned()
    }
}

fn read(stream: &mut impl BufRead) -> Option<Json> {
    let mut line = String::new();
    stream.read_line(&mut line).ok()?;
    let (kind, rest) = line.trim_end().split_at_checked(1)?;
    Some(match kind {
        "$" | "*" if rest == "-1" => Json::Null,
        "$" => {
            let mut text = vec![0; rest.parse::<usize>().ok()? + 2];
            stream.read_exact(&mut text).ok()?;
            json!(String::from_utf8_lossy(&text[..text.len() - 2]))
        }
        "*" => (0..rest.parse().ok()?).map(|_: usize| read(stream)).collect::<Option<Json>>()?,
        ":" => json!(rest.parse::<i64>().ok()?),
        "+" => json!(rest),
        _ => json!(line.trim_end()),
    })
}

/// Reports the current test as skipped if there is no redis-server.
pub(super) fn skips_without_redis_server() -> bool {
    let is_missing = Command::new("redis-server").arg("--version").output().is_err();
    if is_missing {
        gramme_testing::skip("there is no redis-server");
    }
    is_missing
}

/// A running redis-server.
pub(super) struct RedisServer {
    process: Child,
    pub(super) port: u16,
    /// The port of its cluster bus.
    bus: u16,
    pub(super) client: Connection,
    pub(super) dir: tempfile::TempDir,
}

impl RedisServer {
    pub(super) fn start(options: &[&str]) -> RedisServer {
        // Another process may take a port between the check and the start.
        for _ in 0..5 {
            let listeners = [(); 2].map(|()| TcpListener::bind("127.0.0.1:0").unwrap());
            let [port, bus] = listeners.map(|listener| listener.local_addr().unwrap().port());
            let dir = tempfile::tempdir().unwrap();
            let mut process = Command::new("redis-server")
                .args(["--bind", "127.0.0.1", "--save", "", "--repl-diskless-sync-delay", "0"])
                .args(["--port", &port.to_string(), "--cluster-port", &bus.to_string()])
                .args(options)
                .current_dir(dir.path())
                .stdout(Stdio::piped())
                .spawn()
                .expect("redis-server starts");
            let mut log = BufReader::new(process.stdout.take().unwrap()).lines().map_while(Result::ok);
            if log.any(|line| line.contains("Ready to accept connections")) {
                std::thread::spawn(move || log.count());
                return RedisServer { process, port, bus, client: Connection::open(port), dir };
            }
            process.wait().unwrap();
        }
        panic!("redis-server does not start with {options:?}");
    }

    pub(super) fn url(&self) -> String {
        format!("redis://127.0.0.1:{}", self.port)
    }

    /// Joins the Redis Cluster of another server, and waits until both know each other.
    pub(super) fn meet(&mut self, other: &mut RedisServer) {
        self.client.run(&format!("CLUSTER MEET 127.0.0.1 {} {}", other.port, other.bus));
        let (own_id, other_id) = (self.id(), other.id());
        self.wait_for("CLUSTER NODES", &other_id);
        other.wait_for("CLUSTER NODES", &own_id);
    }

    pub(super) fn id(&mut self) -> String {
        self.client.text("CLUSTER MYID")
    }

    /// Repeats a command until its reply contains `wanted`.
    pub(super) fn wait_for(&mut self, command: &str, wanted: &str) {
        let waited = gramme_testing::until(|| self.client.text(command).contains(wanted));
        assert!(waited.is_ok(), "{command} never says {wanted}: {}", self.client.text(command));
    }
}

impl Drop for RedisServer {
    fn drop(&mut self) {
        drop(self.process.kill());
        drop(self.process.wait());
    }
}

/// A mock server that gives each command the first matching reply of its script, and queues commands after MULTI.
pub(super) struct Scripted(TcpListener);

impl Scripted {
    pub(super) fn new() -> Scripted {
        Scripted(TcpListener::bind("127.0.0.1:0").unwrap())
    }

    /// Serves one connection in the background, and returns the URL of database 0. Each pair is a command prefix and its RESP reply, with
    /// `|` for line breaks.
    pub(super) fn serve(&self, script: &[(&'static str, &'static str)]) -> String {
        let (listener, script) = (self.0.try_clone().unwrap(), script.to_vec());
        std::thread::spawn(move || {
            let mut stream = BufReader::new(listener.accept().unwrap().0);
            let mut queued: Option<Vec<&str>> = None;
            while let Some(Json::Array(words)) = read(&mut stream) {
                let command = words.iter().filter_map(Json::as_str).collect::<Vec<_>>().join(" ");
                let scripted = script.iter().find(|(start, _)| command.starts_with(start));
                let scripted = scripted.map_or("-ERR unknown command", |(_, reply)| reply);
                let reply = match (&*command, &mut queued) {
                    ("PING", _) => "+PONG".to_owned(),
                    ("MULTI", _) => {
                        queued = Some(Vec::new());
                        "+OK".to_owned()
                    }
                    ("EXEC", _) => {
                        queued.take().map(|all| format!("*{}|{}", all.len(), all.join("|"))).unwrap()
                    }
                    (_, Some(all)) => {
                        all.push(scripted);
                        "+QUEUED".to_owned()
                    }
                    (_, None) => scripted.to_owned(),
                };
                stream.get_mut().write_all(format!("{reply}|").replace('|', "\r\n").as_bytes()).unwrap();
            }
        });
        format!("redis://{}/0", self.0.local_addr().unwrap())
    }
}
