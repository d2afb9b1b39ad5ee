//! Parses a request's query, headers and body. Each part is parsed once, into a type that holds only validated values. Unknown names are
//! rejected with a suggestion, never ignored.

use super::data::attributes::META_PREFIX;
use super::problem::{Problem, level, unknown};
use crate::net::memory_limit::{ClientStalled, MemoryPermit, STALL_TIMEOUT};
use crate::service::Service;
use axum::body::Body;
use axum::http::{HeaderMap, HeaderName, StatusCode, Uri, header};
use bytes::{Bytes, BytesMut};
use gramme_core::bucket::Level;
use gramme_core::limits::{REQUEST_MS, REQUEST_MS_MAX, VALUE_BYTES_MAX};
use gramme_core::{Context, Key, Layout, RequestId};
use gramme_text::options;
use http_body_util::BodyExt;
use serde_json::{Map, Value};
use std::sync::Arc;

/// The names and values of a query.
pub(crate) type Parameters = Vec<(String, Vec<u8>)>;

/// How many replies a request needs, and how long it waits for them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Consistency {
    pub(super) r: Option<Level>,
    pub(super) w: Option<Level>,
    pub(super) pr: u8,
    pub(super) pw: u8,
    /// How many other regions must confirm a write; `None` uses the bucket's setting.
    pub(super) regions: Option<u8>,
    pub(super) timeout_ms: u64,
}

/// Returns the key of `/v1/kv/{bucket}/{key}` or `/v1/ring/{bucket}/{key}`: everything after the bucket, percent-decoded. Also accepts
/// `/v1/kv/{bucket}?key={key}`, for keys that clients or proxies would alter in a path.
pub(super) fn key_of(uri: &Uri, prefix: &str) -> Result<Key, Problem> {
    Ok(key_and_params(uri, prefix, &[])?.0)
}

/// Like [`key_of`], but the request may also have these parameters, which are returned.
pub(super) fn key_and_params(uri: &Uri, prefix: &str, others: &[&str]) -> Result<(Key, Parameters), Problem> {
    let rest = uri.path().strip_prefix(prefix).unwrap_or_default();
    let (bucket, key) = rest.split_once('/').unwrap_or((rest, ""));
    let (key, given) = if key.is_empty() {
        let mut given = query(uri, &[&[KEY], others].concat())?;
        let at = given.iter().position(|(name, _)| name == KEY);
        let at = at.ok_or_else(|| no_key("the key is empty: a key has 1 to 1024 bytes"))?;
        (given.remove(at).1, given)
    } else {
        let given = query(uri, others)?;
        (decoded(key, false)?, given)
    };
    Ok((Key::new(&bucket_text(bucket)?, &key)?, given))
}

pub(super) fn names_key(uri: &Uri) -> bool {
    let mut pairs = uri.query().unwrap_or_default().split('&');
    pairs.any(|pair| pair.split_once('=').map_or(pair, |(name, _)| name) == KEY)
}

/// Builds the problem for a request without a key. Browsers and curl strip `.` and `..` from paths, so the message explains that too.
fn no_key(message: &str) -> Problem {
    let detail = format!("{message}; clients remove . and .. from paths, so pass such keys as ?key=..");
    Problem::refused(StatusCode::BAD_REQUEST, "bad_key", detail)
}

/// Returns the bucket name at the end of a path.
pub(super) fn bucket_of(uri: &Uri, prefix: &str) -> Result<String, Problem> {
    let bucket = bucket_text(uri.path().strip_prefix(prefix).unwrap_or_default())?;
    gramme_core::id::check_bucket(&bucket)?;
    Ok(bucket)
}

fn bucket_text(raw: &str) -> Result<String, Problem> {
    String::from_utf8(decoded(raw, false)?).map_err(|_| gramme_core::id::BadKey::BucketName.into())
}

/// Decodes percent-encoded bytes. A `%` without two hexadecimal digits is an error. In a query, `+` means a space.
fn decoded(raw: &str, in_query: bool) -> Result<Vec<u8>, Problem> {
    let mut bytes = Vec::with_capacity(raw.len());
    let mut rest = raw.as_bytes().iter();
    while let Some(&byte) = rest.next() {
        bytes.push(match byte {
            b'+' if in_query => b' ',
            b'%' => {
                let digit = |b: Option<&u8>| b.and_then(|&b| char::from(b).to_digit(16));
                let (Some(high), Some(low)) = (digit(rest.next()), digit(rest.next())) else {
                    return Err(Problem::bad_request(
                        "a % in the URL is not followed by two hexadecimal digits: write a percent sign as %25",
                    ));
                };
                (high << 4 | low) as u8
            }
            other => other,
        });
    }
    Ok(bytes)
}

