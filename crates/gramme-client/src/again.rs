//! Resends a failed write, as exactly the same write.

use crate::client::Client;
use crate::error::Error;
use crate::request::Ask;
use gramme_core::Outcome;
use std::fmt;
use std::sync::Arc;

/// A failed write, and the client that sent it.
pub(crate) struct Again {
    client: Client,
    ask: Ask,
}

impl Error {
    /// Attaches the write to the error, so that the caller can resend it.
    pub(crate) fn with_again(mut self, client: &Client, mut ask: Ask) -> Error {
        if ask.once && self.outcome != Outcome::NotApplied {
            return self;
        }
        ask.retry |= self.outcome != Outcome::NotApplied;
        self.again = Some(Arc::new(Again { client: client.clone(), ask }));
        self
    }

    /// Resends the failed write with the same request id. The cluster applies it only once, even if the first attempt arrived; it remembers
    /// the id for 30 minutes. Returns this error again if it did not come from a write, or came from an addition without a request id that
    /// may have been applied.
    pub async fn again(&self) -> Result<(), Error> {
        match &self.again {
            Some(again) => again.client.write(again.ask.clone()).await.map(drop),
            None => Err(self.clone()),
        }
    }
}

impl fmt::Debug for Again {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.ask.method, self.ask.path)
    }
}
