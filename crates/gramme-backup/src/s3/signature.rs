//! Signs requests with AWS Signature Version 4, in the `Authorization` header. rusty-s3 can only presign URLs, which some bucket policies
//! refuse, and which put a credential into the logs of proxies.

use super::http::Request;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use hyper::Method;
use jiff::Timestamp;
use md5::{Digest, Md5};
use ring::{digest, hmac};
use rusty_s3::Credentials;

/// Returns the request with a signature that covers all its headers and its body. The URL must be in canonical form, as rusty-s3 makes it.
pub(super) fn sign(request: &Request, credentials: &Credentials, region: &str, now: Timestamp) -> Request {
    let address = request.url.split_once("://").map_or("", |(_, address)| address);
    let (address, query) = address.split_once('?').unwrap_or((address, ""));
    let (host, path) = address.split_at(address.find('/').unwrap_or(address.len()));
    let (time, body_hash) = (now.strftime("%Y%m%dT%H%M%SZ").to_string(), sha256(&request.body));

    let mut signed = request
        .clone()
        .header("host", host)
        .header("x-amz-date", &time)
        .header("x-amz-content-sha256", &body_hash);
    let token = credentials.token().filter(|token| !token.is_empty());
    signed.headers.extend(token.map(|token| ("x-amz-security-token", token.to_owned())));
    if request.method == Method::PUT {
        // Buckets with Object Lock require it.
        signed = signed.header("content-md5", STANDARD.encode(Md5::digest(&request.body)));
    }
    signed.headers.sort();
    let names = Vec::from_iter(signed.headers.iter().map(|(name, _)| *name)).join(";");
    let headers: String = signed.headers.iter().map(|(name, value)| format!("{name}:{value}\n")).collect();
    let canonical = [request.method.as_str(), path, query, &headers, &names, &body_hash].join("\n");

    let scope = [&time[..8], region, "s3", "aws4_request"];
    let key =
        scope.iter().fold(format!("AWS4{}", credentials.secret()).into_bytes(), |key, part| mac(&key, part));
    let scope = scope.join("/");
    let signature = hex(&mac(&key, &[ALGORITHM, &time, &scope, &sha256(canonical.as_bytes())].join("\n")));
    let credential = format!("{}/{scope}", credentials.key());
    signed.header(
        "authorization",
        format!("{ALGORITHM} Credential={credential}, SignedHeaders={names}, Signature={signature}"),
    )
}

fn mac(key: &[u8], text: &str) -> Vec<u8> {
    hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key), text.as_bytes()).as_ref().to_vec()
}

fn sha256(bytes: &[u8]) -> String {
    hex(digest::digest(&digest::SHA256, bytes).as_ref())
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

const ALGORITHM: &str = "AWS4-HMAC-SHA256";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_signatures_are_those_of_amazons_examples() {
        let credentials =
            Credentials::new("AKIAIOSFODNN7EXAMPLE", "wJalrXUtnFEMI/K7MDENG/bPxRfiCYEXAMPLEKEY");
        let get =
            |target| Request::new(Method::GET, format!("https://examplebucket.s3.amazonaws.com{target}"));
        for (request, expected) in [
            (
                get("/test.txt").header("range", "bytes=0-9"),
                "f0e8bdb87c964420e857bd35b5d6ed310bd44f0170aba48dd91039c6036bdb41",
            ),
            (
                get("/?max-keys=2&prefix=J"),
                "34b48302e7b5fa45bde8084f4b7868a86f0a534bc59db6670ed5711ef69dc6f7",
            ),
        ] {
            let signed = sign(&request, &credentials, "us-east-1", "2013-05-24T00:00:00Z".parse().unwrap());
            assert_eq!(signed.headers.last().unwrap().1.rsplit_once("Signature=").unwrap().1, expected);
        }
    }
}
