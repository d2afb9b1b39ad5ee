//! Sends requests to S3 or to a source of credentials, with timeouts and retries. The connections live on a thread of their own, so that callers can block.
//!
//! Invariant: no error contains a request's headers or body, because they hold credentials.

use super::connector::Connector;
use bytes::Bytes;
use gramme_cli::failure::Failure;
use gramme_cli::tls;
use http_body_util::{BodyExt, Full};
use hyper::header::{CONTENT_LENGTH, ETAG};
use hyper::{Method, StatusCode, Uri};
use hyper_rustls::HttpsConnector;
use hyper_util::client::legacy::Client;
use hyper_util::client::proxy::matcher::Intercept;
use hyper_util::rt::TokioExecutor;
use rustls::RootCertStore;
use std::borrow::Cow;
use std::fmt;
use std::path::Path;
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::time::timeout;

type Pool = Client<HttpsConnector<Connector>, Full<Bytes>>;

pub(super) struct Http {
    pool: Pool,
    runtime: Handle,
    limits: Limits,
    /// The service's address, and the proxy's, for messages.
    pub(super) route: String,
}

#[derive(Clone, Copy)]
pub(super) struct Limits {
    pub(super) retries: u32,
    pub(super) connect: Duration,
    pub(super) idle: Duration,
    pub(super) response_bytes: usize,
}

impl Limits {
    /// The pauses between retries double, and add up to between 6 and 13 seconds. A service that ignores ranges sends whole objects.
    pub(super) const S3: Limits = Limits {
        retries: 7,
        connect: Duration::from_secs(5),
        idle: Duration::from_secs(30),
        response_bytes: usize::MAX,
    };
}

#[derive(Clone)]
pub(super) struct Request {
    pub(super) method: Method,
    pub(super) url: String,
    pub(super) body: Bytes,
    pub(super) headers: Vec<(&'static str, String)>,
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
    kind: Kind,
}

#[derive(Debug, PartialEq)]
enum Kind {
    Other,
    /// The service's certificate was refused.
    Untrusted,
    /// The response cannot be used, and a retry would get the same.
    Unexpected,
    /// The request was not sent. The message has its own advice.
    NoCredentials,
}

impl Request {
    pub(super) fn new(method: Method, url: impl Into<String>) -> Request {
        Request { method, url: url.into(), body: Bytes::new(), headers: Vec::new() }
    }

    pub(super) fn header(mut self, name: &'static str, value: impl Into<String>) -> Request {
        self.headers.push((name, value.into()));
        self
    }
}

impl Response {
    pub(super) fn text(&self) -> Cow<'_, str> {
        String::from_utf8_lossy(&self.body)
    }
}

impl Http {
    pub(super) fn start(
        endpoint: &Uri,
        authority: Option<&Path>,
        proxy: Option<&Intercept>,
        limits: Limits,
    ) -> Result<Http, Failure> {
        let uses_tls = endpoint.scheme_str() == Some("https");
        // A plain HTTP endpoint needs no CA certificates, and the container image has none.
        let config =
            if uses_tls { tls::client_config(authority)? } else { tls::trusting(RootCertStore::empty())? };
        let connector = Connector::new(proxy, limits.connect);
        let pool = Client::builder(TokioExecutor::new()).build(HttpsConnector::from((connector, config)));
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let handle = runtime.handle().clone();
        std::thread::Builder::new()
            .name("s3".to_string())
            .spawn(move || runtime.block_on(std::future::pending::<()>()))?;
        let through =
            proxy.map(|proxy| format!(" through the proxy {}", origin(proxy.uri()))).unwrap_or_default();
        Ok(Http { pool, runtime: handle, limits, route: origin(endpoint) + &through })
    }

    /// Returns a successful response, or the last error.
    pub(super) fn send(&self, request: Request) -> Result<Response, Error> {
        let (sender, receiver) = std::sync::mpsc::channel();
        let (pool, limits) = (self.pool.clone(), self.limits);
        self.runtime
            .spawn(async move { sender.send(send_with_retries(&pool, &request, limits).await).is_ok() });
        receiver.recv().map_err(|e| Error::broken(&e))?
    }
}

fn origin(url: &Uri) -> String {
    let port = url.port().map(|port| format!(":{port}")).unwrap_or_default();
    format!("{}://{}{port}", url.scheme_str().unwrap_or_default(), url.host().unwrap_or_default())
}

async fn send_with_retries(pool: &Pool, request: &Request, limits: Limits) -> Result<Response, Error> {
    for retry in 0..limits.retries {
        match send_once(pool, request, limits).await {
            Err(error) if error.is_transient() => {
                tokio::time::sleep((FIRST_PAUSE * (1 << retry)).mul_f64(0.5 + fastrand::f64() / 2.0)).await;
            }
            result => return result,
        }
    }
    send_once(pool, request, limits).await
}

