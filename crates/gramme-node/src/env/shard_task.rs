//! Work that one shard passes to another.

use std::any::Any;
use std::fmt;
use std::sync::Arc;
use tokio::sync::Mutex;

/// However often it is cloned, it starts once. The type of its handle belongs to a higher layer.
#[derive(Clone)]
pub struct ShardTask(Arc<Mutex<Option<Start>>>);

type Start = Box<dyn FnOnce(&[&dyn Any]) + Send>;

impl ShardTask {
    pub(crate) fn new<Shard: Any>(start: impl FnOnce(&Shard) + Send + 'static) -> ShardTask {
        let start = |layers: &[&dyn Any]| {
            start(
                layers
                    .iter()
                    .find_map(|layer| layer.downcast_ref())
                    .expect("all shards have the same layers"),
            )
        };
        ShardTask(Arc::new(Mutex::new(Some(Box::new(start)))))
    }

    /// `layers` are the handles of the shard that may have made it.
    pub(crate) fn start(&self, layers: &[&dyn Any]) {
        if let Some(start) = self.0.try_lock().ok().and_then(|mut start| start.take()) {
            start(layers);
        }
    }
}

impl fmt::Debug for ShardTask {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ShardTask")
    }
}

impl PartialEq for ShardTask {
    fn eq(&self, other: &ShardTask) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}
