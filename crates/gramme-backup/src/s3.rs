//! Stores backups in an S3 bucket. The manifest is written last, and makes a backup visible. S3 has no links, so a manifest refers to the
//! objects of earlier backups.

mod connector;
mod credentials;
mod http;
#[cfg(test)]
mod mock;
mod settings;
mod signature;
mod upload;

use super::storage::{Listing, MANIFEST, STARTED, Storage, Upload, range_of};
use bytes::Bytes;
use credentials::Provider;
use gramme_cli::failure::Failure;
use http::{Error, Http, Limits, Request, Response};
use hyper::{Method, StatusCode};
use jiff::Timestamp;
use rusty_s3::actions::ListObjectsV2;
use rusty_s3::{Bucket, Credentials, S3Action};
use std::path::Path;
use std::time::{Duration, SystemTime};

pub(super) struct S3 {
    bucket: Bucket,
    provider: Provider,
    prefix: String,
    http: Http,
}

impl S3 {
    pub(super) fn open(bucket: &str, prefix: &str) -> Result<S3, Failure> {
        S3::open_with(bucket, prefix, &|name| std::env::var(name).ok().filter(|value| !value.is_empty()))
    }

    fn open_with(
        bucket: &str,
        prefix: &str,
        variable: &dyn Fn(&str) -> Option<String>,
    ) -> Result<S3, Failure> {
        let bucket = settings::locate_bucket(bucket, variable)?;
        let endpoint = settings::parse_endpoint("AWS_ENDPOINT_URL", bucket.base_url().as_str())?;
        let (authority, proxy) = (variable("AWS_CA_BUNDLE"), connector::proxy_for(&endpoint, variable)?);
        let provider = Provider::start(bucket.region(), variable, SystemTime::now())?;
        let http = Http::start(&endpoint, authority.as_deref().map(Path::new), proxy.as_ref(), Limits::S3)?;
        Ok(S3 { bucket, provider, prefix: prefix.to_string(), http })
    }

    /// Signs and sends a request, and once more if a role's credentials have expired on the way.
    fn send(&self, request: Request) -> Result<Response, Error> {
        let sign = |credentials: &Credentials| {
            signature::sign(&request, credentials, self.bucket.region(), Timestamp::now())
        };
        let current = || self.provider.credentials(SystemTime::now()).map_err(Error::no_credentials);
        let credentials = current()?;
        match self.http.send(sign(&credentials)) {
            Err(e) if e.code == "ExpiredToken" && self.provider.discard(&credentials) => {
                self.http.send(sign(&current()?))
            }
            result => result,
        }
    }

    fn key(&self, file: &str) -> String {
        format!("{}{file}", self.prefix)
    }

    fn failure(&self, verb: &str, file: &str, error: &Error) -> Failure {
        let service = &self.http.route;
        Failure::failed(format!(
            "cannot {verb} s3://{}/{} at {service}: {error}",
            self.bucket.name(),
            self.key(file)
        ))
    }

    fn put(&self, file: &str, bytes: Bytes, only_if_new: bool) -> Result<(), Error> {
        let request = Request { body: bytes, ..self.request(Method::PUT, file) };
        self.send(if only_if_new { request.header("if-none-match", "*") } else { request }).map(drop)
    }

    fn request(&self, method: Method, file: &str) -> Request {
        Request::new(method, self.bucket.object_url(&self.key(file)))
    }

    fn list_pages(&self, start: &str) -> Result<Listing, Error> {
        let mut listing = Listing::new();
        let mut token: Option<String> = None;
        for _ in 0..PAGES_MAX {
            let mut list = self.bucket.list_objects_v2(None);
            list.with_prefix(self.key(start));
            if let Some(token) = &token {
                list.with_continuation_token(token.as_str());
            }
            let response = self.send(Request::new(Method::GET, url(&list)))?;
            let page = ListObjectsV2::parse_response(&in_amazons_namespace(&response.text()))
                .map_err(Error::unexpected)?;
            for object in page.contents {
                if let Some(file) = object.key.strip_prefix(&self.prefix) {
                    listing.insert(file.to_string(), object.size.unwrap_or(0));
                }
            }
            token = page.next_continuation_token;
            if token.is_none() {
                return Ok(listing);
            }
        }
        Err(Error::unexpected("the listing does not end, so give the backups a prefix of their own"))
    }
}

impl Storage for S3 {
    fn location(&self) -> String {
        format!("s3://{}/{}", self.bucket.name(), self.prefix).trim_end_matches('/').to_string()
    }

    fn has_references(&self) -> bool {
        true
    }

    fn is_remote(&self) -> bool {
        true
    }

    fn list(&self) -> Result<Listing, Failure> {
        self.list_pages("").map_err(|e| self.failure("list", "", &e))
    }

    fn list_backup(&self, backup: &str) -> Result<Listing, Failure> {
        self.list_pages(&format!("{backup}/")).map_err(|e| self.failure("list", backup, &e))
    }

    fn read(&self, file: &str) -> Result<Option<Bytes>, Failure> {
        match self.send(self.request(Method::GET, file)) {
            Ok(response) => Ok(Some(response.body)),
            Err(e) if e.code == "NoSuchKey" => Ok(None),
            Err(e) => Err(self.failure("read", file, &e)),
        }
    }

