//! Sends key requests through the client's session, if it has one. A session's reads require a state that includes what the user has seen.

use crate::answer::Answer;
use crate::client::Client;
use crate::error::Error;
use crate::problem::{Problem, refusal};
use crate::request::{Ask, CONTEXT, KV, MIN};
use crate::seen::Seen;
use crate::value::text;
use hyper::{Method, StatusCode};
use std::sync::{Arc, Mutex, MutexGuard};

/// The contexts that a client's session has seen, or `None` for a client without a session.
#[derive(Clone, Default)]
pub(crate) struct Session(Option<Arc<Mutex<Seen>>>);

impl Session {
    fn seen(&self) -> Option<MutexGuard<'_, Seen>> {
        self.0.as_ref().map(|seen| seen.lock().unwrap_or_else(|poisoned| poisoned.into_inner()))
    }

    pub(crate) fn is_some(&self) -> bool {
        self.0.is_some()
    }

    fn note(&self, ask: &Ask, answer: &Answer) {
        if let (Some(mut seen), Some(context)) = (self.seen(), text(&answer.headers, CONTEXT)) {
            seen.note(name_of(ask), &context);
        }
    }
}

impl Client {
    /// Returns a client for one user, who reads their own writes at any node. `token` comes from [`Client::session_token`], possibly in
    /// another process or from the Python client, or is `""` for a new session. Keys that the session has not read or written recently are
    /// read as usual.
    pub fn session(&self, token: &str) -> Client {
        let seen = Arc::new(Mutex::new(Seen::of(token)));
        Client { exchange: self.exchange.clone(), session: Session(Some(seen)) }
    }

    /// Returns the session's contexts for the last 16 keys that it read or wrote, as text that fits in a cookie. Empty if the client has no
    /// session.
    pub fn session_token(&self) -> String {
        self.session.seen().map_or_else(String::new, |seen| seen.token())
    }

    /// Sends a read of a key.
    pub(crate) async fn read(&self, mut ask: Ask) -> Result<Answer, Error> {
        let seen = self.session.seen().and_then(|seen| seen.get(name_of(&ask)).map(str::to_string));
        let least = seen.filter(|_| !ask.headers.contains_key(MIN));
        if let Some(least) = &least {
            ask = ask.header(MIN, least)?;
        }
        let mut answer = self.exchange.call(&ask).await?;
        // The session token may come from another cluster.
        if least.is_some()
            && answer.status == StatusCode::BAD_REQUEST
            && Problem::of(&answer).what == "bad_context"
        {
            if let Some(mut seen) = self.session.seen() {
                seen.forget(name_of(&ask));
            }
            ask.headers.remove(MIN);
            answer = self.exchange.call(&ask).await?;
        }
        self.session.note(&ask, &answer);
        Ok(answer)
    }

    /// Sends a write of a key. Deleting a missing key is not an error.
    pub(crate) async fn write(&self, ask: Ask) -> Result<Answer, Error> {
        let error = match self.exchange.call(&ask).await {
            Ok(answer)
                if answer.status.is_success()
                    || answer.status == StatusCode::NOT_FOUND && ask.method == Method::DELETE =>
            {
                self.session.note(&ask, &answer);
                return Ok(answer);
            }
            Ok(answer) => refusal(&answer),
            Err(error) => error,
        };
        Err(error.with_again(self, ask))
    }
}

/// Returns the end of a key's path, such as `carts/ann`.
fn name_of(ask: &Ask) -> &str {
    let path = ask.path.split('?').next().unwrap_or_default();
    path.strip_prefix(KV).map_or("", |rest| rest.trim_start_matches('/'))
}
