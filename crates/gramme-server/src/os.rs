//! Operating system services: clocks, random numbers and open files.

pub(crate) mod clock;
pub(crate) mod files;
pub(crate) mod random;
pub(crate) mod script_timer;
