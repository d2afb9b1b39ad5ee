//! Sends one request to another node's HTTP door, on a new connection.
//!
//! Invariant: only this node's own settings decide whether the request uses TLS, and the request never carries a token. Anything may be
//! listening at the address of a member that has stopped.

use crate::config::tls::{Secured, Tls};
use crate::doors::http::admin::compact::Form;
use crate::service::{Service, node_auth};
use crate::telemetry::health::Refusal;
use axum::body::Body;
use axum::http::{HeaderValue, Request, StatusCode, header};
use http_body_util::{BodyExt, Limited};
use hyper_util::rt::TokioIo;
use serde::de::DeserializeOwned;
use serde_json::Value;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;

/// Sends `GET path` to node `id`, whose HTTP door is at `address` (`host:port`), and parses the response. The error is
/// human-readable, and completes the sentence "it cannot be asked:".
pub(super) async fn get<T: DeserializeOwned>(
    service: &Service,
    id: &str,
    address: &str,
    path: &str,
    form: Form,
) -> Result<T, String> {
    let result = tokio::time::timeout(TIMEOUT, connect_and_get(service, id, address, path, form)).await;
    let json = result.map_err(|_| "it does not answer in time".to_owned())??;
    T::deserialize(&json).map_err(|e| format!("its response cannot be parsed: {e}"))
}

async fn connect_and_get(
    service: &Service,
    id: &str,
    address: &str,
    path: &str,
    form: Form,
) -> Result<Value, String> {
    let connect = || async { TcpStream::connect(address).await.map_err(|e| e.to_string()) };
    if let Some(tls) = service.cluster.tls.as_ref().filter(|tls| tls.is_offered()) {
        // A node's certificate is issued for the host of its peer address.
        let ring = service.cluster.ring();
        let peer = ring.peers.iter().find(|(node, _)| node.to_string() == id);
        let named = peer.map_or(address, |(_, peer)| &peer.address);
        let secured = handshake(tls, named, connect().await?).await?;
        return send_get(secured, service, id, address, path, form).await;
    }
    send_get(connect().await?, service, id, address, path, form).await
}

/// Starts TLS with the node whose certificate is issued for the host of `named`.
async fn handshake(tls: &Tls, named: &str, socket: TcpStream) -> Result<Secured, String> {
    tls.connect(named, socket).await.map_err(|e| match is_plaintext_reply(&e) {
        true => "it answers without TLS, so it is another program, or has tls.clients = \"off\"".to_owned(),
        false => format!("the TLS handshake on its HTTP port failed: {e}"),
    })
}

/// Whether a handshake failed because the reply was not a TLS record. An HTTP door without TLS replies with status 400.
fn is_plaintext_reply(error: &std::io::Error) -> bool {
    matches!(
        error.get_ref().and_then(|inner| inner.downcast_ref::<rustls::Error>()),
        Some(rustls::Error::InvalidMessage(rustls::InvalidMessage::InvalidContentType))
    )
}

async fn send_get(
    socket: impl AsyncRead + AsyncWrite + Unpin,
    service: &Service,
    id: &str,
    address: &str,
    path: &str,
    form: Form,
) -> Result<Value, String> {
    let (mut sender, connection) =
        hyper::client::conn::http1::handshake(TokioIo::new(socket)).await.map_err(|e| e.to_string())?;
    let mut request =
        Request::get(path).header(header::HOST, address).body(Body::empty()).map_err(|e| e.to_string())?;
    form.request(request.headers_mut());
    for mut proof in node_auth::proofs(&service.cluster, id)
        .into_iter()
        .filter_map(|proof| HeaderValue::try_from(proof).ok())
    {
        proof.set_sensitive(true);
        request.headers_mut().append(node_auth::HEADER, proof);
    }
    let reading = async {
        let response = sender.send_request(request).await.map_err(|e| e.to_string())?;
        let status = response.status();
        let body = Limited::new(response.into_body(), RESPONSE_BYTES_MAX).collect().await;
        let body = body.map_err(|e| e.to_string())?.to_bytes();
        if status != StatusCode::OK {
            return Err(explain(status, &body));
        }
        serde_json::from_slice(&body).map_err(|e| e.to_string())
    };
    // Poll the connection too, since it makes no progress otherwise. It may close before the whole response has been read.
    let mut result = std::pin::pin!(reading);
    tokio::select! {
        result = result.as_mut() => result,
        _ = connection => result.await,
    }
}

