//! The calls that only Linux has, and what stands in for them on other systems.
//!
//! Syncs need nothing here: on macOS, the standard library's `sync_all` and `sync_data` ask the drive to flush its cache (`F_FULLFSYNC`).

pub use own::*;

#[cfg(target_os = "linux")]
mod own {
    use rustix::fs::{Advice, fadvise};
    use rustix::io::{Errno, ReadWriteFlags, preadv2};
    use socket2::SockRef;
    use std::fs::File;
    use std::io::{self, IoSliceMut};
    use std::path::Path;
    use std::time::Duration;

    pub const DAMAGED_FILE_SYSTEM: Errno = Errno::UCLEAN;

    /// Fills `bytes` if that needs no wait for the disk, and returns whether it has.
    pub fn read_cached(file: &File, bytes: &mut [u8], at: u64) -> bool {
        let len = bytes.len();
        loop {
            match preadv2(file, &mut [IoSliceMut::new(bytes)], at, ReadWriteFlags::NOWAIT) {
                Err(Errno::INTR) => {}
                read => return read == Ok(len),
            }
        }
    }

    pub fn disable_readahead(file: &File) {
        _ = fadvise(file, 0, None, Advice::Random);
    }

    /// Evicts a synced file from the page cache, which may have pages that an earlier sync has failed to write.
    pub fn drop_cached(file: &File) -> io::Result<()> {
        Ok(fadvise(file, 0, None, Advice::DontNeed)?)
    }

    pub fn is_in_memory(directory: &Path) -> bool {
        const TMPFS: rustix::fs::FsWord = 0x0102_1994;
        rustix::fs::statfs(directory).is_ok_and(|system| system.f_type == TMPFS)
    }

    /// Has the system close a connection whose sent bytes stay unacknowledged for this long.
    pub fn close_if_unacknowledged(socket: &SockRef<'_>, timeout: Duration) -> io::Result<()> {
        socket.set_tcp_user_timeout(Some(timeout))
    }
}

#[cfg(not(target_os = "linux"))]
mod own {
    use rustix::io::Errno;
    use socket2::SockRef;
    use std::fs::File;
    use std::io;
    use std::path::Path;
    use std::time::Duration;

    pub const DAMAGED_FILE_SYSTEM: Errno = Errno::IO;

    /// The caller then reads on a thread that may wait.
    pub fn read_cached(_: &File, _: &mut [u8], _: u64) -> bool {
        false
    }

    pub fn disable_readahead(_: &File) {}

    /// These systems discard such pages, or keep them dirty.
    pub fn drop_cached(_: &File) -> io::Result<()> {
        Ok(())
    }

    pub fn is_in_memory(_: &Path) -> bool {
        false
    }

    /// Keepalives still close an idle connection, and a busy one ends when its retransmissions do.
    pub fn close_if_unacknowledged(_: &SockRef<'_>, _: Duration) -> io::Result<()> {
        Ok(())
    }
}
