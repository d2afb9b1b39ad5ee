//! Fetches the temporary credentials of a role from STS, a container agent, or the instance metadata service.
//!
//! Invariant: no error contains a token or a successful response.

use super::source::{Authorization, NO_CREDENTIALS_ADVICE, Protocol};
use crate::s3::connector::proxy_for;
use crate::s3::http::{Error, Http, Limits, Request, element};
use gramme_cli::failure::Failure;
use hyper::{Method, StatusCode, Uri};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use rusty_s3::Credentials;
use serde_json::Value as Json;
use std::path::Path;
use std::time::{Duration, SystemTime};

pub(super) struct Role {
    endpoint: Uri,
    protocol: Protocol,
    http: Http,
}

/// Credentials, and when they expire.
pub(super) type Temporary = (Credentials, SystemTime);

impl Role {
    pub(super) fn new(
        endpoint: Uri,
        protocol: Protocol,
        variable: &dyn Fn(&str) -> Option<String>,
    ) -> Result<Role, Failure> {
        let limits = Limits { response_bytes: RESPONSE_BYTES_MAX, ..Limits::S3 };
        // The agents and the metadata service are local, so a proxy could not reach them.
        let (proxy, limits) = match protocol {
            Protocol::WebIdentity { .. } => (proxy_for(&endpoint, variable)?, limits),
            Protocol::Container(_) => (None, limits),
            // Outside EC2 nothing answers, and the user should soon learn that credentials are missing.
            Protocol::Instance => {
                let (connect, idle) = (Duration::from_secs(1), Duration::from_secs(5));
                (None, Limits { retries: 2, connect, idle, ..limits })
            }
        };
        let http = Http::start(
            &endpoint,
            variable("AWS_CA_BUNDLE").as_deref().map(Path::new),
            proxy.as_ref(),
            limits,
        )?;
        Ok(Role { endpoint, protocol, http })
    }

    /// Whether S3 may accept the credentials after their expiry. It does for an instance's, while AWS cannot renew them.
    pub(super) fn outlasts_expiry(&self) -> bool {
        self.protocol == Protocol::Instance
    }

    /// Token files are read each time, because they are rotated too.
    pub(super) fn fetch(&self) -> Result<Temporary, String> {
        let (fetched, advice) = match &self.protocol {
            Protocol::WebIdentity { token_file, role, session } => (
                self.assume(role, session, &read_token(token_file)?),
                "check AWS_ROLE_ARN, the role's trust policy, and AWS_REGION or AWS_ENDPOINT_URL_STS",
            ),
            Protocol::Container(authorization) => {
                let token = match authorization {
                    Some(Authorization::File(file)) => Some(read_token(file)?),
                    Some(Authorization::Token(token)) => Some(token.clone()),
                    None => None,
                };
                (
                    self.ask_agent(token),
                    "check the role of this task or pod, and the AWS_CONTAINER_* variables",
                )
            }
            Protocol::Instance => (self.ask_instance(), NO_CREDENTIALS_ADVICE),
        };
        fetched.map_err(|e| {
            format!("there are no credentials for S3 from {} ({}): {advice}", self.http.route, e.summary())
        })
    }

    fn assume(&self, role: &str, session: &str, token: &str) -> Result<Temporary, Error> {
        let [role, session, token] =
            [role, session, token].map(|text| utf8_percent_encode(text, NON_ALPHANUMERIC));
        let form = format!(
            "Action=AssumeRoleWithWebIdentity&Version=2011-06-15&RoleArn={role}&RoleSessionName={session}&WebIdentityToken={token}"
        );
        let request = Request { body: form.into(), ..Request::new(Method::POST, self.endpoint.to_string()) };
        let response = self.http.send(request.header("content-type", "application/x-www-form-urlencoded"))?;
        let xml = response.text();
        parse("SessionToken", |name| element(&xml, name))
    }

    fn ask_agent(&self, token: Option<String>) -> Result<Temporary, Error> {
        let mut request = Request::new(Method::GET, self.endpoint.to_string());
        request.headers.extend(token.map(|token| ("authorization", token)));
        parse_json(&self.http.send(request)?.body)
    }

    fn ask_instance(&self) -> Result<Temporary, Error> {
        let url = |path: &str| format!("{}/latest/{path}", self.endpoint.to_string().trim_end_matches('/'));
        let session =
            Request::new(Method::PUT, url("api/token")).header("x-aws-ec2-metadata-token-ttl-seconds", "300");
        let session = self.http.send(session)?;
        let get = |role: &str| {
            let request =
                Request::new(Method::GET, url(&format!("meta-data/iam/security-credentials/{role}")));
            self.http.send(request.header("x-aws-ec2-metadata-token", session.text().trim()))
        };
        let roles = get("")?;
        let roles = roles.text();
        let role =
            roles.split_whitespace().next().ok_or_else(|| Error::unexpected("the instance has no role"))?;
        parse_json(&get(role)?.body)
    }
}

fn read_token(file: &Path) -> Result<String, String> {
    let token = std::fs::read(file).map(|token| gramme_api::text_file::decode(&token).trim().to_owned());
    token.map_err(|e| format!("the token file {} for the S3 role cannot be read: {e}", file.display()))
}

fn parse_json(body: &[u8]) -> Result<Temporary, Error> {
    let json: Json = serde_json::from_slice(body).map_err(|_| Error::unexpected("it is not JSON"))?;
    // The metadata service reports a failure with the status 200.
    if json["Code"].as_str().is_some_and(|code| code != "Success") {
        return Err(Error::refusal(StatusCode::OK, &String::from_utf8_lossy(body)));
    }
    parse("Token", |name| json.get(name)?.as_str())
}

fn parse<'r>(token_field: &str, field: impl Fn(&str) -> Option<&'r str>) -> Result<Temporary, Error> {
    let required = |name| {
        let value = field(name).map(str::trim).filter(|value| !value.is_empty());
        value.ok_or_else(|| Error::unexpected(format_args!("it has no {name}")))
    };
    let (key, secret) = (required("AccessKeyId")?, required("SecretAccessKey")?);
    let expiry: jiff::Timestamp =
        required("Expiration")?.parse().map_err(|_| Error::unexpected("its Expiration is not a time"))?;
    Ok((
        Credentials::new_with_token(key, secret, field(token_field).unwrap_or_default().trim()),
        SystemTime::UNIX_EPOCH + Duration::from_secs(expiry.as_second().try_into().unwrap_or(0)),
    ))
}

const RESPONSE_BYTES_MAX: usize = 64 << 10;
