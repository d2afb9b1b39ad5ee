//! The requests and responses of the admin API, as types that the server and the command line share. docs/http-operators.md and
//! docs/http-ring.md describe the JSON, and `tests/golden/` has recorded responses. The schemas of `openapi.json` come from these types.
//!
//! Later releases may change the responses, so parsing is lenient: a missing field gets its default, an unknown field is
//! ignored, and an unknown enum value becomes `Unknown`.
//!
//! Fields are serialized in the order of their declaration. Ids and hashes are hexadecimal strings.
//!
//! The server, the Rust client and the command line also share the parsers of their credential files: [`pem`] and [`text_file`].

/// Declares an enum that is serialized as a JSON string, and preserves unknown values from other releases.
macro_rules! string_enum {
    ($(#[$doc:meta])* $name:ident { $($(#[$variant_doc:meta])* $variant:ident = $text:literal,)+ }) => {
        $(#[$doc])*
        #[derive(Clone, Debug, PartialEq, Eq)]
        pub enum $name {
            $($(#[$variant_doc])* $variant,)+
            /// A value that this release does not know. Empty if the field was missing.
            Unknown(String),
        }

        impl $name {
            /// Returns the value as it appears in JSON.
            pub fn as_str(&self) -> &str {
                match self {
                    $($name::$variant => $text,)+
                    $name::Unknown(text) => text,
                }
            }
        }

        impl From<&str> for $name {
            fn from(text: &str) -> $name {
                match text {
                    $($text => $name::$variant,)+
                    _ => $name::Unknown(text.to_owned()),
                }
            }
        }

        impl Default for $name {
            fn default() -> $name {
                $name::Unknown(String::new())
            }
        }

        impl std::fmt::Display for $name {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.write_str(self.as_str())
            }
        }

        #[cfg(test)]
        impl schemars::JsonSchema for $name {
            fn schema_name() -> std::borrow::Cow<'static, str> {
                stringify!($name).into()
            }

            fn schema_id() -> std::borrow::Cow<'static, str> {
                concat!(module_path!(), stringify!($name)).into()
            }

            // Not an enum, since later releases may add values.
            fn json_schema(_: &mut schemars::SchemaGenerator) -> schemars::Schema {
                schemars::json_schema!({ "type": "string", "examples": [$($text),+] })
            }
        }

        impl serde::Serialize for $name {
            fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                serializer.serialize_str(self.as_str())
            }
        }

        impl<'de> serde::Deserialize<'de> for $name {
            fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<$name, D::Error> {
                <String as serde::Deserialize>::deserialize(deserializer).map(|text| text.as_str().into())
            }
        }
    };
}

pub mod activity;
pub mod feed;
pub mod layout;
#[cfg(test)]
mod openapi;
pub mod overview;
pub mod pem;
pub mod plan;
pub mod problem;
pub mod redis;
pub mod regions;
pub mod repair;
pub mod requests;
pub mod restore;
pub mod ring;
pub mod settings;
pub mod sizes;
pub mod snapshot;
pub mod status;
pub mod strict;
pub mod text_file;
pub mod traffic;
pub mod transfers;

/// An ALPN protocol name that asks a node for its certificate from the cluster's own certificate authority, even if it has a second
/// certificate for clients. It is offered by nodes, and by clients that trust only that authority.
pub const OWN_AUTHORITY: &[u8] = b"gramme-own-authority";
