//! A randomized model of the commit protocol that `README.md` specifies. The nodes do not run this protocol yet.
//!
//! A seed decides the cluster, the commands and the faults. [`simulate`] runs it, heals the cluster, and checks what the clients saw. A
//! [`Mutation`] drops one rule of the protocol, to show that the rule is needed and that the checker notices.
//!
//! | part | modules |
//! |---|---|
//! | state and messages | `ring`, `ledger`, `replica`, `message` |
//! | the protocol, by role | `door`, `executor`, `primary`, `takeover`, `home`, `repair` |
//! | its environment | `world`, `faults`, `simulation` |
//! | the verdict | `history`, `check` |

mod case;
mod check;
mod door;
mod executor;
mod faults;
mod history;
mod home;
mod ledger;
mod message;
mod mutation;
mod primary;
mod repair;
mod replica;
mod ring;
#[cfg(test)]
mod scenarios;
mod set;
mod simulation;
mod takeover;
mod world;

pub use case::{Case, Coverage};
pub use check::Violation;
pub use mutation::Mutation;
pub use simulation::{Outcome, simulate, trace};
