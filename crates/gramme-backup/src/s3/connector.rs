//! Opens TCP connections to a service, through the proxy in `HTTPS_PROXY` if that applies.

use gramme_cli::failure::Failure;
use hyper::Uri;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::client::legacy::connect::proxy::Tunnel;
use hyper_util::client::proxy::matcher::{Intercept, Matcher};
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;
use tower_service::Service;

/// Returns the proxy for an endpoint. Plain HTTP endpoints are always reached directly.
pub(super) fn proxy_for(
    endpoint: &Uri,
    variable: &dyn Fn(&str) -> Option<String>,
) -> Result<Option<Intercept>, Failure> {
    let either_case = |name: &str| variable(name).or_else(|| variable(&name.to_lowercase()));
    let Some(proxy) = either_case("HTTPS_PROXY").filter(|_| endpoint.scheme_str() == Some("https")) else {
        return Ok(None);
    };
    let route = |proxy: &str, exceptions: &str| {
        Matcher::builder().https(proxy).no(exceptions).build_lossy().intercept(endpoint)
    };
    // The library returns nothing both for an exception and for a URL that it cannot parse.
    if route("any-proxy", &either_case("NO_PROXY").unwrap_or_default()).is_none() {
        return Ok(None);
    }
    // The value is not quoted, because it may contain a password.
    let invalid =
        || Failure::usage("HTTPS_PROXY is not an HTTP proxy: set it to a URL such as http://HOST:3128");
    route(&proxy, "").filter(|proxy| proxy.uri().scheme_str() == Some("http")).map(Some).ok_or_else(invalid)
}

#[derive(Clone)]
pub(super) enum Connector {
    Direct(HttpConnector),
    Tunnel(Tunnel<HttpConnector>),
}

impl Connector {
    pub(super) fn new(proxy: Option<&Intercept>, timeout: Duration) -> Connector {
        let mut direct = HttpConnector::new();
        direct.enforce_http(false);
        direct.set_nodelay(true);
        direct.set_connect_timeout(Some(timeout));
        let Some(proxy) = proxy else { return Connector::Direct(direct) };
        let tunnel = Tunnel::new(proxy.uri().clone(), direct);
        Connector::Tunnel(match proxy.basic_auth() {
            Some(password) => tunnel.with_auth(password.clone()),
            None => tunnel,
        })
    }
}

impl Service<Uri> for Connector {
    type Response = <HttpConnector as Service<Uri>>::Response;
    type Error = Box<dyn std::error::Error + Send + Sync>;
    type Future = Pin<Box<dyn Future<Output = Result<Self::Response, Self::Error>> + Send>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        match self {
            Connector::Direct(direct) => direct.poll_ready(context).map_err(Into::into),
            Connector::Tunnel(tunnel) => tunnel.poll_ready(context).map_err(Into::into),
        }
    }

    fn call(&mut self, service: Uri) -> Self::Future {
        match self {
            Connector::Direct(direct) => {
                let connecting = direct.call(service);
                Box::pin(async { Ok(connecting.await?) })
            }
            Connector::Tunnel(tunnel) => {
                let connecting = tunnel.call(service);
                Box::pin(async { Ok(connecting.await?) })
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::s3::mock::{Mock, variables};

    #[test]
    fn the_proxy_applies_to_https_endpoints_that_are_not_exempt() {
        let proxy = |endpoint: &'static str, values: &[(&str, &str)]| {
            let found = proxy_for(&Uri::from_static(endpoint), &variables(values));
            found.map(|proxy| proxy.map(|proxy| proxy.uri().to_string()))
        };
        let values = [("https_proxy", "proxy.test:3128"), ("NO_PROXY", "localhost, .inner.test")];
        assert_eq!(proxy("https://s3.test", &values).unwrap().unwrap(), "http://proxy.test:3128/");
        assert_eq!(proxy("https://s3.inner.test", &values).unwrap(), None);
        assert_eq!(proxy("http://s3.test", &values).unwrap(), None);
        assert_eq!(proxy("https://s3.test", &[("HTTPS_PROXY", "a b"), ("no_proxy", "*")]).unwrap(), None);
        for wrong in ["socks5://ann:secret@proxy.test", "https://proxy.test", "ann:secret@a b"] {
            let refusal = proxy("https://s3.test", &[("HTTPS_PROXY", wrong)]).unwrap_err();
            assert!(refusal.message().contains("HTTPS_PROXY") && !refusal.message().contains("secret"));
        }
    }

    #[test]
    fn a_tunnel_is_requested_with_the_proxys_password() {
        let mock = Mock::serve(&[(200, "")]);
        let (service, url) =
            (Uri::from_static("https://127.0.0.1:1"), mock.url.replace("//", "//ann:secret@"));
        let proxy = proxy_for(&service, &variables(&[("HTTPS_PROXY", &url)])).unwrap();
        let mut connector = Connector::new(proxy.as_ref(), Duration::from_secs(60));
        gramme_cli::nodes::runtime().unwrap().block_on(connector.call(service)).unwrap();
        let request = &mock.requests()[0];
        assert!(
            request.starts_with("CONNECT 127.0.0.1:1 ") && request.contains("Basic YW5uOnNlY3JldA=="),
            "{request}"
        );
    }
}
