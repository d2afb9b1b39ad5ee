//! Parses the options of the GRAMME commands. They have the same names and limits as the HTTP door's headers.

use crate::doors::resp::word;
use crate::service::Service;
use bytes::Bytes;
use gramme_commands::numbers::time_ms;
use gramme_core::bucket::Level;
use gramme_core::limits::{REQUEST_MS, REQUEST_MS_MAX};
use gramme_core::record::Content;
use gramme_core::{Context, Key, RequestId};
use gramme_node::request::Get;
use gramme_text::options;
use gramme_wire::resp::Reply;
use gramme_wire::{Expect, Put};

/// The options that follow the positional arguments.
pub(super) struct Options {
    bucket: String,
    r: Option<Level>,
    w: Option<Level>,
    homes: u8,
    context: Option<String>,
    ttl_ms: Option<u64>,
    expect: Option<Expect>,
    request: RequestId,
    retry: bool,
    buffered: Option<bool>,
    content_type: Bytes,
    meta: Vec<(Bytes, Bytes)>,
    pub(super) timeout_ms: u64,
}

impl Options {
    /// Parses the options. Each must be in `known`, and only META may be repeated.
    pub(super) fn read(
        command: &'static str,
        bucket: &'static str,
        args: &[Bytes],
        known: &[&str],
        service: &Service,
    ) -> Result<Options, Reply> {
        let mut options = Options {
            bucket: bucket.to_owned(),
            r: None,
            w: None,
            homes: 0,
            context: None,
            ttl_ms: None,
            expect: None,
            request: RequestId::default(),
            retry: false,
            buffered: None,
            content_type: Bytes::new(),
            meta: Vec::new(),
            timeout_ms: REQUEST_MS,
        };
        let mut given = Vec::new();
        let mut rest = args.iter();
        while let Some(name) = rest.next() {
            let name = String::from_utf8_lossy(name).to_ascii_uppercase();
            if !known.contains(&&*name) {
                return Err(Reply::err(options::unknown(&format!("option of {command}"), &name, known)));
            }
            let slot = EXCLUSIVE
                .iter()
                .find(|same| same.contains(&&*name))
                .map_or(&*name, |same| same[0])
                .to_owned();
            if name != "META" && given.contains(&slot) {
                let others = EXCLUSIVE.iter().find(|same| same.contains(&&*name));
                return Err(Reply::err(match others {
                    Some(same) => format!("{command} takes one of {}", same.join(", ")),
                    None => format!("the option {name} of {command} is given twice"),
                }));
            }
            given.push(slot);
            options.set(command, &name, &mut rest, service)?;
        }
        let bytes = options.meta.iter().map(|(name, value)| name.len() + value.len()).sum();
        options::check_meta(options.meta.len(), bytes).map_err(Reply::err)?;
        Ok(options)
    }

