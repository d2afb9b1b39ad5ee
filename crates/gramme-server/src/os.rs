//! What the server asks of the operating system: clocks, random numbers and open files.

pub(crate) mod clock;
pub(crate) mod files;
pub(crate) mod random;
pub(crate) mod script_timer;