/// Parses a parameter that is the id of a snapshot, or of its follower.
pub(super) fn hex_id(name: &str, value: &[u8]) -> Result<u64, Problem> {
    let text = String::from_utf8_lossy(value);
    let id = u64::from_str_radix(&text, 16).ok().filter(|_| text.len() == 16);
    id.ok_or_else(|| Problem::bad_request(format!("{name} is {text:?}: write 16 hexadecimal digits")))
}

/// Returns the query parameters. Each must be in `known`, and may appear only once.
pub(super) fn query(uri: &Uri, known: &[&str]) -> Result<Parameters, Problem> {
    let mut params = Parameters::new();
    for pair in uri.query().unwrap_or_default().split('&').filter(|pair| !pair.is_empty()) {
        let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
        let name = String::from_utf8_lossy(&decoded(name, true)?).into_owned();
        if !known.contains(&&*name) {
            return Err(match known {
                [] => Problem::bad_request(format!("unknown parameter {name:?}: this path takes none")),
                known => unknown("parameter", &name, known),
            });
        }
        if params.iter().any(|(other, _)| *other == name) {
            return Err(Problem::bad_request(format!("the parameter {name} is given twice")));
        }
        params.push((name, decoded(value, true)?));
    }
    Ok(params)
}

/// Parses a query that may only ask for a dry run.
pub(super) fn is_dry_run(uri: &Uri) -> Result<bool, Problem> {
    Ok(query(uri, &["look"])?.iter().any(|(_, value)| value == b"1"))
}

/// Rejects unknown `Gramme-` headers.
pub(super) fn check_headers(headers: &HeaderMap) -> Result<(), Problem> {
    for name in headers.keys() {
        let name = name.as_str();
        let ours = name.starts_with("gramme-") && !name.starts_with(META_PREFIX);
        if ours && !HEADERS.contains(&name) {
            return Err(unknown("header", name, &HEADERS));
        }
    }
    Ok(())
}

/// Reads `Gramme-Consistency`, such as `r=quorum; w=2; pr=1; pw=1; timeout=300ms`.
pub(super) fn consistency(service: &Service, headers: &HeaderMap) -> Result<Consistency, Problem> {
    match text_of(headers, "gramme-consistency")? {
        Some(text) => parse_consistency(text, &service.layout()),
        None => Ok(Consistency { timeout_ms: REQUEST_MS, ..Consistency::default() }),
    }
}

pub(super) fn parse_consistency(text: &str, layout: &Layout) -> Result<Consistency, Problem> {
    let mut parsed = Consistency { timeout_ms: REQUEST_MS, ..Consistency::default() };
    for part in text.split(';').map(str::trim).filter(|part| !part.is_empty()) {
        let (name, value) = part.split_once('=').unwrap_or((part, ""));
        let (name, value) = (name.trim(), value.trim());
        let home_count = || options::homes(name, value, layout).map_err(Problem::bad_request);
        match name {
            "r" => parsed.r = Some(level(name, value, layout)?),
            "w" => parsed.w = Some(level(name, value, layout)?),
            "pr" => parsed.pr = home_count()?,
            "pw" => parsed.pw = home_count()?,
            "regions" => parsed.regions = Some(regions(value, layout)?),
            "timeout" => parsed.timeout_ms = timeout(value)?,
            other => {
                return Err(unknown(
                    "part of Gramme-Consistency",
                    other,
                    &["r", "w", "pr", "pw", "regions", "timeout"],
                ));
            }
        }
    }
    Ok(parsed)
}

fn regions(text: &str, layout: &Layout) -> Result<u8, Problem> {
    let linked = layout.regions().linked().count();
    match text.parse::<u8>() {
        _ if text == "all" => Ok(gramme_core::bucket::ALL_REGIONS),
        Ok(wanted) if usize::from(wanted) <= linked => Ok(wanted),
        Ok(wanted) => Err(Problem::bad_request(format!(
            "regions is {wanted}, but the number of other regions that are linked is {linked}: use at most that, or all"
        ))),
        Err(_) => {
            Err(Problem::bad_request(format!("regions is {text:?}: use a number of other regions, or all")))
        }
    }
}

fn timeout(text: &str) -> Result<u64, Problem> {
    let (digits, factor) = match text.strip_suffix("ms") {
        Some(digits) => (digits, 1),
        None => (text.strip_suffix('s').unwrap_or_default(), 1000),
    };
    let ms = digits.parse::<u64>().ok().and_then(|count| count.checked_mul(factor));
    ms.filter(|ms| (1..=REQUEST_MS_MAX).contains(ms)).ok_or_else(|| {
        Problem::bad_request(format!(
            "timeout is {text:?}: use 1ms to {REQUEST_MS_MAX}ms, such as 300ms or 2s"
        ))
    })
}

