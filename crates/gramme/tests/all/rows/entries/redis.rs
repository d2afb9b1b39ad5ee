//! A Redis client that keeps every byte of a reply.

use crate::local::{FROZEN, FROZEN_RETRIES_MAX, Local};
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;

pub(super) struct Redis(BufReader<TcpStream>);

impl Redis {
    pub(super) fn connect(cluster: &Local, node: u16, database: u8) -> Redis {
        let socket = TcpStream::connect(("127.0.0.1", cluster.port + 10 * node + 1)).unwrap();
        let mut redis = Redis(BufReader::new(socket));
        assert_eq!(redis.text(&format!("SELECT {database}")), "+OK");
        redis
    }

    /// Sends a command whose arguments contain no spaces.
    pub(super) fn text(&mut self, command: &str) -> String {
        self.call(&command.split(' ').map(Vec::from).collect::<Vec<_>>())
    }

    /// Returns the reply, with unprintable bytes escaped. An error fails the test.
    pub(super) fn call(&mut self, arguments: &[Vec<u8>]) -> String {
        let mut request = format!("*{}\r\n", arguments.len()).into_bytes();
        for argument in arguments {
            request.extend([format!("${}\r\n", argument.len()).as_bytes(), argument, b"\r\n"].concat());
        }
        for _ in 0..FROZEN_RETRIES_MAX {
            self.0.get_mut().write_all(&request).unwrap();
            match self.reply() {
                Ok(reply) => return reply,
                Err(error) => assert!(error.contains(FROZEN), "{}: {error}", arguments[0].escape_ascii()),
            }
        }
        panic!("the node stays frozen");
    }

    fn reply(&mut self) -> Result<String, String> {
        let mut line = String::new();
        self.0.read_line(&mut line).unwrap();
        let line = line.trim_end();
        match (&line[..1], line[1..].parse::<usize>()) {
            ("-", _) => Err(line.to_string()),
            ("$", Ok(length)) => {
                let mut bytes = vec![0; length + 2];
                self.0.read_exact(&mut bytes).unwrap();
                Ok(bytes[..length].escape_ascii().to_string())
            }
            ("*", Ok(count)) => {
                let items: Result<Vec<String>, String> = (0..count).map(|_| self.reply()).collect();
                Ok(format!("[{}]", items?.join(" ")))
            }
            _ => Ok(line.to_string()),
        }
    }
}