async fn send_once(pool: &Pool, request: &Request, limits: Limits) -> Result<Response, Error> {
    let mut builder = hyper::Request::builder().method(&request.method).uri(&request.url);
    if [Method::PUT, Method::POST].contains(&request.method) {
        builder = builder.header(CONTENT_LENGTH, request.body.len());
    }
    for (name, value) in &request.headers {
        builder = builder.header(*name, value);
    }
    let outgoing = builder.body(Full::new(request.body.clone())).map_err(|e| Error::broken(&e))?;
    let upload_time = Duration::from_secs((request.body.len() / UPLOAD_BYTES_PER_SECOND_MIN) as u64);
    let response = timeout(limits.idle + upload_time, pool.request(outgoing)).await;
    let (head, mut incoming) =
        response.map_err(|e| Error::broken(&e))?.map_err(|e| Error::broken(&e))?.into_parts();
    let mut body = Vec::new();
    while let Some(frame) = timeout(limits.idle, incoming.frame()).await.map_err(|e| Error::broken(&e))? {
        if let Some(data) = frame.map_err(|e| Error::broken(&e))?.data_ref() {
            body.extend_from_slice(data);
        }
        if body.len() > limits.response_bytes {
            return Err(Error::unexpected(format_args!("it is larger than {} bytes", limits.response_bytes)));
        }
    }
    let etag = head.headers.get(ETAG).and_then(|etag| etag.to_str().ok()).map(String::from);
    let response =
        Response { body: body.into(), etag, is_partial: head.status == StatusCode::PARTIAL_CONTENT };
    // A write can fail after the status 200 has been sent, as when S3 completes a multipart upload.
    if !head.status.is_success() || request.method != Method::GET && response.text().contains("<Error>") {
        return Err(Error::refusal(head.status, &response.text()));
    }
    Ok(response)
}

/// Returns the text of the first XML element with this name.
pub(super) fn element<'x>(xml: &'x str, name: &str) -> Option<&'x str> {
    xml.split_once(&format!("<{name}>"))?.1.split('<').next()
}

impl Error {
    fn new(kind: Kind, message: String) -> Error {
        Error { status: None, code: String::new(), message, kind }
    }

    pub(super) fn unexpected(problem: impl fmt::Display) -> Error {
        Error::new(Kind::Unexpected, format!("unexpected response: {problem}"))
    }

    pub(super) fn no_credentials(message: String) -> Error {
        Error::new(Kind::NoCredentials, message)
    }

    /// Takes the reason from a response. S3 and STS send XML, the container agents and the metadata service JSON.
    pub(super) fn refusal(status: StatusCode, body: &str) -> Error {
        let json: serde_json::Value = serde_json::from_str(body).unwrap_or_default();
        let [code, message] = ["Code", "Message"].map(|name| {
            let in_json = json[name].as_str().or(json[name.to_lowercase()].as_str());
            let text = in_json.or(element(body, name)).unwrap_or_default();
            text.chars().filter(|c| !c.is_control()).take(MESSAGE_CHARS_MAX).collect()
        });
        Error { status: Some(status), code, message, kind: Kind::Other }
    }

    fn broken(error: &(dyn std::error::Error + 'static)) -> Error {
        let cause = std::iter::successors(Some(error), |error| error.source()).last().unwrap_or(error);
        Error::new(if is_untrusted(cause) { Kind::Untrusted } else { Kind::Other }, cause.to_string())
    }

    /// STS answers `InvalidIdentityToken` also when it cannot reach the identity provider, so the AWS SDKs retry that too.
    fn is_transient(&self) -> bool {
        self.status.map_or(self.kind == Kind::Other, |status| {
            matches!(status.as_u16(), 200 | 307 | 408 | 429 | 500 | 502..=504)
        }) || ["RequestTimeout", "BadDigest", "Throttling", "IDPCommunicationError", "InvalidIdentityToken"]
            .contains(&self.code.as_str())
    }

    /// Says what happened, without advice that applies only to S3.
    pub(super) fn summary(&self) -> String {
        let Error { code, message, .. } = self;
        match self.status.map(|status| status.as_u16()) {
            None if self.kind == Kind::Untrusted => format!(
                "{message}; set AWS_CA_BUNDLE to a PEM file with the service's CA, and use a host name that its certificate lists"
            ),
            None => message.clone(),
            Some(status) => {
                let message = (!message.is_empty()).then(|| format!("({})", message.trim_end_matches('.')));
                let parts = [format!("status {status}"), code.clone(), message.unwrap_or_default()];
                parts.into_iter().filter(|part| !part.is_empty()).collect::<Vec<_>>().join(" ")
            }
        }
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
        if matches!(self.kind, Kind::Untrusted | Kind::NoCredentials) {
            return f.write_str(&self.summary());
        }
        let advice = match (self.status.map(|status| status.as_u16()), self.code.as_str()) {
            (None, _) => "check that the service is up, and that AWS_ENDPOINT_URL names it",
            (_, "NoSuchBucket") => "create the bucket first",
            (_, "ExpiredToken" | "InvalidToken") => "renew the credentials and AWS_SESSION_TOKEN",
            (Some(401 | 403), _) => {
                "check AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY or the role, their permissions, and this machine's clock"
            }
            _ if self.is_transient() => "try again later",
            _ => "check AWS_REGION, and the scheme, host and port in AWS_ENDPOINT_URL",
        };
        write!(f, "{}; {advice}", self.summary())
    }
}

const FIRST_PAUSE: Duration = Duration::from_millis(100);
const UPLOAD_BYTES_PER_SECOND_MIN: usize = 64 << 10;
const MESSAGE_CHARS_MAX: usize = 300;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::s3::mock::Mock;

    /// Sends a POST to a server that gives these responses in turn.
    fn post(responses: &[(u16, &str)]) -> Result<Response, Error> {
        let url = format!("{}/shop/a", Mock::serve(responses).url);
        Http::start(&url.parse().unwrap(), None, None, Limits::S3)
            .unwrap()
            .send(Request::new(Method::POST, url).header("authorization", "secret"))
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
