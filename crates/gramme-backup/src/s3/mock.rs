//! A scripted HTTP server on the loopback interface, and the environment of tests that use it.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::mpsc::{Receiver, channel};

pub(super) struct Mock {
    pub(super) url: String,
    requests: Receiver<String>,
}

impl Mock {
    /// Starts a server that gives these responses in turn.
    pub(super) fn serve(responses: &[(u16, &str)]) -> Mock {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let responses = Vec::from_iter(responses.iter().map(|(status, body)| {
            format!(
                "HTTP/1.1 {status} X\r\nconnection: close\r\ncontent-length: {}\r\n\r\n{body}",
                body.len()
            )
        }));
        let (sender, requests) = channel();
        std::thread::spawn(move || {
            for response in responses {
                let (mut stream, _) = listener.accept().unwrap();
                drop(sender.send(read_request(&stream)));
                drop(stream.write_all(response.as_bytes()));
            }
        });
        Mock { url, requests }
    }

    /// Returns the requests that were answered since the last call, with their headers and bodies.
    pub(super) fn requests(&self) -> Vec<String> {
        self.requests.try_iter().collect()
    }
}

fn read_request(stream: &TcpStream) -> String {
    let (mut reader, mut request) = (BufReader::new(stream), String::new());
    while reader.read_line(&mut request).unwrap() > "\r\n".len() {}
    let length = request.lines().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
    reader.take(length.unwrap_or(0)).read_to_string(&mut request).unwrap();
    request
}

/// Returns an environment with only these variables. The instance metadata service is disabled unless they name its endpoint.
pub(super) fn variables(values: &[(&str, &str)]) -> impl Fn(&str) -> Option<String> + use<> {
    let mut values: BTreeMap<String, String> =
        values.iter().map(|(name, value)| (name.to_string(), value.to_string())).collect();
    if !values.contains_key("AWS_EC2_METADATA_SERVICE_ENDPOINT") {
        values.insert("AWS_EC2_METADATA_DISABLED".to_owned(), "true".to_owned());
    }
    move |name| values.get(name).cloned()
}
