//! Reads the file of `gramme apply`, and the tokens that it names. The cluster checks the settings and permissions.

use gramme_api::text_file::decode;
use gramme_cli::failure::Failure;
use gramme_core::gossip::user::is_user_name;
use gramme_core::id::check_bucket;
use gramme_server::hash_of_own_token;
use serde::Deserialize;
use serde_json::{Value as Json, json};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use toml::Spanned;

#[derive(PartialEq)]
pub(crate) struct Setup {
    pub(super) buckets: Vec<Bucket>,
    pub(super) users: Vec<User>,
}

#[derive(PartialEq)]
pub(super) struct Bucket {
    pub(super) name: String,
    pub(super) settings: Json,
    pub(super) place: Place,
}

#[derive(PartialEq)]
pub(super) struct User {
    pub(super) name: String,
    pub(super) tokens: Vec<String>,
    /// Its permissions and the hashes of its tokens, as the cluster takes them.
    pub(super) request: Json,
    pub(super) place: Place,
}

/// Where a bucket or a user is in the file.
#[derive(PartialEq)]
pub(super) struct Place {
    file: PathBuf,
    line: usize,
    /// Its settings or permissions, each with its line.
    words: Vec<(String, usize)>,
}

impl Place {
    /// Names the line of the first word that the reason mentions, or else that of the table.
    pub(super) fn refuse(&self, reason: &str) -> Failure {
        let mut mentioned = reason.split([' ', '=']).map(|word| word.trim_matches(['"', '`', ',', ':']));
        let word = mentioned.find_map(|mentioned| self.words.iter().find(|(word, _)| word == mentioned));
        refuse(&self.file, word.map_or(self.line, |(_, line)| *line), reason)
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct File {
    #[serde(default)]
    buckets: BTreeMap<Spanned<String>, BTreeMap<Spanned<String>, Json>>,
    #[serde(default)]
    users: BTreeMap<Spanned<String>, UserTable>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct UserTable {
    rights: Vec<Spanned<String>>,
    tokens: Option<Vec<Spanned<TokenSource>>>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, expecting = "{ file = PATH } or { env = NAME }")]
struct TokenSource {
    file: Option<PathBuf>,
    env: Option<String>,
}

impl Setup {
    pub(crate) fn read(path: &Path) -> Result<Setup, Failure> {
        let text = read_text(path).map_err(Failure::usage)?;
        let line = |at: usize| 1 + text.bytes().take(at).filter(|&byte| byte == b'\n').count();
        let located = |word: &Spanned<String>| (word.get_ref().clone(), line(word.span().start));
        let place =
            |name: &Spanned<String>, words| Place { file: path.to_owned(), line: located(name).1, words };
        let file: File = toml::from_str(&text)
            .map_err(|e| refuse(path, line(e.span().map_or(0, |span| span.start)), e.message().trim()))?;

        let mut setup = Setup { buckets: Vec::new(), users: Vec::new() };
        for (name, settings) in file.buckets {
            let place = place(&name, settings.keys().map(located).collect());
            let name = name.into_inner();
            check_bucket(&name).map_err(|error| refuse(path, place.line, &error.to_string()))?;
            let settings = settings.into_iter().map(|(name, value)| (name.into_inner(), value)).collect();
            setup.buckets.push(Bucket { name, settings, place });
        }
        for (name, table) in file.users {
            let place = place(&name, table.rights.iter().map(located).collect());
            let name = name.into_inner();
            if !is_user_name(&name) {
                return Err(refuse(
                    path,
                    place.line,
                    "a user's name has only letters, digits and the characters - _ . @",
                ));
            }
            let read = |source: &Spanned<TokenSource>| {
                source
                    .get_ref()
                    .read(path, &name)
                    .map_err(|reason| refuse(path, line(source.span().start), &reason))
            };
            let (tokens, hashes): (_, Vec<_>) =
                table.tokens.iter().flatten().map(read).collect::<Result<_, _>>()?;
            let rights = Vec::from_iter(table.rights.into_iter().map(Spanned::into_inner));
            let request = json!({ "rights": rights, "tokens": table.tokens.is_some().then_some(hashes) });
            setup.users.push(User { name, tokens, request, place });
        }
        Ok(setup)
    }
}

impl TokenSource {
    /// Returns the token and its hash. An error never shows the token.
    fn read(&self, setup: &Path, user: &str) -> Result<(String, String), String> {
        let text = match (&self.file, &self.env) {
            (Some(file), None) => read_text(&setup.parent().unwrap_or(setup).join(file))?,
            (None, Some(name)) => {
                std::env::var(name).map_err(|_| format!("the variable {name} is not set"))?
            }
            _ => return Err("a token needs either a file or an env".to_owned()),
        };
        let hash = hash_of_own_token(user, text.trim()).ok_or_else(|| {
            format!("a token must be the user's name, a dot and at least 24 random characters: make one with `echo {user}.$(openssl rand -hex 24)`")
        })?;
        Ok((text.trim().to_owned(), hash))
    }
}

fn read_text(path: &Path) -> Result<String, String> {
    std::fs::read(path)
        .map(|bytes| decode(&bytes))
        .map_err(|e| format!("cannot read {}: {e}", path.display()))
}

fn refuse(file: &Path, line: usize, reason: &str) -> Failure {
    Failure::usage(format!("{}, line {line}: {reason}", file.display()))
}
