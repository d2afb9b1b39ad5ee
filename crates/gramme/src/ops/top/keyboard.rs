//! Reads single key presses from the terminal on stdin, without echoing them. Ctrl-C and Ctrl-Z still send their signals.

use rustix::termios::{
    LocalModes, OptionalActions, SpecialCodeIndex, Termios, tcgetattr, tcgetpgrp, tcsetattr,
};
use std::io::stdin;
use std::time::Duration;

/// The keyboard. Dropping it restores the terminal's modes.
pub(super) struct Keyboard {
    original: Termios,
}

impl Keyboard {
    /// Returns `None` if stdin is not a terminal, or this process runs in the background.
    pub(super) fn take() -> Option<Keyboard> {
        let original = tcgetattr(stdin()).ok().filter(|_| is_foreground())?;
        let mut modes = original.clone();
        modes.local_modes.remove(LocalModes::ICANON | LocalModes::ECHO);
        modes.special_codes[SpecialCodeIndex::VMIN] = 1;
        modes.special_codes[SpecialCodeIndex::VTIME] = 0;
        tcsetattr(stdin(), OptionalActions::Now, &modes).ok()?;
        Some(Keyboard { original })
    }

    /// Waits until `q` is pressed. It polls, because a blocking read cannot be cancelled, and would swallow input meant for the shell.
    pub(super) async fn quit_pressed(&self) {
        while !typed().iter().any(|key| key.eq_ignore_ascii_case(&b'q')) {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}

impl Drop for Keyboard {
    fn drop(&mut self) {
        if is_foreground() {
            // If the terminal is gone, there is nothing to restore.
            tcsetattr(stdin(), OptionalActions::Now, &self.original).ok();
        }
    }
}

/// Returns the input that is waiting, without blocking.
fn typed() -> Vec<u8> {
    if !is_foreground() || rustix::io::ioctl_fionread(stdin()).unwrap_or(0) == 0 {
        return Vec::new();
    }
    let mut keys = [0; 256];
    let count = rustix::io::read(stdin(), &mut keys).unwrap_or(0);
    keys[..count].to_vec()
}

/// A background process that reads from its terminal, or changes its modes, is stopped by the kernel.
fn is_foreground() -> bool {
    tcgetpgrp(stdin()).is_ok_and(|group| group == rustix::process::getpgrp())
}

const POLL_INTERVAL: Duration = Duration::from_millis(50);