    fn read_at(&self, file: &str, offset: u64, len: usize) -> Result<Option<Bytes>, Failure> {
        let range = format!("bytes={offset}-{}", offset + len as u64 - 1);
        match self.send(self.request(Method::GET, file).header("range", range)) {
            Ok(response) if response.is_partial => Ok(Some(response.body)),
            Ok(whole) => Ok(Some(range_of(&whole.body, offset, len))),
            Err(e) if e.status == Some(StatusCode::RANGE_NOT_SATISFIABLE) => Ok(Some(Bytes::new())),
            Err(e) if e.code == "NoSuchKey" => Ok(None),
            Err(e) => Err(self.failure("read", file, &e)),
        }
    }

    fn remove(&self, file: &str) -> Result<(), Failure> {
        match self.send(self.request(Method::DELETE, file)) {
            Err(e) if e.code != "NoSuchKey" => Err(self.failure("delete", file, &e)),
            _ => Ok(()),
        }
    }

    fn claim(&self, backup: &str) -> Result<bool, Failure> {
        let file = format!("{backup}/{STARTED}");
        let claimed = match self.put(&file, Bytes::new(), true) {
            Err(e) if matches!(e.status, Some(StatusCode::PRECONDITION_FAILED | StatusCode::CONFLICT)) => {
                return Ok(false);
            }
            // Some services have no conditional writes.
            Err(e) if e.status == Some(StatusCode::NOT_IMPLEMENTED) => self.put(&file, Bytes::new(), false),
            other => other,
        };
        claimed.map(|()| true).map_err(|e| self.failure("write", &file, &e))
    }

    fn write(&self, backup: &str, file: &str, bytes: Bytes) -> Result<String, Failure> {
        let file = format!("{backup}/{file}");
        self.put(&file, bytes, false).map_err(|e| self.failure("write", &file, &e))?;
        Ok(file)
    }

    fn upload(&self, backup: &str, file: &str) -> Result<Box<dyn Upload + '_>, Failure> {
        Ok(Box::new(upload::Multipart::begin(self, format!("{backup}/{file}"))?))
    }

    fn share(&self, _backup: &str, earlier: &str) -> Result<String, Failure> {
        Ok(earlier.to_string())
    }

    fn publish(&self, backup: &str, manifest: Bytes) -> Result<(), Failure> {
        self.write(backup, MANIFEST, manifest).map(drop)
    }

    /// Deletes nothing: if only the response was lost, the manifest exists and needs its files.
    fn abandon(&self, _backup: &str) {}
}

/// Returns the URL of an action that has no credentials, and so gets no signature.
fn url<'a>(action: &impl S3Action<'a>) -> String {
    action.sign(Duration::ZERO).into()
}

/// The parser requires Amazon's XML namespace, and Google Cloud Storage has another.
fn in_amazons_namespace(xml: &str) -> String {
    let replace = || {
        let (before, rest) = xml.split_once("xmlns=")?;
        let (_, after) = rest.get(1..)?.split_once(['"', '\''])?;
        Some(format!("{before}xmlns=\"http://s3.amazonaws.com/doc/2006-03-01/\"{after}"))
    };
    replace().unwrap_or_else(|| xml.to_owned())
}

/// A page has up to 1,000 objects.
const PAGES_MAX: usize = 10_000;

#[cfg(test)]
mod tests {
    use super::credentials::tests::issued;
    use super::mock::{Mock, variables};
    use super::*;

    #[test]
    fn a_request_is_signed_again_if_the_service_says_that_a_roles_credentials_have_expired() {
        let [first, second] = ["first", "second"].map(|key| issued(key, 0).replace("1970", "9000"));
        let agent = Mock::serve(&[(200, &first), (200, &second)]);
        let service = Mock::serve(&[(400, "<Error><Code>ExpiredToken</Code></Error>"), (200, "contents")]);
        let values =
            [("AWS_CONTAINER_CREDENTIALS_FULL_URI", agent.url.as_str()), ("AWS_ENDPOINT_URL", &service.url)];
        let s3 = S3::open_with("shop", "", &variables(&values)).unwrap();
        assert_eq!(s3.read("a").unwrap().unwrap(), "contents");
        for (request, key) in service.requests().iter().zip(["first", "second"]) {
            assert!(
                request.contains(&format!("authorization: AWS4-HMAC-SHA256 Credential={key}")),
                "{request}"
            );
            assert!(request.contains("x-amz-security-token: session"), "{request}");
        }
    }

    #[test]
    fn a_listing_of_google_cloud_storage_is_read() {
        let xml = "<?xml version='1.0'?><ListBucketResult xmlns='http://doc.s3.amazonaws.com/2006-03-01'><IsTruncated>false</IsTruncated>\
            <Contents><Key>shop/a</Key><Size>3</Size></Contents></ListBucketResult>";
        assert_eq!(
            ListObjectsV2::parse_response(&in_amazons_namespace(xml)).unwrap().contents[0].key,
            "shop/a"
        );
    }
}
