//! Parses the admin API's responses, which the client returns as JSON, into the types of [`gramme_api`]. `--json` prints the original JSON
//! instead, so that it keeps any fields that only another release knows.

use crate::failure::Failure;
use gramme_client::Error;
use serde::de::DeserializeOwned;
use serde_json::{Value as Json, json};

pub fn parse<T: DeserializeOwned>(json: &Json) -> Result<T, Failure> {
    T::deserialize(json).map_err(|error| {
        Failure::failed(format!(
            "the node's response cannot be parsed ({error}): is it a Gramme node of this release?"
        ))
    })
}

/// The responses of several nodes to the same request.
pub struct Responses<T> {
    pub nodes: Vec<T>,
    /// The addresses of the nodes that gave no usable response, each with the reason.
    pub silent: Vec<(String, String)>,
    first_failure: Option<Failure>,
}

impl<T: DeserializeOwned> Responses<T> {
    pub fn parse(results: Vec<(String, Result<Json, Error>)>) -> Responses<T> {
        let mut responses = Responses { nodes: Vec::new(), silent: Vec::new(), first_failure: None };
        for (address, result) in results {
            let (reason, failure) = match result.map(|json| parse(&json)) {
                Ok(Ok(response)) => {
                    responses.nodes.push(response);
                    continue;
                }
                Ok(Err(failure)) => (failure.message().to_owned(), failure),
                Err(error) => (error.to_string(), error.into()),
            };
            responses.silent.push((address, reason));
            responses.first_failure.get_or_insert(failure);
        }
        responses
    }

    /// Fails with the first error if no node responded.
    pub fn at_least_one(mut self) -> Result<Responses<T>, Failure> {
        match self.first_failure.take() {
            Some(failure) if self.nodes.is_empty() => Err(failure),
            _ => Ok(self),
        }
    }
}

/// Formats [`Responses::silent`] for `--json`.
pub fn silent_json(silent: &[(String, String)]) -> Json {
    silent.iter().map(|(node, reason)| json!({ "node": node, "why": reason })).collect()
}

/// Parses a test's JSON, in which missing fields get their defaults.
pub fn fixture<T: DeserializeOwned>(json: &Json) -> T {
    parse(json).expect("the fixture has this type")
}
