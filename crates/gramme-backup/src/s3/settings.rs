//! Reads the `AWS_*` environment variables.

use gramme_cli::failure::Failure;
use rusty_s3::{Bucket, Credentials, UrlStyle};
use std::path::PathBuf;

pub(super) struct Settings {
    pub(super) bucket: Bucket,
    pub(super) credentials: Credentials,
    /// The CA certificates to trust instead of the system's.
    pub(super) authority: Option<PathBuf>,
}

impl Settings {
    pub(super) fn read(bucket: &str, variable: impl Fn(&str) -> Option<String>) -> Result<Settings, Failure> {
        let (Some(key), Some(secret)) = (variable("AWS_ACCESS_KEY_ID"), variable("AWS_SECRET_ACCESS_KEY"))
        else {
            return Err(Failure::usage(format!(
                "there are no credentials for s3://{bucket}: set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY"
            )));
        };
        let credentials = match variable("AWS_SESSION_TOKEN") {
            Some(token) => Credentials::new_with_token(key, secret, token),
            None => Credentials::new(key, secret),
        };
        let region = variable("AWS_REGION").or_else(|| variable("AWS_DEFAULT_REGION"));
        let region = region.unwrap_or_else(|| "us-east-1".to_string());
        if !region.chars().all(|c| c.is_ascii_alphanumeric() || "-_".contains(c)) {
            return Err(Failure::usage(format!(
                "{region:?} is not a region: set AWS_REGION to a name such as eu-west-1"
            )));
        }
        let custom = variable("AWS_ENDPOINT_URL_S3").or_else(|| variable("AWS_ENDPOINT_URL"));
        // Amazon's wildcard certificate does not cover a bucket name with dots.
        let style =
            if custom.is_some() || bucket.contains('.') { UrlStyle::Path } else { UrlStyle::VirtualHost };
        let domain = if region.starts_with("cn-") { "amazonaws.com.cn" } else { "amazonaws.com" };
        let endpoint = custom.unwrap_or_else(|| format!("https://s3.{region}.{domain}"));
        let url = format!("{}/", endpoint.trim_end_matches('/')).parse().ok();
        let bucket = url.and_then(|url| Bucket::new(url, style, bucket.to_string(), region).ok()).ok_or_else(|| {
            Failure::usage(format!(
                "{endpoint:?} is not an endpoint for s3://{bucket}: set AWS_ENDPOINT_URL to a URL such as https://HOST:9000"
            ))
        })?;
        Ok(Settings { bucket, credentials, authority: variable("AWS_CA_BUNDLE").map(PathBuf::from) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn url(bucket: &str, variables: &[(&str, &str)]) -> Result<String, Failure> {
        let all = [&[("AWS_ACCESS_KEY_ID", "key"), ("AWS_SECRET_ACCESS_KEY", "secret")], variables].concat();
        let variable =
            |name: &str| all.iter().find(|(other, _)| *other == name).map(|(_, value)| value.to_string());
        Settings::read(bucket, variable).map(|settings| settings.bucket.base_url().to_string())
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
        assert!(
            Settings::read("shop", |_| None)
                .is_err_and(|failure| failure.message().contains("AWS_ACCESS_KEY_ID"))
        );
    }
}
