//! The Rust client for Gramme, over HTTP. Any node accepts any request, so another can serve a call if the first fails. The client reports
//! accurately what a failed attempt may have done.
//!
//! Invariant: one call is one write. If an attempt breaks off, or the node cannot serve it, the client retries once at another node with
//! the same request id, which lets the cluster deduplicate it. If that fails too, the call fails, and [`Error::outcome`] says whether the
//! write may have been applied.
//!
//! ```no_run
//! # async fn example() -> Result<(), gramme_client::Error> {
//! use gramme_client::{Client, Got, Options};
//! let db = Client::connect(&["http://127.0.0.1:7400"], Options::default()).await?;
//! db.put("carts", "u42", "pen").await?;
//! match db.get("carts", "u42").await? {
//!     Got::One(value) => println!("{} bytes", value.bytes.len()),
//!     Got::Siblings(several) => println!("{} siblings", several.siblings.len()),
//!     Got::Deleted(_) | Got::Missing => println!("nothing"),
//! }
//! db.update("carts", "u42", |siblings| format!("{} versions seen", siblings.len()).into()).await?;
//! # Ok(()) }
//! ```
//!
//! If the nodes have certificates, use `https://` addresses. The client trusts the system's CAs, or the one that you give it:
//!
//! ```no_run
//! # async fn example() -> Result<(), gramme_client::Error> {
//! use gramme_client::Client;
//! let db = Client::builder().token("s3cret-token").ca_file("ca.pem")?.connect(&["https://10.0.0.1:7400"]).await?;
//! # Ok(()) }
//! ```
//!
//! [`Bucket`] stores values of your own type, and merges concurrent ones. [`Client::session`] gives a user read-your-writes consistency at
//! any node.
//!
//! The client retries a call at most once, and retries at most a tenth of its calls. It learns the ring, and sends each request directly to
//! one of the key's homes; a write goes to the node that served the preceding read. [`Builder::direct`] can turn this routing off.
#![warn(missing_docs)]
#![forbid(unsafe_code)]

mod activity;
mod address;
mod backup;
mod buckets;
mod builder;
mod client;
mod contexts;
mod current;
mod error;
mod exact;
mod exchange;
mod feed;
mod follow;
mod learn;
mod lines;
mod list;
mod memory;
mod nodes;
mod problem;
mod request;
mod resend;
mod response;
mod ring;
mod session;
mod settings;
mod timeouts;
mod trust;
mod typed;
mod users;
mod value;

pub use activity::Monitor;
pub use backup::{Back, Follower, Records, RecordsSource, Restoring, RowOrigin};
pub use builder::Builder;
pub use client::{Client, Options};
pub use error::{Error, Kind};
pub use feed::{Event, Feed};
pub use follow::States;
pub use gramme_api::feed::{FeedRequest, FeedStart};
pub use gramme_core::{Outcome, RequestId};
pub use list::{Entry, List, Listing};
pub use request::{Expected, Read, Write};
#[doc(hidden)]
pub use trust::trusted_roots;
pub use typed::{Bucket, Follow, Items};
pub use value::{ContextToken, Got, Sibling, Siblings, Value, Via, Written};
