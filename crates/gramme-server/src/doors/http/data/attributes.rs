//! Stores the headers that describe a value along with it, and returns them on reads: `Gramme-Meta-*`, and the HTTP headers that describe a
//! body.
//!
//! `Content-Encoding` and similar headers are stored as metadata, for example as `http-content-encoding`. So the Redis
//! door and backups handle them like other metadata.

use crate::doors::http::problem::Problem;
use axum::http::{HeaderMap, HeaderName, HeaderValue, StatusCode, header};
use bytes::Bytes;
use gramme_core::limits::PROXY_HEAD_BYTES;
use gramme_text::options;

/// Extracts a write's metadata from its headers, as pairs of name and value. Names are in lower case, without the prefix.
pub(crate) fn read(headers: &HeaderMap) -> Result<Vec<(Bytes, Bytes)>, Problem> {
    if headers.contains_key(header::CONTENT_RANGE) {
        return Err(Problem::refused(
            StatusCode::BAD_REQUEST,
            "invalid",
            "partial writes are not supported: send the whole value, without Content-Range",
        ));
    }
    let mut meta = Vec::new();
    for (name, value) in headers {
        let Some(rest) = name.as_str().strip_prefix(META_PREFIX) else { continue };
        // Skip metadata that the request also has as an HTTP header. A client that echoes all response headers sends both.
        if !BODY_HEADERS.iter().any(|(header, kept)| *kept == rest && headers.contains_key(header)) {
            meta.push((Bytes::copy_from_slice(rest.as_bytes()), Bytes::copy_from_slice(value.as_bytes())));
        }
    }
    for (header, kept) in &BODY_HEADERS {
        let lines: Vec<&[u8]> = headers.get_all(header).iter().map(HeaderValue::as_bytes).collect();
        let value = lines.join(&b", "[..]);
        if !value.is_empty() && !value.eq_ignore_ascii_case(b"identity") {
            meta.push((Bytes::from_static(kept.as_bytes()), value.into()));
        }
    }
    let bytes: usize = meta.iter().map(|(name, value)| name.len() + value.len()).sum();
    options::check_meta(meta.len(), bytes).map_err(Problem::bad_request)?;
    Ok(meta)
}

/// Adds a value's metadata to the response headers.
pub(crate) fn write(headers: &mut HeaderMap, meta: &[(Bytes, Bytes)]) {
    for (name, value) in meta {
        let Ok(value) = HeaderValue::from_bytes(value) else { continue };
        if let Some((header, _)) = BODY_HEADERS.iter().find(|(_, kept)| kept.as_bytes() == name) {
            headers.append(header, value.clone());
        }
        if let Ok(name) = HeaderName::from_bytes(&[META_PREFIX.as_bytes(), name].concat()) {
            headers.append(name, value);
        }
    }
}

/// Returns a warning if a proxy with default settings would drop or reject some of this metadata.
pub(crate) fn warning(meta: &[(Bytes, Bytes)]) -> Option<String> {
    let is_plain = |name: &Bytes| name.iter().all(|byte| byte.is_ascii_alphanumeric() || *byte == b'-');
    let odd = meta.iter().map(|(name, _)| name).find(|name| !is_plain(name));
    let line = |(name, value): &(Bytes, Bytes)| META_PREFIX.len() + name.len() + value.len() + ": \r\n".len();
    let bytes = OTHER_HEADERS_BYTES + meta.iter().map(line).sum::<usize>();
    let mut warnings = Vec::new();
    if let Some(name) = odd {
        warnings.push(format!(
            "many proxies drop headers whose names contain characters other than letters, digits and -, such as {META_PREFIX}{}",
            String::from_utf8_lossy(name)
        ));
    }
    if bytes > PROXY_HEAD_BYTES {
        warnings.push(format!(
            "with this metadata the response headers take about {bytes} bytes, and many proxies refuse more than {PROXY_HEAD_BYTES}: store less metadata, or give the proxy larger buffers"
        ));
    }
    (!warnings.is_empty()).then(|| warnings.join("; "))
}

/// The estimated size of a response's other headers. Most of it is the context, which grows with the number of nodes that wrote the key.
const OTHER_HEADERS_BYTES: usize = 1 << 10;
pub(crate) const META_PREFIX: &str = "gramme-meta-";
/// The HTTP headers that belong to the value, and the names under which they are stored as metadata.
const BODY_HEADERS: [(HeaderName, &str); 3] = [
    (header::CONTENT_ENCODING, "http-content-encoding"),
    (header::CONTENT_LANGUAGE, "http-content-language"),
    (header::CONTENT_DISPOSITION, "http-content-disposition"),
];

#[cfg(test)]
mod tests {
    use super::*;

    fn headers(lines: &[(&'static str, &'static str)]) -> HeaderMap {
        lines
            .iter()
            .map(|(name, value)| (HeaderName::from_static(name), HeaderValue::from_static(value)))
            .collect()
    }

    #[test]
    fn what_is_said_of_a_body_comes_back_and_may_be_sent_back_whole() {
        let sent = headers(&[
            ("content-encoding", "gzip"),
            ("content-language", "de"),
            ("content-disposition", "attachment; filename=\"a.txt\""),
            ("gramme-meta-colour", "blue"),
        ]);
        let meta = read(&sent).unwrap();
        let mut shown = HeaderMap::new();
        write(&mut shown, &meta);
        for (name, value) in &sent {
            assert_eq!(shown.get(name), Some(value), "{name}");
        }
        assert_eq!(read(&shown).unwrap(), meta, "an answer's headers, sent as they came");
        assert!(read(&headers(&[("content-encoding", "identity")])).unwrap().is_empty());
        assert!(read(&headers(&[("content-range", "bytes 0-1/2")])).is_err());
    }

    #[test]
    fn a_proxy_with_its_usual_settings_is_thought_of() {
        let entry = |name: &'static str, bytes: usize| {
            (Bytes::from_static(name.as_bytes()), vec![b'x'; bytes].into())
        };
        assert_eq!(warning(&[entry("colour", 1000)]), None);
        assert!(warning(&[entry("my_colour", 4)]).unwrap().contains("my_colour"));
        assert!(warning(&[entry("colour", 4000)]).unwrap().contains("larger buffers"));
    }
}
