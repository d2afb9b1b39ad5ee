//! Calls the Kubernetes API with the service account of this pod.

use bytes::Bytes;
use gramme_cli::failure::Failure;
use gramme_cli::tls::client_config;
use http_body_util::{BodyExt, Full};
use hyper::header::{AUTHORIZATION, CONTENT_TYPE};
use hyper::{Method, Request, StatusCode};
use hyper_rustls::HttpsConnector;
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioExecutor;
use serde_json::Value as Json;
use std::error::Error;
use std::path::Path;
use std::time::Duration;

pub(super) struct Kubernetes {
    http: Client<HttpsConnector<HttpConnector>, Full<Bytes>>,
    address: String,
    namespace: String,
}

impl Kubernetes {
    pub(super) fn of_pod() -> Result<Kubernetes, Failure> {
        let (Ok(host), Ok(port)) =
            (std::env::var("KUBERNETES_SERVICE_HOST"), std::env::var("KUBERNETES_SERVICE_PORT"))
        else {
            return Err(Failure::usage("this command runs only in a Kubernetes pod: install the Helm chart"));
        };
        let address = if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") };
        let mut connector = HttpConnector::new();
        connector.enforce_http(false);
        let tls = client_config(Some(&Path::new(ACCOUNT).join("ca.crt")))?;
        let http = Client::builder(TokioExecutor::new()).build(HttpsConnector::from((connector, tls)));
        Ok(Kubernetes { http, address, namespace: account_file("namespace")? })
    }

    /// Returns the path of something in this pod's namespace.
    pub(super) fn path(&self, api: &str, resource: &str) -> String {
        format!("/{api}/namespaces/{}/{resource}", self.namespace)
    }

    pub(super) async fn get(&self, path: &str) -> Result<Option<Json>, Failure> {
        self.send(Method::GET, path, &Json::Null).await
    }

    /// Returns the response, or `None` if a GET finds nothing.
    pub(super) async fn send(
        &self,
        method: Method,
        path: &str,
        body: &Json,
    ) -> Result<Option<Json>, Failure> {
        let media = if method == Method::PATCH { "application/merge-patch+json" } else { "application/json" };
        let request = Request::builder()
            .method(&method)
            .uri(format!("https://{}{path}", self.address))
            // The kubelet replaces the token every hour.
            .header(AUTHORIZATION, format!("Bearer {}", account_file("token")?))
            .header(CONTENT_TYPE, media)
            .body(Full::from(if body.is_null() { String::new() } else { body.to_string() }));
        let exchange = async {
            let response = self.http.request(request?).await?;
            let (status, body) = (response.status(), response.into_body().collect().await?.to_bytes());
            Ok::<_, Box<dyn Error>>((status, serde_json::from_slice::<Json>(&body)?))
        };
        let cause = match tokio::time::timeout(TIMEOUT, exchange).await {
            Ok(Ok((status, json))) if status.is_success() => return Ok(Some(json)),
            Ok(Ok((StatusCode::NOT_FOUND, _))) if method == Method::GET => return Ok(None),
            Ok(Ok((status, json))) => json["message"].as_str().map_or(status.to_string(), str::to_owned),
            Ok(Err(error)) => {
                let causes = std::iter::successors(Some(&*error), |&error| error.source());
                causes.last().map(ToString::to_string).unwrap_or_default()
            }
            Err(_) => "no response in time".to_owned(),
        };
        Err(Failure::failed(format!("Kubernetes has failed {method} {path}: {cause}")))
    }
}

/// Parses a quantity such as `1.5Gi`, to the nearest whole number.
pub(super) fn quantity(text: &str) -> Option<u64> {
    let (number, suffix) = text.split_at(text.trim_end_matches(char::is_alphabetic).len());
    let power =
        |suffixes: [&str; 7]| (0..).zip(suffixes).find_map(|(power, one)| (one == suffix).then_some(power));
    let decimal = power(["m", "", "k", "M", "G", "T", "P"]).map(|power| 1000f64.powi(power - 1));
    let binary = power(["", "Ki", "Mi", "Gi", "Ti", "Pi", "Ei"]).map(|power| 1024f64.powi(power));
    Some((number.parse::<f64>().ok()? * decimal.or(binary)?).round() as u64)
}

fn account_file(name: &str) -> Result<String, Failure> {
    let path = Path::new(ACCOUNT).join(name);
    let text = std::fs::read_to_string(&path).map_err(|e| Failure::io("cannot read", &path, &e))?;
    Ok(text.trim().to_owned())
}

const ACCOUNT: &str = "/var/run/secrets/kubernetes.io/serviceaccount";
const TIMEOUT: Duration = Duration::from_secs(30);
