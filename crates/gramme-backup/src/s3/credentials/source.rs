//! Decides from the `AWS_*` variables where credentials come from, in the order of the AWS SDKs. It does no I/O.

use crate::s3::settings::{amazon_endpoint, parse_endpoint};
use gramme_cli::failure::Failure;
use hyper::Uri;
use rusty_s3::Credentials;
use std::net::IpAddr;
use std::path::PathBuf;

#[derive(Debug, PartialEq)]
pub(in crate::s3) enum Source {
    Fixed(Credentials),
    Role { endpoint: Uri, protocol: Protocol },
}

/// How an endpoint issues the temporary credentials of a role.
#[derive(Debug, PartialEq)]
pub(in crate::s3) enum Protocol {
    /// STS exchanges an OpenID Connect token for them.
    WebIdentity { token_file: PathBuf, role: String, session: String },
    /// ECS, or EKS Pod Identity.
    Container(Option<Authorization>),
    /// The metadata service of EC2, in version 2.
    Instance,
}

#[derive(Debug, PartialEq)]
pub(in crate::s3) enum Authorization {
    Token(String),
    File(PathBuf),
}

type Variable<'v> = &'v dyn Fn(&str) -> Option<String>;

impl Source {
    pub(in crate::s3) fn choose(region: &str, variable: Variable<'_>) -> Result<Source, Failure> {
        if let Some((key, secret)) = pair(variable, "AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY")? {
            let token = variable("AWS_SESSION_TOKEN").unwrap_or_default();
            return Ok(Source::Fixed(Credentials::new_with_token(key, secret, token)));
        }
        // An SDK would use the profile, so a role might be the wrong identity.
        if variable("AWS_PROFILE").is_some() {
            return Err(Failure::usage(
                "AWS_PROFILE is not supported: unset it to use a role, or set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY",
            ));
        }
        if let Some(source) = web_identity(region, variable)? {
            return Ok(source);
        }
        container(variable)?.map_or_else(|| instance(variable), Ok)
    }
}

/// Returns two variables that are useless without each other.
fn pair(variable: Variable<'_>, first: &str, second: &str) -> Result<Option<(String, String)>, Failure> {
    match (variable(first), variable(second)) {
        (Some(_), None) | (None, Some(_)) => {
            Err(Failure::usage(format!("only one of {first} and {second} is set: set both, or neither")))
        }
        (first, second) => Ok(first.zip(second)),
    }
}

fn web_identity(region: &str, variable: Variable<'_>) -> Result<Option<Source>, Failure> {
    let Some((token_file, role)) = pair(variable, "AWS_WEB_IDENTITY_TOKEN_FILE", "AWS_ROLE_ARN")? else {
        return Ok(None);
    };
    let endpoint = variable("AWS_ENDPOINT_URL_STS").or_else(|| variable("AWS_ENDPOINT_URL"));
    let endpoint =
        parse_endpoint("AWS_ENDPOINT_URL_STS", &endpoint.unwrap_or_else(|| amazon_endpoint("sts", region)))?;
    let session = variable("AWS_ROLE_SESSION_NAME").unwrap_or_else(|| "gramme-backup".to_owned());
    Ok(Some(Source::Role {
        endpoint,
        protocol: Protocol::WebIdentity { token_file: token_file.into(), role, session },
    }))
}

fn container(variable: Variable<'_>) -> Result<Option<Source>, Failure> {
    let (name, url) = match (variable(RELATIVE_URI), variable(FULL_URI)) {
        (Some(path), _) => {
            (RELATIVE_URI, format!("http://{}/{}", CONTAINER_HOSTS[0], path.trim_start_matches('/')))
        }
        (None, Some(url)) => (FULL_URI, url),
        (None, None) => return Ok(None),
    };
    let endpoint = parse_endpoint(name, &url)?;
    let host = endpoint.host().unwrap_or_default();
    let is_loopback =
        host == "localhost" || host.trim_matches(['[', ']']).parse().is_ok_and(|ip: IpAddr| ip.is_loopback());
    if endpoint.scheme_str() != Some("https") && !is_loopback && !CONTAINER_HOSTS.contains(&host) {
        return Err(Failure::usage(format!(
            "{name} would fetch credentials from {host} without TLS: use https://, a loopback address, or the address of ECS or EKS"
        )));
    }
    let file =
        variable("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE").map(|file| Authorization::File(file.into()));
    let authorization =
        file.or_else(|| variable("AWS_CONTAINER_AUTHORIZATION_TOKEN").map(Authorization::Token));
    Ok(Some(Source::Role { endpoint, protocol: Protocol::Container(authorization) }))
}

