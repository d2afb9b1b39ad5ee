//! Renders records as HTTP responses: a single value with headers, or siblings as JSON or multipart.

use super::attributes;
use crate::keys::written_at;
use axum::body::Body;
use axum::http::{HeaderMap, HeaderName, HeaderValue, Response, StatusCode, header};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::{BufMut, BytesMut};
use gramme_core::bucket::Mode;
use gramme_core::{Key, Record, Sibling, View};
use gramme_text::time;
use gramme_wire::Acks;
use serde::Serialize;
use serde_json::{Value, json};

/// The media type of the JSON form.
pub(crate) const SIBLINGS_JSON: &str = "application/vnd.gramme.siblings+json";

/// The forms in which a client may ask for a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Form {
    /// A single value as the body; several values as JSON.
    Plain,
    Json,
    /// JSON with each value in the exact form, which preserves its type, bytes, metadata and expiry (`docs/format/entries.md`).
    Exact,
    /// Like `Json`, but with a summary in place of a collection's elements.
    Summary,
    /// A single value as the body; several values as parts of one body.
    Multipart,
}

impl Form {
    /// Returns the form that `Accept` asks for.
    pub(crate) fn from_accept(headers: &HeaderMap) -> Form {
        let accepts = |media: &str| {
            let values = headers.get_all(header::ACCEPT).iter().filter_map(|value| value.to_str().ok());
            values.flat_map(|value| value.split(',')).any(|part| {
                part.split(';').next().is_some_and(|part| part.trim().eq_ignore_ascii_case(media))
            })
        };
        if accepts(SIBLINGS_JSON) {
            Form::Json
        } else if accepts("multipart/mixed") {
            Form::Multipart
        } else {
            Form::Plain
        }
    }
}

/// Adds a header. A character that a header cannot carry becomes `?`.
pub(crate) fn put(headers: &mut HeaderMap, name: &'static str, text: &str) {
    let clean: String =
        text.chars().map(|c| if c.is_ascii_graphic() || c == ' ' { c } else { '?' }).collect();
    if let Ok(value) = HeaderValue::from_str(&clean) {
        headers.append(HeaderName::from_static(name), value);
    }
}

/// Adds `Gramme-Acks`, and one `Gramme-Explain` header for each step of the request if the client asked for an explanation.
pub(super) fn put_acks(headers: &mut HeaderMap, acks: Acks, regions: u8, buffered: bool, explain: &[String]) {
    let regions = if regions > 0 { format!("; regions={regions}") } else { String::new() };
    put(headers, "gramme-acks", &format!("{acks}{regions}{}", if buffered { "; buffered" } else { "" }));
    for line in explain {
        put(headers, "gramme-explain", line);
    }
}

/// Returns a single value as the body, and its properties as headers.
pub(crate) fn single_value(sibling: &Sibling, now_ms: u64) -> Response<Body> {
    let value = sibling.live_value(now_ms).cloned().unwrap_or_default();
    let mut response = Response::new(Body::from(value));
    put_value_headers(response.headers_mut(), sibling);
    response
}

fn put_value_headers(headers: &mut HeaderMap, sibling: &Sibling) {
    let media = HeaderValue::from_bytes(&sibling.content_type).ok().filter(|value| !value.is_empty());
    headers
        .insert(header::CONTENT_TYPE, media.unwrap_or(HeaderValue::from_static("application/octet-stream")));
    if sibling.stamp.ms() > 0 {
        put(headers, "last-modified", &time::http_date(sibling.stamp.ms()));
    }
    if let Some(at) = sibling.expires_ms() {
        put(headers, "gramme-expires", &time::iso(at));
    }
    attributes::write(headers, &sibling.meta);
}

/// Returns all siblings of a record as JSON, using `to_json` to convert each one.
pub(super) fn json_form<'r, T: Serialize>(
    record: &'r Record,
    context: Option<String>,
    to_json: impl Fn(&'r Sibling) -> T,
    status: StatusCode,
) -> Response<Body> {
    #[derive(Serialize)]
    struct Siblings<T> {
        context: Option<String>,
        siblings: Vec<T>,
    }
    let form = Siblings { context, siblings: oldest_first(record).into_iter().map(to_json).collect() };
    let mut text = serde_json::to_vec_pretty(&form).unwrap_or_default();
    text.push(b'\n');
    let mut response = Response::new(Body::from(text));
    *response.status_mut() = status;
    put(response.headers_mut(), "content-type", SIBLINGS_JSON);
    response
}

/// Returns the siblings in the order of their stamps, ending with the one that wins in an `lww` bucket. A client cannot work this order
/// out, since it gets only the milliseconds of each stamp.
fn oldest_first(record: &Record) -> Vec<&Sibling> {
    let winner = record.last_written().map(|sibling| sibling.dot);
    let mut siblings = Vec::from_iter(record.siblings());
    siblings.sort_by_key(|sibling| (sibling.stamp, Some(sibling.dot) == winner));
    siblings
}