/// Reads the context in the header `name`, and checks that it belongs to this key.
pub(super) fn context(
    service: &Service,
    headers: &HeaderMap,
    name: &str,
    key: &Key,
) -> Result<Option<Context>, Problem> {
    match text_of(headers, name)? {
        Some(token) => Ok(Some(service.cluster.secrets().read_context(token, key)?)),
        None => Ok(None),
    }
}

/// Reads a header that is `1`, `0` or absent.
pub(super) fn flag(headers: &HeaderMap, name: &str) -> Result<bool, Problem> {
    match text_of(headers, name)? {
        None | Some("0") => Ok(false),
        Some("1") => Ok(true),
        Some(other) => Err(Problem::bad_request(format!("{name} is {other:?}: use 1 or leave it out"))),
    }
}

/// Parses `Gramme-TTL` into milliseconds; 0 means no expiry.
pub(super) fn ttl_ms(headers: &HeaderMap) -> Result<Option<u64>, Problem> {
    let Some(text) = text_of(headers, "gramme-ttl")? else { return Ok(None) };
    let ms = text.parse::<u64>().ok().and_then(|seconds| seconds.checked_mul(1000));
    let invalid =
        || Problem::bad_request(format!("Gramme-TTL is {text:?}: write whole seconds, or 0 for no expiry"));
    ms.ok_or_else(invalid).map(Some)
}

/// Reads `Idempotency-Key`: 32 hexadecimal digits are the request id itself, and any other text is hashed to one.
/// Without the header, the door makes a random request id.
pub(super) fn request_id(headers: &HeaderMap) -> Result<RequestId, Problem> {
    let Some(text) = text_of(headers, "idempotency-key")? else {
        return Ok(crate::os::random::request_id());
    };
    options::request("Idempotency-Key", text).map_err(Problem::bad_request)
}

/// Returns `Content-Type` as the client sent it.
pub(super) fn content_type(headers: &HeaderMap) -> Result<Bytes, Problem> {
    let value = headers.get(header::CONTENT_TYPE).map_or(&b""[..], |value| value.as_bytes());
    options::check_content_type("Content-Type", value).map_err(Problem::bad_request)?;
    Ok(Bytes::copy_from_slice(value))
}

/// Parses `Gramme-Buffered`, which overrides the bucket's setting. With `true`, copies in memory count towards W. With `false`, only copies
/// on disk do.
pub(super) fn buffered(headers: &HeaderMap) -> Result<Option<bool>, Problem> {
    match text_of(headers, "gramme-buffered")? {
        None => Ok(None),
        Some("true" | "1") => Ok(Some(true)),
        Some("false" | "0") => Ok(Some(false)),
        Some(other) => Err(Problem::bad_request(format!("gramme-buffered is {other:?}: use true or false"))),
    }
}

/// Reads the whole body, up to the largest value size that any bucket allows.
pub(super) async fn value(
    service: &Arc<Service>,
    headers: &HeaderMap,
    body: Body,
) -> Result<(Bytes, MemoryPermit), Problem> {
    body_up_to(VALUE_BYTES_MAX, service, headers, body).await
}

/// Reads the whole body. If it is too large, keeps reading for a while before rejecting it, since a client that is still sending would not
/// see the response.
pub(super) async fn body_up_to(
    bytes_max: usize,
    service: &Arc<Service>,
    headers: &HeaderMap,
    mut body: Body,
) -> Result<(Bytes, MemoryPermit), Problem> {
    let affordable = service.memory.budget.body_bytes(service.memory.read().pressure);
    let refusal = move |bytes: Option<usize>| match bytes {
        Some(bytes) if bytes > bytes_max => too_large(Some(bytes), bytes_max),
        _ if affordable < bytes_max => unaffordable(affordable),
        _ => too_large(bytes, bytes_max),
    };
    let bytes_max = bytes_max.min(affordable);
    let mut permit = service.request_memory.permit();
    let announced = text_of(headers, "content-length")?.and_then(|text| text.parse::<usize>().ok());
    let too_much = announced.filter(|&bytes| bytes > bytes_max);
    if too_much.is_some() && headers.contains_key(header::EXPECT) {
        return Err(refusal(too_much));
    }
    let expected = if too_much.is_some() { 0 } else { announced.unwrap_or(0) };
    grow(&mut permit, expected).await?;
    let mut first = Bytes::new();
    let mut buffer = BytesMut::new();
    let mut received = 0;
    while let Some(frame) =
        permit.await_input(body.frame()).await.map_err(|ClientStalled| Problem::client_timeout())?
    {
        let frame = frame.map_err(|e| Problem::bad_request(format!("the body is incomplete: {e}")))?;
        let Ok(piece) = frame.into_data() else { continue };
        received += piece.len();
        if received > bytes_max + LINGER_BYTES_MAX {
            return Err(refusal(announced));
        }
        if too_much.is_some() || received > bytes_max {
            (first, buffer) = (Bytes::new(), BytesMut::new());
            continue;
        }
        grow(&mut permit, received).await?;
        if first.is_empty() && buffer.is_empty() {
            first = piece;
        } else {
            if buffer.is_empty() {
                buffer.reserve(expected.max(received));
            }
            buffer.extend_from_slice(&std::mem::take(&mut first));
            buffer.extend_from_slice(&piece);
        }
    }
    if received > bytes_max {
        return Err(refusal(Some(received)));
    }
    permit.begin(received).await;
    Ok((if buffer.is_empty() { first } else { buffer.freeze() }, permit))
}

