//! Operating system services: clocks, random numbers, open files and panics.

pub(crate) mod clock;
pub(crate) mod files;
pub(crate) mod panics;
pub(crate) mod random;
pub(crate) mod script_timer;
