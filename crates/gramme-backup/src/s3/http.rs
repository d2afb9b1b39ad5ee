//! Sends signed requests to S3, with timeouts and retries. The connections live on a thread of their own, so that callers can block.
//!
//! Invariant: no error contains a request's URL, because its signature grants access.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use gramme_cli::failure::Failure;
use gramme_cli::tls;
use http_body_util::{BodyExt, Full};
use hyper::header::{CONTENT_LENGTH, ETAG, IF_NONE_MATCH, RANGE};
use hyper::{Method, StatusCode};
use hyper_rustls::HttpsConnector;
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioExecutor;
use md5::{Digest, Md5};
use rustls::{ClientConfig, RootCertStore};
use std::borrow::Cow;
use std::fmt;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::time::timeout;

type Pool = Client<HttpsConnector<HttpConnector>, Full<Bytes>>;

pub(super) struct Http {
    pool: Pool,
    runtime: Handle,
}

pub(super) struct Request {
    pub(super) method: Method,
    pub(super) url: String,
    pub(super) body: Bytes,
    /// Whether to fail with status 412 if the object exists.
    pub(super) only_if_new: bool,
    /// The value of the header `Range`.
    pub(super) range: Option<String>,
}

pub(super) struct Response {
    pub(super) body: Bytes,
    pub(super) etag: Option<String>,
    /// Whether the body is the requested range, rather than the whole object.
    pub(super) is_partial: bool,
}

#[derive(Debug)]
pub(super) struct Error {
    /// `None` if there was no usable response.
    pub(super) status: Option<StatusCode>,
    /// S3's error code, such as `NoSuchKey`, or empty.
    pub(super) code: String,
    message: String,
    /// Whether the service's certificate was refused.
    is_untrusted: bool,
}

impl Request {
    pub(super) fn new(method: Method, url: impl Into<String>) -> Request {
        Request { method, url: url.into(), body: Bytes::new(), only_if_new: false, range: None }
    }
}

impl Response {
    pub(super) fn text(&self) -> Cow<'_, str> {
        String::from_utf8_lossy(&self.body)
    }
}

impl Http {
    pub(super) fn start(uses_tls: bool, authority: Option<&Path>) -> Result<Http, Failure> {
        let config = if uses_tls { tls::client_config(authority)? } else { trusting_nobody()? };
        let mut connector = HttpConnector::new();
        connector.enforce_http(false);
        connector.set_nodelay(true);
        connector.set_connect_timeout(Some(CONNECT_TIMEOUT));
        let pool = Client::builder(TokioExecutor::new()).build(HttpsConnector::from((connector, config)));
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let handle = runtime.handle().clone();
        std::thread::Builder::new()
            .name("s3".to_string())
            .spawn(move || runtime.block_on(std::future::pending::<()>()))?;
        Ok(Http { pool, runtime: handle })
    }

    /// Returns a successful response, or the last error.
    pub(super) fn send(&self, request: Request) -> Result<Response, Error> {
        let (sender, receiver) = std::sync::mpsc::channel();
        let pool = self.pool.clone();
        self.runtime.spawn(async move { sender.send(send_with_retries(&pool, &request).await).is_ok() });
        receiver.recv().map_err(|e| Error::broken(&e))?
    }
}

/// A plain HTTP endpoint needs no CA certificates, and the container image has none.
fn trusting_nobody() -> Result<ClientConfig, Failure> {
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let builder = ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
    let builder = builder.map_err(|e| Failure::failed(format!("TLS cannot be used: {e}")))?;
    Ok(builder.with_root_certificates(RootCertStore::empty()).with_no_client_auth())
}

async fn send_with_retries(pool: &Pool, request: &Request) -> Result<Response, Error> {
    for retry in 0..RETRIES {
        match send_once(pool, request).await {
            Err(error) if error.is_transient() => {
                tokio::time::sleep((FIRST_PAUSE * (1 << retry)).mul_f64(0.5 + fastrand::f64() / 2.0)).await;
            }
            result => return result,
        }
    }
    send_once(pool, request).await
}

async fn send_once(pool: &Pool, request: &Request) -> Result<Response, Error> {
    let mut builder = hyper::Request::builder().method(&request.method).uri(&request.url);
    if [Method::PUT, Method::POST].contains(&request.method) {
        builder = builder.header(CONTENT_LENGTH, request.body.len());
    }
    if request.method == Method::PUT {
        // The signature does not cover the body, so this is what lets the service detect a damaged upload.
        builder = builder.header("content-md5", STANDARD.encode(Md5::digest(&request.body)));
    }
    if request.only_if_new {
        builder = builder.header(IF_NONE_MATCH, "*");
    }
    if let Some(range) = &request.range {
        builder = builder.header(RANGE, range);
    }
    let outgoing = builder.body(Full::new(request.body.clone())).map_err(|e| Error::broken(&e))?;
    let upload_time = Duration::from_secs((request.body.len() / UPLOAD_BYTES_PER_SECOND_MIN) as u64);
    let response = timeout(IDLE_TIMEOUT + upload_time, pool.request(outgoing)).await;
    let (head, mut incoming) =
        response.map_err(|e| Error::broken(&e))?.map_err(|e| Error::broken(&e))?.into_parts();
    let mut body = Vec::new();
    while let Some(frame) = timeout(IDLE_TIMEOUT, incoming.frame()).await.map_err(|e| Error::broken(&e))? {
        if let Some(data) = frame.map_err(|e| Error::broken(&e))?.data_ref() {
            body.extend_from_slice(data);
        }
    }
    let etag = head.headers.get(ETAG).and_then(|etag| etag.to_str().ok()).map(String::from);
    let response =
        Response { body: body.into(), etag, is_partial: head.status == StatusCode::PARTIAL_CONTENT };
    // A write can fail after the status 200 has been sent, as when S3 completes a multipart upload.
    if !head.status.is_success() || request.method != Method::GET && response.text().contains("<Error>") {
        let text = response.text();
        return Err(Error {
            status: Some(head.status),
            code: element(&text, "Code"),
            message: element(&text, "Message"),
            is_untrusted: false,
        });
    }
    Ok(response)
}