/// Explains an error response. The text of an unknown server is not passed on.
fn explain(status: StatusCode, body: &[u8]) -> String {
    let problem: Value = serde_json::from_slice(body).unwrap_or_default();
    match (status, problem["detail"].as_str().and_then(Refusal::parse)) {
        (StatusCode::UNAUTHORIZED, Some(refusal)) => refusal.reason().to_owned(),
        (StatusCode::UPGRADE_REQUIRED, _) => {
            "it requires TLS, but the queried node has tls.clients = \"off\"".to_owned()
        }
        _ => format!("it answers with status {}", status.as_u16()),
    }
}

/// How long a node may take to respond.
const TIMEOUT: Duration = Duration::from_millis(1500);
/// The size limit of a response. A status has a few hundred bytes per member, and as much per partition that is behind or being received.
const RESPONSE_BYTES_MAX: usize = 16 << 20;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::settings::{ClientTls, TlsFiles};
    use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyPair};
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;

    /// Returns the TLS configuration of a node at 127.0.0.1, with a CA of its own.
    fn new_tls() -> Tls {
        let mut params = CertificateParams::new(Vec::new()).unwrap();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.distinguished_name.push(rcgen::DnType::CommonName, "test CA");
        let authority = CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap();
        let key = KeyPair::generate().unwrap();
        let params = CertificateParams::new(vec!["127.0.0.1".to_owned()]).unwrap();
        let directory = tempfile::tempdir().unwrap();
        let write = |name: &str, text: String| {
            let path = directory.path().join(name);
            std::fs::write(&path, text).unwrap();
            path
        };
        let files = TlsFiles {
            cert: write("node.pem", params.signed_by(&key, &authority).unwrap().pem()),
            key: write("node.key", key.serialize_pem()),
            ca: write("ca.pem", authority.pem()),
            clients: None,
        };
        Tls::load(&files).unwrap()
    }

    /// Runs the handshake against a door that `serve` implements, and returns its error.
    async fn handshake_error(tls: &Tls, serve: impl AsyncFnOnce(TcpStream)) -> String {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let socket = TcpStream::connect(&address).await.unwrap();
        let (accepted, _) = listener.accept().await.unwrap();
        let (result, ()) = tokio::join!(handshake(tls, &address, socket), serve(accepted));
        result.map(drop).unwrap_err()
    }

    #[tokio::test]
    async fn an_invalid_certificate_or_a_closed_connection_never_falls_back_to_plaintext() {
        let (ours, foreign) = (new_tls(), new_tls());
        let error = handshake_error(&ours, async |socket| drop(foreign.accept(socket).await)).await;
        assert!(error.contains("invalid peer certificate"), "{error}");
        handshake_error(&ours, async |socket| drop(socket)).await;
    }

    #[tokio::test]
    async fn a_plaintext_reply_never_falls_back_to_plaintext() {
        async fn plaintext_door(mut socket: TcpStream) {
            socket.write_all(b"HTTP/1.1 400 Bad Request\r\ncontent-length: 0\r\n\r\n").await.unwrap();
            // The client may reset the connection.
            let _ = socket.read_to_end(&mut Vec::new()).await;
        }
        let tls = new_tls();
        for clients in [ClientTls::Optional, ClientTls::Required] {
            tls.for_clients(clients);
            let error = handshake_error(&tls, plaintext_door).await;
            assert!(tls.is_offered() && error.starts_with("it answers without TLS"), "{error}");
        }
    }
}
