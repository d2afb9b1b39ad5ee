//! Handles the engine's report that it has lost rows with unknown keys ([`LOSS_ROW`]). Each home replica then starts a refill, and the
//! Paxos acceptor forgets its votes. Each of them writes a marker row, so that it handles a loss only once.

use crate::env::Env;
use crate::store::rows::{self, KIND_LOSS_NOTED};
use bytes::Bytes;
use gramme_storage::{EngineError, LOSS_ROW};

/// If a partition has not yet handled the last loss, returns the marker row to write once it has. Otherwise returns `None`.
pub(crate) async fn unhandled(env: &Env, partition: u16) -> Result<Option<(Bytes, Bytes)>, EngineError> {
    let Some(loss) = last(env).await? else { return Ok(None) };
    let row = rows::row(partition, KIND_LOSS_NOTED, &[]);
    let is_noted = read(env, &row).await?.is_some_and(|noted| noted == loss);
    Ok((!is_noted).then_some((row, loss)))
}

/// Returns the engine's report of its last loss, if it has had one.
pub(crate) async fn last(env: &Env) -> Result<Option<Bytes>, EngineError> {
    read(env, &LOSS_ROW).await
}

/// Reads a row. A damaged one counts as empty.
async fn read(env: &Env, row: &[u8]) -> Result<Option<Bytes>, EngineError> {
    match env.engine().get(row).await {
        Err(EngineError::Corrupt(_)) => Ok(Some(Bytes::new())),
        result => result,
    }
}
