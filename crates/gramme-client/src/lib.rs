//! The Rust client of Gramme. It uses the HTTP door. Any node takes any request, so another one can serve a call if the
//! first fails. The client reports truthfully what a broken attempt may have done.
//!
//! Invariant: one call is one write. If an attempt breaks, or the node cannot serve it, the client sends the call once
//! more to another node, with the same request id, by which the cluster recognises it. If that attempt fails too, the
//! call fails, and [`Error::outcome`] says whether the write may exist.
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
//! If the nodes have certificates, name them with `https://`. The client trusts the authorities of the system, or the
//! one that it is given:
//!
//! ```no_run
//! # async fn example() -> Result<(), gramme_client::Error> {
//! use gramme_client::Client;
//! let db = Client::builder().token("s3cret-token").ca_file("ca.pem")?.connect(&["https://10.0.0.1:7400"]).await?;
//! # Ok(()) }
//! ```
//!
//! [`Bucket`] has values of a type of the program, and merges concurrent ones. [`Client::session`] lets a user see their own
//! writes, whichever node answers.
//!
//! The client retries a call at most once, and at most a tenth of its calls. It learns which nodes are the homes of a key,
//! and asks one of them; a write goes to the node that answered the read before it. [`Builder::direct`] turns that off.
#![warn(missing_docs)]
#![forbid(unsafe_code)]

mod address;
mod again;
mod answer;
mod backup;
mod buckets;
mod builder;
mod client;
mod error;
mod exact;
mod exchange;
mod follow;
mod learn;
mod list;
mod nodes;
mod patience;
mod problem;
mod request;
mod ring;
mod seen;
mod session;
mod settings;
mod trust;
mod typed;
mod users;
mod value;

pub use backup::{Back, Records, Restoring};
pub use builder::Builder;
pub use client::{Client, Options};
pub use error::{Error, Kind};
pub use follow::States;
pub use gramme_core::{Outcome, RequestId};
pub use list::{Entry, List, Listing};
pub use request::{Expected, Read, Write};
pub use typed::{Bucket, Follow, Items};
pub use value::{ContextToken, Got, Sibling, Siblings, Value, Via, Written};
