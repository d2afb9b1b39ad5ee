//! `gramme convert`: converts a stopped node's store to another storage engine.

use clap::{Args, ValueEnum};
use gramme_cli::failure::Failure;
use gramme_cli::nodes::runtime;
use gramme_cli::output::{counted, print_json, print_text};
use gramme_cli::progress::Progress;
use gramme_server::convert::{Converted, Kind, convert};
use serde_json::json;
use std::path::PathBuf;

#[derive(Args)]
#[command(
    after_help = "Examples:\n  gramme convert /var/lib/gramme --to log\n  gramme convert dev/node-0/data --to fjall --json\n\nStop the node first. The disk needs space for both stores until the old one is removed."
)]
pub(crate) struct Convert {
    /// The node's data directory (storage.data_dir)
    #[arg(value_name = "DIR")]
    dir: PathBuf,
    /// The engine to convert to
    #[arg(long, ignore_case = true)]
    to: Engine,
    /// Print the result as JSON
    #[arg(long)]
    json: bool,
}

/// The on-disk storage engines.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Engine {
    /// A write costs half as much as with fjall; all keys are kept in memory
    Log,
    /// The keys need not fit in memory
    Fjall,
}

impl Convert {
    pub(crate) fn run(self) -> Result<(), Failure> {
        let to = match self.to {
            Engine::Log => Kind::Log,
            Engine::Fjall => Kind::Fjall,
        };
        let mut progress = Progress::begin(None, self.json);
        let result = runtime()?
            .block_on(convert(&self.dir, to, gramme_server::convert::outline, |rows| progress.at(rows, 0)));
        let elapsed = progress.end();
        let dir = self.dir.display();
        let Converted { rows, damaged } =
            result.map_err(|e| Failure::failed(format!("{dir} was not converted: {e}")))?;
        if self.json {
            return print_json(
                &json!({ "rows": rows, "damaged": damaged, "engine": to.to_string(), "took_ms": elapsed.as_millis() as u64 }),
            );
        }
        if damaged > 0 {
            let damaged = counted(
                damaged,
                "row is damaged and was not repaired",
                "rows are damaged and were not repaired",
            );
            print_text(&format!(
                "{damaged}: the node repairs them from other nodes when it finds them, if there are any"
            ))?;
        }
        let rows = counted(rows, "row", "rows");
        print_text(&format!("the engine of {dir} is now {to}: {rows} in {:.1} s", elapsed.as_secs_f64()))
    }
}
