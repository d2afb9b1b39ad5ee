//! Provides the credentials for each request, and renews those of a role before they expire.

mod role;
mod source;

use gramme_cli::failure::Failure;
use role::{Role, Temporary};
use rusty_s3::Credentials;
use source::Source;
use std::sync::{Mutex, MutexGuard};
use std::time::{Duration, SystemTime};

pub(super) struct Provider {
    /// `None` if the credentials are fixed.
    role: Option<Role>,
    current: Mutex<Current>,
}

struct Current {
    credentials: Credentials,
    expiry: SystemTime,
    renew_at: SystemTime,
    /// Whether S3 has called the credentials expired.
    is_refused: bool,
}

impl Current {
    /// Renews five minutes before the expiry, or halfway to it if that is later. If they have expired already, the source has an outage,
    /// and is left alone for a while.
    fn new((credentials, expiry): Temporary, now: SystemTime) -> Current {
        let pause = match expiry.duration_since(now) {
            Ok(left) => left.saturating_sub(MARGIN).max(left / 2).max(PAUSE_MIN),
            Err(_) => PAUSE_IN_OUTAGE,
        };
        Current { credentials, expiry, renew_at: now + pause, is_refused: false }
    }
}

impl Provider {
    /// Finds the source of credentials, and gets the first ones.
    pub(super) fn start(
        region: &str,
        variable: &dyn Fn(&str) -> Option<String>,
        now: SystemTime,
    ) -> Result<Provider, Failure> {
        let (role, first) = match Source::choose(region, variable)? {
            Source::Fixed(credentials) => (None, (credentials, now)),
            Source::Role { endpoint, protocol } => {
                let role = Role::new(endpoint, protocol, variable)?;
                let first = role.fetch().map_err(Failure::usage)?;
                (Some(role), first)
            }
        };
        Ok(Provider { role, current: Mutex::new(Current::new(first, now)) })
    }

    /// Returns the credentials to sign with. If they cannot be renewed, the old ones are used until they expire, and an
    /// instance's until S3 refuses them.
    pub(super) fn credentials(&self, now: SystemTime) -> Result<Credentials, String> {
        // The lock is held during a renewal, so that only one thread makes it.
        let mut current = self.lock();
        if let Some(role) = self.role.as_ref().filter(|_| now >= current.renew_at) {
            let renewed = match role.fetch() {
                Ok(renewed) => renewed,
                Err(_) if !current.is_refused && (now < current.expiry || role.outlasts_expiry()) => {
                    (current.credentials.clone(), current.expiry)
                }
                Err(problem) => return Err(problem),
            };
            *current = Current::new(renewed, now);
        }
        Ok(current.credentials.clone())
    }

    /// Discards credentials that the service calls expired, whatever this machine's clock says. Returns whether there can be others.
    pub(super) fn discard(&self, expired: &Credentials) -> bool {
        let mut current = self.lock();
        if current.credentials == *expired {
            (current.is_refused, current.renew_at) = (true, SystemTime::UNIX_EPOCH);
        }
        self.role.is_some()
    }

    fn lock(&self) -> MutexGuard<'_, Current> {
        self.current.lock().expect("no thread panics while it has the lock")
    }
}

