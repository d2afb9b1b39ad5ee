//! Finds a bucket's address from the `AWS_*` environment variables.

use gramme_cli::failure::Failure;
use hyper::Uri;
use rusty_s3::{Bucket, UrlStyle};

pub(super) fn locate_bucket(
    bucket: &str,
    variable: &dyn Fn(&str) -> Option<String>,
) -> Result<Bucket, Failure> {
    let region = variable("AWS_REGION").or_else(|| variable("AWS_DEFAULT_REGION"));
    let region = region.unwrap_or_else(|| "us-east-1".to_string());
    if !region.chars().all(|c| c.is_ascii_alphanumeric() || "-_".contains(c)) {
        return Err(Failure::usage(format!(
            "{region:?} is not a region: set AWS_REGION to a name such as eu-west-1"
        )));
    }
    let custom = variable("AWS_ENDPOINT_URL_S3").or_else(|| variable("AWS_ENDPOINT_URL"));
    // Amazon's wildcard certificate does not cover a bucket name with dots.
    let style = if custom.is_some() || bucket.contains('.') { UrlStyle::Path } else { UrlStyle::VirtualHost };
    let endpoint = custom.unwrap_or_else(|| amazon_endpoint("s3", &region));
    let url = format!("{}/", endpoint.trim_end_matches('/')).parse().ok();
    url.and_then(|url| Bucket::new(url, style, bucket.to_string(), region).ok()).ok_or_else(|| {
        Failure::usage(format!(
            "{endpoint:?} is not an endpoint for s3://{bucket}: set AWS_ENDPOINT_URL to a URL such as https://HOST:9000"
        ))
    })
}

pub(super) fn amazon_endpoint(service: &str, region: &str) -> String {
    let domain = if region.starts_with("cn-") { "amazonaws.com.cn" } else { "amazonaws.com" };
    format!("https://{service}.{region}.{domain}")
}

/// Parses the URL that a variable has, or defaults to.
pub(super) fn parse_endpoint(name: &str, url: &str) -> Result<Uri, Failure> {
    let endpoint = url.parse().ok().filter(|uri: &Uri| matches!(uri.scheme_str(), Some("http" | "https")));
    endpoint.ok_or_else(|| {
        Failure::usage(format!("{url:?} is not an endpoint: set {name} to a URL such as https://HOST:PORT"))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::s3::mock::variables;

    fn url(bucket: &str, values: &[(&str, &str)]) -> Result<String, Failure> {
        locate_bucket(bucket, &variables(values)).map(|bucket| bucket.base_url().to_string())
    }

    #[test]
    fn the_address_follows_from_the_region_or_the_endpoint() {
        assert_eq!(
            url("shop", &[("AWS_REGION", "eu-west-1")]).unwrap(),
            "https://shop.s3.eu-west-1.amazonaws.com/"
        );
        assert_eq!(url("a.b", &[]).unwrap(), "https://s3.us-east-1.amazonaws.com/a.b/");
        let both =
            [("AWS_ENDPOINT_URL", "http://all.test"), ("AWS_ENDPOINT_URL_S3", "http://s3.test:9000/base")];
        assert_eq!(url("shop", &both).unwrap(), "http://s3.test:9000/base/shop/");
        assert!(
            url("shop", &[("AWS_ENDPOINT_URL", "s3.test:9000")])
                .unwrap_err()
                .message()
                .contains("https://HOST")
        );
        assert_eq!(
            url("shop", &[("AWS_REGION", "cn-north-1")]).unwrap(),
            "https://shop.s3.cn-north-1.amazonaws.com.cn/"
        );
    }
}