/// Returns the text of an XML element in an error response, or nothing.
fn element(xml: &str, name: &str) -> String {
    let text = xml.split_once(&format!("<{name}>")).and_then(|(_, rest)| rest.split('<').next());
    text.unwrap_or_default().chars().filter(|c| !c.is_control()).take(MESSAGE_CHARS_MAX).collect()
}

impl Error {
    pub(super) fn unexpected(problem: impl fmt::Display) -> Error {
        Error {
            status: None,
            code: String::new(),
            message: format!("unexpected response: {problem}"),
            is_untrusted: false,
        }
    }

    fn broken(error: &(dyn std::error::Error + 'static)) -> Error {
        let cause = std::iter::successors(Some(error), |error| error.source()).last().unwrap_or(error);
        Error {
            status: None,
            code: String::new(),
            message: cause.to_string(),
            is_untrusted: is_untrusted(cause),
        }
    }

    fn is_transient(&self) -> bool {
        self.status.map_or(!self.is_untrusted, |status| {
            matches!(status.as_u16(), 200 | 307 | 408 | 429 | 500 | 502..=504)
        }) || ["RequestTimeout", "BadDigest"].contains(&self.code.as_str())
    }
}

fn is_untrusted(error: &(dyn std::error::Error + 'static)) -> bool {
    // `source` skips the error that an I/O error wraps.
    match error.downcast_ref::<std::io::Error>().and_then(std::io::Error::get_ref) {
        Some(wrapped) => is_untrusted(wrapped),
        None => matches!(error.downcast_ref(), Some(rustls::Error::InvalidCertificate(_))),
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Error { status, code, message, is_untrusted } = self;
        if *is_untrusted {
            return write!(
                f,
                "{message}; set AWS_CA_BUNDLE to a PEM file with the service's CA, and use a host name that its certificate lists"
            );
        }
        let Some(status) = status.map(|status| status.as_u16()) else {
            return write!(f, "{message}; check that the service is up, and that AWS_ENDPOINT_URL names it");
        };
        let advice = match (status, code.as_str()) {
            (_, "NoSuchBucket") => "create the bucket first",
            (_, "ExpiredToken" | "InvalidToken") => "renew the credentials and AWS_SESSION_TOKEN",
            (401 | 403, _) => {
                "check AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY, their permissions, and this machine's clock"
            }
            _ if self.is_transient() => "try again later",
            _ => "check AWS_REGION, and the scheme, host and port in AWS_ENDPOINT_URL",
        };
        if code.is_empty() {
            return write!(f, "status {status}; {advice}");
        }
        write!(f, "status {status} {code} ({}); {advice}", message.trim_end_matches('.'))
    }
}

/// The pauses double, and add up to between 6 and 13 seconds.
const RETRIES: u32 = 7;
const FIRST_PAUSE: Duration = Duration::from_millis(100);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);
const UPLOAD_BYTES_PER_SECOND_MIN: usize = 64 << 10;
const MESSAGE_CHARS_MAX: usize = 300;

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::{BufRead, BufReader, Write};

    /// Sends a POST to a server that gives these responses in turn.
    fn post(responses: &'static [(u16, &'static str)]) -> Result<Response, Error> {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("http://{}/shop/a?X-Amz-Signature=secret", listener.local_addr().unwrap());
        std::thread::spawn(move || {
            for (status, body) in responses {
                let (mut stream, _) = listener.accept().unwrap();
                BufReader::new(&stream).lines().find(|line| line.as_ref().unwrap().is_empty());
                let head =
                    format!("HTTP/1.1 {status} X\r\nconnection: close\r\ncontent-length: {}", body.len());
                write!(stream, "{head}\r\n\r\n{body}").unwrap();
            }
        });
        Http::start(false, None).unwrap().send(Request::new(Method::POST, url))
    }

    #[test]
    fn throttling_a_temporary_redirect_and_an_error_with_status_200_are_retried() {
        let responses =
            &[(503, ""), (307, ""), (200, "<Error><Code>InternalError</Code></Error>"), (200, "done")];
        assert_eq!(post(responses).unwrap().text(), "done");
    }

    #[test]
    fn an_untrusted_certificate_is_not_retried_and_the_error_names_the_setting() {
        let refusal = rustls::Error::InvalidCertificate(rustls::CertificateError::UnknownIssuer);
        let error = Error::broken(&std::io::Error::other(std::io::Error::other(refusal)));
        assert!(!error.is_transient() && error.to_string().contains("AWS_CA_BUNDLE"), "{error}");
    }

    #[test]
    fn a_refusal_is_final_and_does_not_show_the_signature() {
        let error =
            post(&[(403, "<Error><Code>AccessDenied</Code></Error>"), (200, "")]).err().unwrap().to_string();
        assert!(error.contains("403 AccessDenied") && !error.contains("secret"), "{error}");
    }
}