/// Grows the permit to `bytes`. If no memory becomes free in time, the client gets an error, and can try another node.
async fn grow(permit: &mut MemoryPermit, bytes: usize) -> Result<(), Problem> {
    if permit.holds(bytes) {
        return Ok(());
    }
    tokio::time::timeout(STALL_TIMEOUT, permit.grow(bytes)).await.map_err(|_| Problem::overloaded())
}

/// Reads a body that is one JSON object. The error shows `example`.
pub(super) async fn object(body: Body, example: &str) -> Result<Map<String, Value>, Problem> {
    let invalid = || Problem::bad_request(format!("the body is not a JSON object, such as {example}"));
    let read = tokio::time::timeout(STALL_TIMEOUT, axum::body::to_bytes(body, OBJECT_BYTES_MAX)).await;
    let body = read.map_err(|_| Problem::client_timeout())?.map_err(|_| invalid())?;
    match serde_json::from_slice(&body) {
        Ok(Value::Object(object)) => Ok(object),
        _ => Err(invalid()),
    }
}

fn unaffordable(bytes_max: usize) -> Problem {
    Problem::refused(
        StatusCode::INSUFFICIENT_STORAGE,
        "out_of_memory",
        format!(
            "the body has more than {bytes_max} bytes, the most that this node's memory limit allows now: send less at once, delete keys, or raise storage.memory_mb"
        ),
    )
}

/// Builds the problem for a body over the limit `bytes_max`. `bytes` is its size, if known.
fn too_large(bytes: Option<usize>, bytes_max: usize) -> Problem {
    let bytes = bytes.map_or_else(|| format!("over {bytes_max}"), |bytes| bytes.to_string());
    let detail = match bytes_max {
        VALUE_BYTES_MAX => format!(
            "the value has {bytes} bytes, but no bucket accepts more than {bytes_max}: store it in parts"
        ),
        _ => format!(
            "the body has {bytes} bytes, but the limit for this request is {bytes_max}: send less at once"
        ),
    };
    Problem::refused(StatusCode::PAYLOAD_TOO_LARGE, "value_too_large", detail)
}

/// Returns a header's text, if present. A repeated header is an error.
pub(super) fn text_of<'h>(headers: &'h HeaderMap, name: &str) -> Result<Option<&'h str>, Problem> {
    let Ok(name) = HeaderName::from_bytes(name.as_bytes()) else { return Ok(None) };
    let mut values = headers.get_all(&name).iter();
    let Some(value) = values.next() else { return Ok(None) };
    if values.next().is_some() {
        return Err(Problem::bad_request(format!("the header {name} is given twice")));
    }
    let text = value
        .to_str()
        .map_err(|_| Problem::bad_request(format!("the header {name} is not printable ASCII")))?;
    Ok(Some(text.trim()))
}

/// The query parameter that names a key.
const KEY: &str = "key";
const HEADERS: [&str; 9] = [
    "gramme-buffered",
    "gramme-consistency",
    "gramme-context",
    super::data::exact::HEADER,
    "gramme-explain",
    "gramme-min",
    "gramme-retry",
    "gramme-summary",
    "gramme-ttl",
];
/// If a body is too large, the door reads at most this much more of it before it closes the connection.
const LINGER_BYTES_MAX: usize = 3 * VALUE_BYTES_MAX;
/// The largest body that the door reads as a JSON object. All valid objects are smaller.
pub(super) const OBJECT_BYTES_MAX: usize = 64 << 10;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_oversized_body_is_refused_with_the_limit_that_applied() {
        assert_eq!(
            too_large(Some(101), 100).detail(),
            "the body has 101 bytes, but the limit for this request is 100: send less at once"
        );
        assert_eq!(
            too_large(None, VALUE_BYTES_MAX).detail(),
            "the value has over 16777216 bytes, but no bucket accepts more than 16777216: store it in parts"
        );
    }
}