fn instance(variable: Variable<'_>) -> Result<Source, Failure> {
    let is =
        |name: &str, expected: &str| variable(name).is_some_and(|value| value.eq_ignore_ascii_case(expected));
    if is("AWS_EC2_METADATA_DISABLED", "true") {
        return Err(Failure::usage(format!("there are no credentials for S3: {NO_CREDENTIALS_ADVICE}")));
    }
    let default = match is("AWS_EC2_METADATA_SERVICE_ENDPOINT_MODE", "IPv6") {
        true => "http://[fd00:ec2::254]",
        false => "http://169.254.169.254",
    };
    let name = "AWS_EC2_METADATA_SERVICE_ENDPOINT";
    let endpoint = parse_endpoint(name, variable(name).as_deref().unwrap_or(default))?;
    Ok(Source::Role { endpoint, protocol: Protocol::Instance })
}

pub(super) const NO_CREDENTIALS_ADVICE: &str =
    "set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or give this instance, task or pod a role";
const RELATIVE_URI: &str = "AWS_CONTAINER_CREDENTIALS_RELATIVE_URI";
const FULL_URI: &str = "AWS_CONTAINER_CREDENTIALS_FULL_URI";
/// The link-local addresses of the ECS agent, and of the EKS Pod Identity agent.
const CONTAINER_HOSTS: [&str; 3] = ["169.254.170.2", "169.254.170.23", "[fd00:ec2::23]"];

/// These tests only compare values. They must never pass a source to a provider, which would contact its endpoint.
#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the chosen endpoint, or the refusal.
    fn choice(region: &str, values: &[(&str, &str)]) -> String {
        let variable =
            |name: &str| values.iter().find(|(other, _)| *other == name).map(|(_, value)| value.to_string());
        match Source::choose(region, &variable) {
            Ok(Source::Fixed(credentials)) => credentials.key().to_owned(),
            Ok(Source::Role { endpoint, .. }) => endpoint.to_string(),
            Err(failure) => failure.message().to_owned(),
        }
    }

    #[test]
    fn the_first_source_that_is_configured_is_used() {
        let all = [
            ("AWS_ACCESS_KEY_ID", "key"),
            ("AWS_SECRET_ACCESS_KEY", "secret"),
            ("AWS_PROFILE", "ann"),
            ("AWS_WEB_IDENTITY_TOKEN_FILE", "token"),
            ("AWS_ROLE_ARN", "role"),
            (RELATIVE_URI, "/v2/credentials/1"),
            (FULL_URI, "http://169.254.170.23/v1/credentials"),
            ("AWS_EC2_METADATA_DISABLED", "True"),
            ("AWS_EC2_METADATA_SERVICE_ENDPOINT_MODE", "ipv6"),
        ];
        let expected = [
            "key",
            "only one of AWS_ACCESS_KEY_ID and",
            "AWS_PROFILE is not supported",
            "https://sts.eu-west-1.amazonaws.com/",
            "only one of AWS_WEB_IDENTITY_TOKEN_FILE and",
            "http://169.254.170.2/v2/credentials/1",
            "http://169.254.170.23/v1/credentials",
            "there are no credentials",
            "http://[fd00:ec2::254]/",
            "http://169.254.169.254/",
        ];
        for (first, expected) in expected.into_iter().enumerate() {
            let chosen = choice("eu-west-1", &all[first..]);
            assert!(chosen.starts_with(expected), "{chosen}");
        }
        assert_eq!(choice("cn-north-1", &all[3..]), "https://sts.cn-north-1.amazonaws.com.cn/");
    }

    #[test]
    fn container_credentials_cross_a_network_only_with_tls() {
        for url in
            ["https://agent.test/a", "http://localhost:1/a", "http://[::1]:1/a", "http://[fd00:ec2::23]/a"]
        {
            assert_eq!(choice("r", &[(FULL_URI, url)]), url);
        }
        for url in ["http://agent.test/a", "http://127.0.0.1.test/a", "http://localhost@agent.test/a"] {
            assert!(choice("r", &[(FULL_URI, url)]).contains("without TLS"), "{url}");
        }
        assert!(choice("r", &[(FULL_URI, "localhost:1")]).contains("is not an endpoint"));
    }
}
