//! Passes on a response that a node of another release may have written.

use serde::de::{DeserializeOwned, Error};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::Value;
use std::ops::Deref;

/// A parsed response together with its original JSON. It dereferences to `T` and serializes as the original, so it neither drops the fields
/// of a newer release, nor adds those that an older one lacks.
#[derive(Clone, Debug)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(with = "T", inline))]
pub struct Verbatim<T> {
    parsed: T,
    json: Value,
}

impl<T: Serialize> From<T> for Verbatim<T> {
    fn from(parsed: T) -> Verbatim<T> {
        Verbatim { json: serde_json::json!(parsed), parsed }
    }
}

impl<T> Deref for Verbatim<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.parsed
    }
}

impl<T> Serialize for Verbatim<T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.json.serialize(serializer)
    }
}

impl<'de, T: DeserializeOwned> Deserialize<'de> for Verbatim<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Verbatim<T>, D::Error> {
        let json = Value::deserialize(deserializer)?;
        Ok(Verbatim { parsed: T::deserialize(&json).map_err(D::Error::custom)?, json })
    }
}
