//! Uploads a large file in parts, so that only one part is in memory, and a retry repeats only that.

use super::http::{Error, Request};
use super::{S3, in_amazons_namespace, url};
use crate::storage::{Storage, Upload};
use bytes::Bytes;
use gramme_cli::failure::Failure;
use hyper::Method;
use rusty_s3::actions::CreateMultipartUpload;

pub(super) struct Multipart<'s> {
    s3: &'s S3,
    file: String,
    id: String,
    etags: Vec<String>,
    bytes: u64,
    is_finished: bool,
}

impl Multipart<'_> {
    pub(super) fn begin(s3: &S3, file: String) -> Result<Multipart<'_>, Failure> {
        let key = s3.key(&file);
        let created =
            s3.send(Request::new(Method::POST, url(&s3.bucket.create_multipart_upload(None, &key))));
        let created = created.and_then(|created| {
            CreateMultipartUpload::parse_response(&in_amazons_namespace(&created.text()))
                .map_err(Error::unexpected)
        });
        let id = created.map_err(|e| s3.failure("write", &file, &e))?.upload_id().to_owned();
        Ok(Multipart { s3, file, id, etags: Vec::new(), bytes: 0, is_finished: false })
    }
}

impl Upload for Multipart<'_> {
    fn append(&mut self, piece: Bytes) -> Result<(), Failure> {
        // The service refuses a part beyond the 10,000th.
        let (s3, number) = (self.s3, u16::try_from(self.etags.len() + 1).unwrap_or(u16::MAX));
        self.bytes += piece.len() as u64;
        let url = url(&s3.bucket.upload_part(None, &s3.key(&self.file), number, &self.id));
        let response = s3.send(Request { body: piece, ..Request::new(Method::PUT, url) });
        let etag = response
            .and_then(|response| response.etag.ok_or_else(|| Error::unexpected("a part has no ETag")));
        self.etags.push(etag.map_err(|e| s3.failure("write", &self.file, &e))?);
        Ok(())
    }

    fn finish(&mut self) -> Result<String, Failure> {
        let (s3, key, etags) = (self.s3, self.s3.key(&self.file), self.etags.iter().map(String::as_str));
        let complete = s3.bucket.complete_multipart_upload(None, &key, &self.id, etags);
        let request = Request::new(Method::POST, url(&complete));
        let body = complete.body().map_err(Error::unexpected);
        match body.and_then(|body| s3.send(Request { body: body.into(), ..request })) {
            Ok(_) => {}
            // Some services say this to a retry, if the first attempt has succeeded and its reply was lost.
            Err(e)
                if e.code == "NoSuchUpload"
                    && s3.read_at(&self.file, self.bytes - 1, 2)?.is_some_and(|end| end.len() == 1) => {}
            Err(e) => return Err(s3.failure("write", &self.file, &e)),
        }
        self.is_finished = true;
        Ok(self.file.clone())
    }
}

impl Drop for Multipart<'_> {
    fn drop(&mut self) {
        if !self.is_finished {
            let (s3, key) = (self.s3, self.s3.key(&self.file));
            let abort = s3.bucket.abort_multipart_upload(None, &key, &self.id);
            drop(s3.send(Request::new(Method::DELETE, url(&abort))));
        }
    }
}
