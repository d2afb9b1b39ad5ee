//! GRAMME.CONFLICTS: finds the keys of a bucket that have siblings. It iterates with a cursor, like SCAN.

use crate::doors::resp::conn::scope::Scope;
use crate::doors::resp::word;
use crate::keys::{Cursor, Listing, TimeSlice};
use crate::service::Service;
use bytes::Bytes;
use gramme_commands::glob::{self, Pattern};
use gramme_core::View;
use gramme_core::limits::LIST_PAGE_KEYS_MAX;
use gramme_node::request::Listed;
use gramme_text::options;
use gramme_wire::Failure;
use gramme_wire::resp::Reply;

/// `GRAMME.CONFLICTS cursor [BUCKET b] [MATCH pattern] [COUNT n]`: replies with the next cursor, and with each key found and its number of
/// siblings.
pub(crate) async fn run(service: &Service, scope: Scope, args: &[Bytes]) -> Reply {
    let mut search = match Search::parse(service, scope.bucket(), args) {
        Ok(search) => search,
        Err(refusal) => return refusal,
    };
    let mut time_slice = TimeSlice::begin();
    let mut found = Vec::new();
    let mut scanned = 0;
    // A call also stops after PAGES_MAX pages. In a small bucket most partitions are empty, so a limit on keys alone would let one call
    // scan them all.
    for _ in 0..PAGES_MAX {
        let Some(at) = search.next.take() else { break };
        let listed = match search.page(service, scope, &at).await {
            Ok(listed) => listed,
            Err(failure) => return Reply::Failed(failure),
        };
        scanned += listed.entries.len();
        for (key, record) in &listed.entries {
            if let View::Siblings(values) = record.view(listed.mode, listed.now_ms)
                && search.pattern.matches(key)
            {
                found
                    .push(Reply::Array(vec![Reply::Value(key.clone()), Reply::Integer(values.len() as i64)]));
            }
            time_slice.step().await;
        }
        search.next = at.advance(listed.next_after, service.partitions());
        if scanned >= search.count {
            break;
        }
    }
    // As with SCAN, the cursor after the last key is 0.
    let cursor = search.next.map_or("0".to_owned(), |next| next.text());
    Reply::Array(vec![Reply::Text(cursor), Reply::Array(found)])
}

struct Search {
    bucket: String,
    pattern: Pattern,
    /// The prefix shared by all keys that match the pattern.
    prefix: Bytes,
    /// A call stops after scanning this many keys.
    count: usize,
    /// The cursor from which the search continues; `None` at the end.
    next: Option<Cursor>,
}

impl Search {
    fn parse(service: &Service, bucket: &str, args: &[Bytes]) -> Result<Search, Reply> {
        let mut search = Search {
            bucket: bucket.to_owned(),
            pattern: Pattern::parse(b"*")?,
            prefix: Bytes::new(),
            count: LIST_PAGE_KEYS_MAX,
            next: Some(Cursor::parse(&args[1], service.partitions()).ok_or_else(|| Reply::err(BAD_CURSOR))?),
        };
        for pair in args[2..].chunks(2) {
            let name = String::from_utf8_lossy(&pair[0]).to_ascii_uppercase();
            if !OPTIONS.contains(&&*name) {
                return Err(Reply::err(options::unknown("option of GRAMME.CONFLICTS", &name, &OPTIONS)));
            }
            let Some(value) = pair.get(1) else {
                return Err(Reply::err(format_args!("the option {name} of GRAMME.CONFLICTS needs a value")));
            };
            match &*name {
                "BUCKET" => search.bucket = String::from_utf8_lossy(value).into_owned(),
                "MATCH" => {
                    let pattern = glob::escape_simple(value);
                    search.pattern = Pattern::parse(&pattern)?;
                    search.prefix = Bytes::copy_from_slice(glob::prefix(&pattern));
                }
                _ => {
                    search.count = word(value).parse().ok().filter(|&count| count > 0).ok_or_else(|| {
                        Reply::err(format_args!(
                            "COUNT is {:?}: use an integer of 1 or more",
                            String::from_utf8_lossy(value)
                        ))
                    })?;
                }
            }
        }
        gramme_core::id::check_bucket(&search.bucket).map_err(Reply::err)?;
        Ok(search)
    }

    async fn page(&self, service: &Service, scope: Scope, at: &Cursor) -> Result<Listed, Box<Failure>> {
        let all = Listing::new(&self.bucket);
        let listing = Listing { prefix: &self.prefix, keys_max: self.count, r: scope.r, ..all };
        listing.page(service, at.partition, at.after.clone()).await
    }
}

const OPTIONS: [&str; 3] = ["BUCKET", "MATCH", "COUNT"];
const BAD_CURSOR: &str = "invalid cursor: start with 0, and continue with the cursor from the last reply";
/// How many pages one call reads.
const PAGES_MAX: usize = 64;
