//! The commands of the feature `tools`. A build without it, as that of `cargo dev`, says how to get them.

#[cfg(not(feature = "tools"))]
pub(super) use missing::{
    Missing as Backup, Missing as Chaos, Missing as Export, Missing as Feed, Missing as Import,
    Missing as Restore,
};
#[cfg(feature = "tools")]
pub(super) use {
    gramme_backup::{Backup, Restore},
    gramme_chaos::Chaos,
    gramme_import::{Export, Feed, Import},
};

#[cfg(not(feature = "tools"))]
mod missing {
    use gramme_cli::failure::Failure;
    use std::ffi::OsString;

    #[derive(clap::Args)]
    #[command(disable_help_flag = true)]
    pub(crate) struct Missing {
        #[arg(hide = true, allow_hyphen_values = true, trailing_var_arg = true)]
        ignored: Vec<OsString>,
    }

    impl Missing {
        pub(crate) fn run(self) -> Result<(), Failure> {
            Err(Failure::failed(
                "`cargo dev` leaves out this command, to build faster: run `cargo tools` in the checkout to add it",
            ))
        }
    }
}