    fn set<'a>(
        &mut self,
        command: &str,
        name: &str,
        rest: &mut impl Iterator<Item = &'a Bytes>,
        service: &Service,
    ) -> Result<(), Reply> {
        match name {
            "NX" => self.expect = Some(Expect::Absent),
            "XX" => self.expect = Some(Expect::Present),
            "RETRY" => self.retry = true,
            _ => {
                let missing_value =
                    || Reply::err(format_args!("the option {name} of {command} needs a value"));
                let value = rest.next().ok_or_else(missing_value)?;
                if name == "META" {
                    let text = rest.next().ok_or_else(missing_value)?;
                    self.meta.push((meta_name(value)?, printable(name, text)?));
                    return Ok(());
                }
                self.set_to(command, name, value, service)?;
            }
        }
        Ok(())
    }

    fn set_to(&mut self, command: &str, name: &str, value: &Bytes, service: &Service) -> Result<(), Reply> {
        let text = || {
            let bad = || Reply::err(format_args!("the option {name} of {command} is not UTF-8"));
            std::str::from_utf8(value).map_err(|_| bad())
        };
        match name {
            "BUCKET" => self.bucket = text()?.to_owned(),
            "R" => self.r = Some(options::level(name, &word(value), &service.layout()).map_err(Reply::err)?),
            "W" => self.w = Some(options::level(name, &word(value), &service.layout()).map_err(Reply::err)?),
            "PR" | "PW" => {
                self.homes = options::homes(name, &word(value), &service.layout()).map_err(Reply::err)?
            }
            "CONTEXT" | "MIN" => self.context = Some(text()?.to_owned()),
            "EX" => self.ttl_ms = Some(time_ms(command, value, 1000)?),
            "PX" => self.ttl_ms = Some(time_ms(command, value, 1)?),
            "IFMATCH" => {
                self.expect = Some(Expect::Tag(options::tag(name, text()?).map_err(Reply::err)?));
            }
            "IFNONEMATCH" => {
                self.expect = Some(Expect::NotTag(options::tag(name, text()?).map_err(Reply::err)?));
            }
            "ID" => self.request = options::request(name, text()?).map_err(Reply::err)?,
            "BUFFERED" => {
                self.buffered = Some(match &*word(value) {
                    "true" | "1" => true,
                    "false" | "0" => false,
                    other => {
                        return Err(Reply::err(format_args!("BUFFERED is {other:?}: use true or false")));
                    }
                });
            }
            "TYPE" => {
                options::check_content_type(name, value).map_err(Reply::err)?;
                self.content_type = printable(name, value)?;
            }
            _ => {
                let ms = text()?.parse::<u64>().ok().filter(|ms| (1..=REQUEST_MS_MAX).contains(ms));
                self.timeout_ms = ms.ok_or_else(|| {
                    Reply::err(format_args!(
                        "TIMEOUT is {:?}: use 1 to {REQUEST_MS_MAX} milliseconds",
                        String::from_utf8_lossy(value)
                    ))
                })?;
            }
        }
        Ok(())
    }

    pub(super) fn key(&self, key: &[u8]) -> Result<Key, Reply> {
        Key::new(&self.bucket, key).map_err(Reply::err)
    }

    fn context(&self, key: &Key, service: &Service) -> Result<Option<Context>, Reply> {
        let read = |token| service.cluster.secrets().read_context(token, key).map_err(Reply::err);
        self.context.as_deref().map(read).transpose()
    }

    pub(super) fn get(&self, key: &Key, service: &Service) -> Result<Get, Reply> {
        let min = self.context(key, service)?;
        Ok(Get { r: self.r, pr: self.homes, min, ..Get::new(key.clone()) })
    }

    pub(super) fn put(&self, key: &Key, content: Content, service: &Service) -> Result<Put, Reply> {
        Ok(Put {
            content_type: self.content_type.clone(),
            meta: self.meta.clone(),
            ttl_ms: self.ttl_ms,
            context: self.context(key, service)?,
            w: self.w,
            pw: self.homes,
            retry: self.retry,
            buffered: self.buffered,
            expect: self.expect,
            ..Put::new(key.clone(), content, self.request)
        })
    }
}

/// Returns a metadata name in lower case. It must be valid as the suffix of an HTTP header name.
fn meta_name(name: &Bytes) -> Result<Bytes, Reply> {
    let fits = |byte: &u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_');
    if name.is_empty() || !name.iter().all(fits) {
        return Err(Reply::err(format_args!(
            "the META name {:?} is not valid: use letters, digits, - and _",
            String::from_utf8_lossy(name)
        )));
    }
    Ok(Bytes::from(name.to_ascii_lowercase()))
}

/// Checks that a text can be sent in an HTTP header.
fn printable(option: &str, text: &Bytes) -> Result<Bytes, Reply> {
    if text.iter().any(|byte| byte.is_ascii_control()) {
        return Err(Reply::err(format_args!(
            "{option} has a control character: it could not be sent to HTTP clients"
        )));
    }
    Ok(text.clone())
}

pub(super) const GET_OPTIONS: [&str; 5] = ["BUCKET", "R", "PR", "MIN", "TIMEOUT"];
pub(super) const PUT_OPTIONS: [&str; 16] = [
    "BUCKET",
    "CONTEXT",
    "W",
    "PW",
    "EX",
    "PX",
    "NX",
    "XX",
    "IFMATCH",
    "IFNONEMATCH",
    "ID",
    "RETRY",
    "BUFFERED",
    "TYPE",
    "META",
    "TIMEOUT",
];
pub(super) const DEL_OPTIONS: [&str; 12] = [
    "BUCKET",
    "CONTEXT",
    "W",
    "PW",
    "NX",
    "XX",
    "IFMATCH",
    "IFNONEMATCH",
    "ID",
    "RETRY",
    "BUFFERED",
    "TIMEOUT",
];
/// Groups of mutually exclusive options.
const EXCLUSIVE: [&[&str]; 2] = [&["EX", "PX"], &["NX", "XX", "IFMATCH", "IFNONEMATCH"]];
