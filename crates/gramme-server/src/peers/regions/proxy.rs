//! Reaches other regions through an HTTP proxy.

use crate::peers::dial::connect;
use crate::peers::handshake::PeerError;
use std::io;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

/// Opens a connection through an HTTP proxy, with the method CONNECT.
pub(super) async fn tunnel(proxy: &str, address: &str) -> Result<TcpStream, PeerError> {
    if !address.bytes().all(|byte| byte.is_ascii_graphic()) {
        return Err(
            io::Error::new(io::ErrorKind::InvalidInput, "the address is not of the form host:port").into()
        );
    }
    let mut socket = connect(proxy).await?;
    socket.write_all(format!("CONNECT {address} HTTP/1.1\r\nHost: {address}\r\n\r\n").as_bytes()).await?;
    // Reads single bytes, since whatever follows the response belongs to the other node.
    let mut response = Vec::new();
    while !response.ends_with(b"\r\n\r\n") && response.len() < PROXY_RESPONSE_BYTES_MAX {
        response.push(socket.read_u8().await?);
    }
    let status = String::from_utf8_lossy(response.split(|&byte| byte == b'\r').next().unwrap_or_default());
    match status.split(' ').nth(1).and_then(|code| code.parse::<u16>().ok()) {
        Some(200..300) => Ok(socket),
        // Not `ConnectionRefused`, which counts as ordinary and is not logged.
        _ => Err(io::Error::other(format!("the proxy {proxy} answers {status:?}")).into()),
    }
}

const PROXY_RESPONSE_BYTES_MAX: usize = 8 << 10;

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::net::TcpListener;

    async fn tunnel_with_status(status: &str) -> Result<TcpStream, PeerError> {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let proxy = listener.local_addr().unwrap().to_string();
        let answer = async {
            let (mut socket, _) = listener.accept().await.unwrap();
            socket.write_all(format!("HTTP/1.1 {status}\r\n\r\n").as_bytes()).await.unwrap();
            socket
        };
        tokio::join!(tunnel(&proxy, "eu-1:7402"), answer).0
    }

    #[tokio::test]
    async fn any_success_opens_a_tunnel_and_a_refusal_is_worth_logging() {
        for status in ["200 Connection established", "204 No Content", "299"] {
            assert!(tunnel_with_status(status).await.is_ok(), "{status}");
        }
        for status in ["302 Found", "407 Proxy Authentication Required", "2000"] {
            let error = tunnel_with_status(status).await.unwrap_err();
            assert!(error.to_string().contains(status) && !error.is_ordinary(), "{error}");
        }
    }
}