const MARGIN: Duration = Duration::from_secs(300);
const PAUSE_IN_OUTAGE: Duration = Duration::from_secs(300);
const PAUSE_MIN: Duration = Duration::from_secs(1);

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use crate::s3::mock::{Mock, variables};

    /// Returns what an agent says about credentials that expire at this hour of 1 January 1970.
    pub(crate) fn issued(key: &str, hour: u8) -> String {
        format!(
            r#"{{"AccessKeyId": "{key}", "SecretAccessKey": "secret", "Token": "session", "Expiration": "1970-01-01T{hour:02}:00:00Z"}}"#
        )
    }

    fn minute(minute: u64) -> SystemTime {
        SystemTime::UNIX_EPOCH + Duration::from_secs(60 * minute)
    }

    fn start(values: &[(&str, &str)]) -> Result<Provider, Failure> {
        Provider::start("eu-west-1", &variables(values), minute(0))
    }

    fn key_at(provider: &Provider, at: u64) -> String {
        provider.credentials(minute(at)).unwrap().key().to_owned()
    }

    #[test]
    fn a_web_identity_is_exchanged_at_sts_with_the_current_token() {
        let session = "s".repeat(2000);
        let xml = format!(
            "<AssumeRoleWithWebIdentityResponse><Credentials><SessionToken>{session}</SessionToken><SecretAccessKey>secret</SecretAccessKey>\
             <Expiration>1970-01-01T01:00:00.123456+00:00</Expiration><AccessKeyId>key</AccessKeyId></Credentials></AssumeRoleWithWebIdentityResponse>"
        );
        let throttled = "<ErrorResponse><Error><Code>Throttling</Code></Error></ErrorResponse>";
        let (sts, file) = (
            Mock::serve(&[(400, throttled), (200, &xml), (200, &xml)]),
            tempfile::NamedTempFile::new().unwrap(),
        );
        std::fs::write(&file, "first\n").unwrap();
        let provider = start(&[
            ("AWS_ENDPOINT_URL_STS", &sts.url),
            ("AWS_WEB_IDENTITY_TOKEN_FILE", file.path().to_str().unwrap()),
            ("AWS_ROLE_ARN", "arn:role/a+b"),
        ]);
        std::fs::write(&file, "second").unwrap();
        assert_eq!(
            provider.unwrap().credentials(minute(56)),
            Ok(Credentials::new_with_token("key", "secret", session))
        );
        let requests = sts.requests();
        let form = "RoleArn=arn%3Arole%2Fa%2Bb&RoleSessionName=gramme%2Dbackup&WebIdentityToken=first";
        assert!(requests[1].starts_with("POST / ") && requests[1].ends_with(form), "{requests:?}");
        assert!(requests[2].ends_with("=second"), "{requests:?}");
    }

    #[test]
    fn a_container_agent_gets_the_token_from_the_file_rather_than_the_variable() {
        let (agent, file) =
            (Mock::serve(&[(200, issued("key", 1).as_str()); 2]), tempfile::NamedTempFile::new().unwrap());
        std::fs::write(&file, "from-file\n").unwrap();
        let url = format!("{}/v1/credentials", agent.url);
        let values = [
            ("AWS_CONTAINER_CREDENTIALS_FULL_URI", url.as_str()),
            ("AWS_CONTAINER_AUTHORIZATION_TOKEN", "from-variable"),
            ("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE", file.path().to_str().unwrap()),
        ];
        for (count, token) in [(2, "from-variable"), (3, "from-file")] {
            assert_eq!(key_at(&start(&values[..count]).unwrap(), 0), "key");
            let request = &agent.requests()[0];
            assert!(
                request.starts_with("GET /v1/credentials ")
                    && request.contains(&format!("authorization: {token}\r"))
            );
        }
    }

    #[test]
    fn an_instance_is_asked_for_a_session_its_role_and_the_credentials() {
        let service = Mock::serve(&[
            (200, "imds-session"),
            (200, "backups\n"),
            (200, &issued("key", 1)),
            (200, "x"),
            (404, ""),
        ]);
        let values = [("AWS_EC2_METADATA_SERVICE_ENDPOINT", service.url.as_str())];
        assert_eq!(key_at(&start(&values).unwrap(), 0), "key");
        let expected = [
            ("PUT /latest/api/token ", "x-aws-ec2-metadata-token-ttl-seconds: 300"),
            ("GET /latest/meta-data/iam/security-credentials/ ", "x-aws-ec2-metadata-token: imds-session"),
            (
                "GET /latest/meta-data/iam/security-credentials/backups ",
                "x-aws-ec2-metadata-token: imds-session",
            ),
        ];
        for (request, (line, header)) in service.requests().iter().zip(expected) {
            assert!(request.starts_with(line) && request.contains(header), "{request}");
        }
        let refusal = start(&values).err().unwrap();
        assert!(refusal.message().contains("(status 404): set AWS_ACCESS_KEY_ID"), "{refusal:?}");
    }

    #[test]
    fn credentials_are_renewed_before_they_expire_and_kept_while_that_fails() {
        let agent =
            Mock::serve(&[(200, &issued("first", 1)), (403, ""), (200, &issued("second", 2)), (403, "")]);
        let provider = start(&[("AWS_CONTAINER_CREDENTIALS_FULL_URI", &agent.url)]).unwrap();
        for (at, key, requests) in
            [(54, "first", 1), (56, "first", 1), (57, "first", 0), (58, "second", 1), (114, "second", 0)]
        {
            assert_eq!(
                (key_at(&provider, at), agent.requests().len()),
                (key.to_owned(), requests),
                "minute {at}"
            );
        }
        assert!(provider.credentials(minute(120)).unwrap_err().contains("status 403"));
    }

    #[test]
    fn sts_is_asked_again_after_it_has_called_the_identity_token_invalid() {
        let refusal = "<ErrorResponse><Error><Code>InvalidIdentityToken</Code></Error></ErrorResponse>";
        let xml = "<AccessKeyId>key</AccessKeyId><SecretAccessKey>secret</SecretAccessKey><Expiration>1970-01-01T01:00:00Z</Expiration>";
        let (sts, file) =
            (Mock::serve(&[(400, refusal), (200, xml)]), tempfile::NamedTempFile::new().unwrap());
        std::fs::write(&file, "\u{feff}token\r\n").unwrap();
        let provider = start(&[
            ("AWS_ENDPOINT_URL_STS", &sts.url),
            ("AWS_WEB_IDENTITY_TOKEN_FILE", file.path().to_str().unwrap()),
            ("AWS_ROLE_ARN", "role"),
        ]);
        assert_eq!(key_at(&provider.unwrap(), 0), "key");
        assert!(sts.requests()[1].ends_with("&WebIdentityToken=token"));
    }

    #[test]
    fn an_instance_keeps_expired_credentials_through_an_outage_until_s3_refuses_them() {
        let expired = issued("key", 0);
        let service =
            Mock::serve(&[(200, "session"), (200, "backups"), (200, &expired), (403, ""), (403, "")]);
        let values = variables(&[("AWS_EC2_METADATA_SERVICE_ENDPOINT", &service.url)]);
        let provider = Provider::start("eu-west-1", &values, minute(10)).unwrap();
        for (at, requests) in [(10, 3), (14, 0), (15, 1), (19, 0)] {
            assert_eq!(
                (key_at(&provider, at), service.requests().len()),
                ("key".to_owned(), requests),
                "minute {at}"
            );
        }
        assert!(provider.discard(&provider.credentials(minute(19)).unwrap()));
        assert!(provider.credentials(minute(19)).unwrap_err().contains("status 403"));
    }

    #[test]
    fn the_reasons_of_an_agent_and_of_the_metadata_service_are_shown() {
        let agent =
            Mock::serve(&[(400, r#"{"code": "InvalidIdInRequest", "message": "Credentials not found"}"#)]);
        let refusal = start(&[("AWS_CONTAINER_CREDENTIALS_FULL_URI", &agent.url)]).err().unwrap();
        assert!(refusal.message().contains("400 InvalidIdInRequest (Credentials not found)"), "{refusal:?}");

        let failure = r#"{"Code": "AssumeRoleUnauthorizedAccess", "Message": "EC2 cannot assume the role."}"#;
        let service = Mock::serve(&[(200, "session"), (200, "backups"), (200, failure)]);
        let refusal = start(&[("AWS_EC2_METADATA_SERVICE_ENDPOINT", &service.url)]).err().unwrap();
        assert!(
            refusal.message().contains("AssumeRoleUnauthorizedAccess (EC2 cannot assume the role)"),
            "{refusal:?}"
        );
    }

    #[test]
    fn a_malformed_response_is_refused_without_being_shown() {
        for (body, expected) in [
            ("secret".to_owned(), "not JSON"),
            (issued("", 1), "no AccessKeyId"),
            (issued("key", 25), "not a time"),
            ("secret".repeat(20_000), "larger than"),
        ] {
            let agent = Mock::serve(&[(200, &body)]);
            let refusal = start(&[("AWS_CONTAINER_CREDENTIALS_FULL_URI", &agent.url)]).err().unwrap();
            assert!(
                refusal.message().contains(expected) && !refusal.message().contains("secret"),
                "{refusal:?}"
            );
        }
    }
}