/// Returns one sibling as JSON. The value goes in the `text` field if it is valid UTF-8, and in `base64` otherwise. If the content type or
/// metadata cannot be represented losslessly in JSON, a base64 copy is added.
pub(super) fn sibling_json(sibling: &Sibling, now_ms: u64) -> Value {
    let mut object = json!({ "id": sibling.dot.to_string() });
    let is_text = |bytes: &[u8]| std::str::from_utf8(bytes).is_ok();
    if let Some(value) = sibling.live_value(now_ms) {
        object["content_type"] = String::from_utf8_lossy(&sibling.content_type).into();
        if !is_text(&sibling.content_type) {
            object["content_type_base64"] = STANDARD.encode(&sibling.content_type).into();
        }
        match std::str::from_utf8(value) {
            Ok(text) => object["text"] = text.into(),
            Err(_) => object["base64"] = STANDARD.encode(value).into(),
        }
    }
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    let meta: serde_json::Map<_, _> =
        sibling.meta.iter().map(|(name, value)| (text(name), text(value).into())).collect();
    let has_repeated_names = meta.len() < sibling.meta.len();
    object["meta"] = meta.into();
    if has_repeated_names || !sibling.meta.iter().all(|(name, value)| is_text(name) && is_text(value)) {
        let pairs =
            sibling.meta.iter().map(|(name, value)| json!([STANDARD.encode(name), STANDARD.encode(value)]));
        object["meta_base64"] = pairs.collect();
    }
    object["time"] = written_at(sibling).into();
    if let Some(at) = sibling.expires_ms() {
        object["expires"] = time::iso(at).into();
    }
    object["node"] = sibling.author.to_string().into();
    object["deleted"] = (!sibling.is_live(now_ms)).into();
    object
}

pub(crate) fn multipart(values: &[&Sibling], now_ms: u64, status: StatusCode) -> Response<Body> {
    let boundary = format!("gramme-{:016x}{:016x}", crate::os::random::word(), crate::os::random::word());
    let mut body = BytesMut::new();
    for sibling in values {
        let mut headers = HeaderMap::new();
        put_value_headers(&mut headers, sibling);
        put(&mut headers, "gramme-sibling", &sibling.dot.to_string());
        put(&mut headers, "gramme-node", &sibling.author.to_string());
        body.put_slice(format!("--{boundary}\r\n").as_bytes());
        for (name, value) in &headers {
            body.put_slice(name.as_str().as_bytes());
            body.put_slice(b": ");
            body.put_slice(value.as_bytes());
            body.put_slice(b"\r\n");
        }
        body.put_slice(b"\r\n");
        body.put_slice(sibling.live_value(now_ms).map_or(&b""[..], |value| value));
        body.put_slice(b"\r\n");
    }
    body.put_slice(format!("--{boundary}--\r\n").as_bytes());
    let mut response = Response::new(Body::from(body.freeze()));
    *response.status_mut() = status;
    put(response.headers_mut(), "content-type", &format!("multipart/mixed; boundary={boundary}"));
    response
}

/// Returns the values of a record that a reader sees, which depend on the mode of the bucket.
pub(crate) fn visible_values(record: &Record, mode: Mode, now_ms: u64) -> Vec<&Sibling> {
    match record.view(mode, now_ms) {
        View::Missing | View::Deleted => Vec::new(),
        View::One(sibling) => vec![sibling],
        View::Siblings(values) => values,
    }
}

/// Formats a tag as an `ETag`.
pub(crate) fn etag(tag: u64) -> String {
    format!("\"{tag:016x}\"")
}

/// Returns the `ETag` of a record that has only the sibling with this dot.
pub(super) fn etag_of_one(dot: gramme_core::Dot) -> String {
    etag(gramme_core::record::tag_of([dot]))
}

/// Adds `key`, or `key_base64` if the key is not UTF-8.
pub(crate) fn put_key(object: &mut Value, key: &[u8]) {
    match std::str::from_utf8(key) {
        Ok(text) => object["key"] = text.into(),
        Err(_) => object["key_base64"] = STANDARD.encode(key).into(),
    }
}

/// Encodes a context as a signed token that is valid only for `key`.
pub(crate) fn token(service: &crate::service::Service, context: &gramme_core::Context, key: &Key) -> String {
    context.to_token(key, &service.cluster.secrets().current)
}

#[cfg(test)]
mod tests {
    use super::*;
    use gramme_commands::new_sibling;
    use gramme_core::{Content, Dot, Incarnation, RequestId, Stamp};

    /// Returns the incarnations of concurrent writes in the order of the JSON form. Each write has a stamp in the same millisecond.
    fn listed(writes: &[(u64, u16, Content)]) -> Vec<u64> {
        let record = writes.iter().fold(Record::new(), |record, (incarnation, counter, content)| {
            let sibling = Sibling {
                dot: Dot::new(Incarnation(*incarnation), 1),
                stamp: Stamp(Stamp::from_ms(1000).0 + u64::from(*counter)),
                request: RequestId(u128::from(*incarnation)),
                ..new_sibling(content.clone(), 1000, 0)
            };
            record.join(&Record::with_only(sibling))
        });
        oldest_first(&record).iter().map(|sibling| sibling.dot.incarnation.0).collect()
    }

    #[test]
    fn siblings_of_one_millisecond_end_with_the_last_writer() {
        let value = || Content::Value("v".into());
        assert_eq!(listed(&[(1, 2, value()), (2, 0, value()), (3, 1, value())]), [2, 3, 1]);
        assert_eq!(listed(&[(1, 0, value()), (2, 0, value())]), [1, 2]);
        assert_eq!(listed(&[(1, 0, value()), (2, 0, Content::Tombstone)]), [2, 1], "a value wins a tie");
    }
}
