//! Traces a request with one line per step, for clients that send `Gramme-Explain`.

use crate::coordinate::Coordinator;
use crate::env::Mono;

/// The trace of one request, if its client asked for one.
pub(crate) struct Explain(Option<Lines>);

struct Lines {
    node: Coordinator,
    began: Mono,
    lines: Vec<String>,
}

impl Explain {
    /// Starts an empty trace. Its times are relative to now.
    pub(crate) fn new(node: &Coordinator, wanted: bool) -> Explain {
        Explain(wanted.then(|| Lines { node: node.clone(), began: node.env.now(), lines: Vec::new() }))
    }

    /// Adds a line. `text` is only called if the trace is wanted.
    pub(crate) fn line(&mut self, text: impl FnOnce() -> String) {
        if let Explain(Some(Lines { node, began, lines })) = self {
            let us = node.env.now().since(*began).as_micros();
            lines.push(format!("{:>8.3} ms  {}", us as f64 / 1000.0, text()));
        }
    }

    /// Takes the lines so far.
    pub(crate) fn take(&mut self) -> Vec<String> {
        self.0.take().map_or_else(Vec::new, |lines| lines.lines)
    }
}
