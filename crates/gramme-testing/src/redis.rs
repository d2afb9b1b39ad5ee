//! A minimal RESP client over blocking sockets.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpStream};

/// A RESP client that renders replies as text, with aggregates in square brackets.
pub struct Redis<S = TcpStream> {
    reader: BufReader<S>,
    render: fn(&[u8]) -> String,
}

impl Redis {
    pub fn connect(at: SocketAddr) -> Redis {
        let socket = TcpStream::connect(at).unwrap();
        socket.set_read_timeout(Some(crate::TIMEOUT)).unwrap();
        Redis::over(socket)
    }
}

impl<S: Read + Write> Redis<S> {
    /// Uses an existing connection.
    pub fn over(socket: S) -> Redis<S> {
        Redis { reader: BufReader::new(socket), render: |bytes| String::from_utf8_lossy(bytes).into_owned() }
    }

    /// Escapes the unprintable bytes of strings, so that different replies never look alike.
    pub fn escaping(self) -> Redis<S> {
        Redis { render: |bytes| bytes.escape_ascii().to_string(), ..self }
    }

    /// Sends raw bytes.
    pub fn send(&mut self, bytes: &[u8]) {
        self.reader.get_mut().write_all(bytes).unwrap();
    }

    /// Sends a command whose arguments are separated by spaces, and returns its reply.
    pub fn call(&mut self, command: &str) -> String {
        self.call_words(&command.split(' ').collect::<Vec<_>>())
    }

    pub fn call_raw(&mut self, words: &[&[u8]]) -> String {
        self.call_words(words)
    }

    pub fn call_words(&mut self, words: &[impl AsRef<[u8]>]) -> String {
        self.send(&encode(words));
        self.read_reply()
    }

    /// Sends commands in one write, and returns their replies.
    pub fn pipeline(&mut self, commands: &[Vec<&str>]) -> Vec<String> {
        self.send(&commands.iter().flat_map(|words| encode(words)).collect::<Vec<u8>>());
        commands.iter().map(|_| self.read_reply()).collect()
    }

    /// Returns the next reply, or `(closed)` once the server has disconnected.
    pub fn read_reply(&mut self) -> String {
        let mut line = String::new();
        if self.reader.read_line(&mut line).unwrap_or(0) == 0 {
            return "(closed)".into();
        }
        let line = line.trim_end().to_owned();
        let (kind, rest) = line.split_at(1);
        match kind {
            "$" | "=" if rest == "-1" => "(nil)".into(),
            "$" | "=" => {
                let mut bytes = vec![0; rest.parse::<usize>().unwrap() + 2];
                self.reader.read_exact(&mut bytes).unwrap();
                (self.render)(&bytes[..bytes.len() - 2])
            }
            "*" if rest == "-1" => "(nil)".into(),
            "_" => "(nil)".into(),
            "*" | "~" | ">" | "%" => {
                let count: usize = rest.parse().unwrap();
                let count = if kind == "%" { count * 2 } else { count };
                let parts: Vec<String> = (0..count).map(|_| self.read_reply()).collect();
                format!("[{}]", parts.join(" "))
            }
            _ => line,
        }
    }
}

fn encode(words: &[impl AsRef<[u8]>]) -> Vec<u8> {
    let mut bytes = format!("*{}\r\n", words.len()).into_bytes();
    for word in words.iter().map(AsRef::as_ref) {
        bytes.extend_from_slice(format!("${}\r\n", word.len()).as_bytes());
        bytes.extend_from_slice(word);
        bytes.extend_from_slice(b"\r\n");
    }
    bytes
}
