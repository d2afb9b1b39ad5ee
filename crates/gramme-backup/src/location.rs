//! The argument that says where backups are: a directory, or `s3://BUCKET/PREFIX`.

use clap::builder::{PathBufValueParser, TypedValueParser};
use gramme_cli::paths;
use std::path::PathBuf;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Location {
    Local(PathBuf),
    /// The prefix is empty, or ends with a slash.
    S3 {
        bucket: String,
        prefix: String,
    },
}

impl Location {
    pub(super) fn parser() -> impl TypedValueParser<Value = Location> {
        PathBufValueParser::new().try_map(Location::parse)
    }

    fn parse(path: PathBuf) -> Result<Location, &'static str> {
        let Some(rest) = path.to_str().and_then(|text| text.strip_prefix("s3://")) else {
            return match paths::is_url(&path) {
                true => Err(
                    "this is a URL of a kind that cannot hold backups: use a directory or s3://BUCKET/PREFIX",
                ),
                false => paths::checked(path).map(Location::Local),
            };
        };
        let rest = rest.trim_end_matches('/');
        // Services disagree on how to encode other characters in a listing.
        let is_plain = |name: &str| {
            !["", ".", ".."].contains(&name)
                && name.chars().all(|c| c.is_ascii_alphanumeric() || "-_.=".contains(c))
        };
        if !rest.split('/').all(is_plain) {
            return Err(
                "write s3://BUCKET/PREFIX with letters, digits and -_.= between the slashes, and put the service's address in AWS_ENDPOINT_URL",
            );
        }
        let (bucket, prefix) = rest
            .split_once('/')
            .map_or((rest, String::new()), |(bucket, prefix)| (bucket, format!("{prefix}/")));
        Ok(Location::S3 { bucket: bucket.to_string(), prefix })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bucket_is_told_from_its_prefix_and_ambiguous_names_are_refused() {
        for (text, prefix) in
            [("s3://shop", ""), ("s3://shop/", ""), ("s3://shop/a/b", "a/b/"), ("s3://shop/a/", "a/")]
        {
            let expected = Location::S3 { bucket: "shop".to_string(), prefix: prefix.to_string() };
            assert_eq!(Location::parse(text.into()), Ok(expected));
        }
        for text in
            ["s3://", "s3:///a", "s3://shop/../a", "s3://shop/a b", "s3://host:9000/shop", "~/backups"]
        {
            assert!(Location::parse(text.into()).is_err(), "{text}");
        }
    }
}
