//! Ends the process when a shard panics.
//!
//! Tokio would only end the task. The node would then go on without its commit loop or its anti-entropy, or with state that is half changed.

/// The threads of shards have names that begin so.
pub(crate) const SHARD_THREAD: &str = "gramme-shard-";
const EXIT_CODE: i32 = 6;

/// Other threads are left alone: the engines turn a panic into the error of one read, or into a failure of the store.
pub fn exit_on_shard_panic() {
    let print = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        print(panic);
        if std::thread::current().name().is_some_and(|name| name.starts_with(SHARD_THREAD)) {
            tracing::error!(
                "this is a bug in Gramme, so the node exits: start it again, and report the message above. No acknowledged write is lost"
            );
            std::process::exit(EXIT_CODE);
        }
    }));
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The test runs itself in another process, with the name of the thread that is to panic.
    #[test]
    fn a_panic_in_a_task_of_a_shard_ends_the_process() {
        const THREAD: &str = "GRAMME_TEST_PANICKING_THREAD";
        if let Ok(name) = std::env::var(THREAD) {
            exit_on_shard_panic();
            let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
            let run =
                move || runtime.block_on(runtime.spawn(async { panic!("a broken invariant") })).is_err();
            return assert!(std::thread::Builder::new().name(name).spawn(run).unwrap().join().unwrap());
        }
        for (thread, code) in [("gramme-shard-1", EXIT_CODE), ("gramme-read", 0)] {
            let mut test = std::process::Command::new(std::env::current_exe().unwrap());
            let output = test
                .arg("a_panic_in_a_task_of_a_shard_ends_the_process")
                .env(THREAD, thread)
                .output()
                .unwrap();
            assert_eq!(output.status.code(), Some(code), "{output:?}");
        }
    }
}
