//! Sends key requests through the client's session, if it has one. A read in a session asks for a result that includes everything the user
//! has already seen.

use crate::client::Client;
use crate::contexts::RecentContexts;
use crate::error::Error;
use crate::memory::Memory;
use crate::problem::{Problem, refusal};
use crate::request::{CONTEXT, KV, MIN, NodeRequest};
use crate::response::NodeResponse;
use crate::value::text;
use hyper::{Method, StatusCode};
use std::sync::{Arc, Mutex, MutexGuard};

/// What a client and its clones have seen.
#[derive(Clone, Default)]
pub(crate) struct Session {
    /// What reads must include, or `None` for a client without a session.
    contexts: Option<Arc<Mutex<RecentContexts>>>,
    pub(crate) memory: Arc<Memory>,
}

impl Session {
    fn contexts(&self) -> Option<MutexGuard<'_, RecentContexts>> {
        self.contexts
            .as_ref()
            .map(|contexts| contexts.lock().unwrap_or_else(|poisoned| poisoned.into_inner()))
    }

    pub(crate) fn is_some(&self) -> bool {
        self.contexts.is_some()
    }

    fn record(&self, request: &NodeRequest, response: &NodeResponse) {
        if let (Some(mut contexts), Some(context)) = (self.contexts(), text(&response.headers, CONTEXT)) {
            contexts.insert(name_of(request), &context);
        }
    }
}

impl Client {
    /// Returns a client for one user, who reads their own writes at any node. `token` comes from [`Client::session_token`], possibly in
    /// another process or from the Python client, or is `""` for a new session. Keys that the session has not read or written recently are
    /// read as usual.
    pub fn session(&self, token: &str) -> Client {
        let memory = Arc::new(Memory::default());
        let contexts = Arc::new(Mutex::new(RecentContexts::parse(token, &memory)));
        Client { exchange: self.exchange.clone(), session: Session { contexts: Some(contexts), memory } }
    }

    /// Returns the session's contexts for the last 16 keys that it read or wrote, as text that fits in a cookie. Empty if the client has no
    /// session.
    pub fn session_token(&self) -> String {
        self.session.contexts().map_or_else(String::new, |contexts| contexts.token(&self.session.memory))
    }

    /// Sends a read of a key.
    pub(crate) async fn read(&self, mut request: NodeRequest) -> Result<NodeResponse, Error> {
        let context =
            self.session.contexts().and_then(|context| context.get(name_of(&request)).map(str::to_string));
        let min = context.filter(|_| !request.headers.contains_key(MIN));
        if let Some(min) = &min {
            request = request.header(MIN, min)?;
        }
        let mut response = self.exchange.call(&request).await?;
        // The session token may come from another cluster. If the node rejects its context, forget the context and read again.
        if min.is_some()
            && response.status == StatusCode::BAD_REQUEST
            && Problem::from_response(&response).kind == "bad_context"
        {
            if let Some(mut contexts) = self.session.contexts() {
                contexts.forget(name_of(&request));
            }
            request.headers.remove(MIN);
            response = self.exchange.call(&request).await?;
        }
        self.session.record(&request, &response);
        Ok(response)
    }

    /// Sends a write of a key. Deleting a missing key is not an error.
    pub(crate) async fn write(&self, request: NodeRequest) -> Result<NodeResponse, Error> {
        let error = match self.exchange.call(&request).await {
            Ok(response)
                if response.status.is_success()
                    || response.status == StatusCode::NOT_FOUND && request.method == Method::DELETE =>
            {
                self.session.record(&request, &response);
                request.remember.context(text(&response.headers, CONTEXT).as_deref());
                return Ok(response);
            }
            Ok(response) => refusal(&response),
            Err(error) => error,
        };
        Err(error.with_write(self, request))
    }
}

/// Returns the `bucket/key` part of a request's path, such as `carts/ann`.
fn name_of(request: &NodeRequest) -> &str {
    let path = request.path.split('?').next().unwrap_or_default();
    path.strip_prefix(KV).map_or("", |rest| rest.trim_start_matches('/'))
}
