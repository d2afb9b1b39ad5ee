//! Serves the commands from other terminals, which kill, start, pause, add and remove nodes.

use super::{Node, State, Supervisor};
use crate::control::{PendingRequest, Request};
use crate::process::Process;
use crate::regions::NO_REGIONS;
use gramme_cli::failure::Failure;
use rustix::process::Signal;
use serde_json::{Value as Json, json};

impl Supervisor {
    pub(super) fn request(&mut self, (request, sender): PendingRequest) {
        let (reply, node) = match request {
            Request::Status => {
                let mut status = json!({ "dir": self.cluster.dir, "nodes": self.status() });
                if let Some(link) = &self.link {
                    status["link"] = if link.is_cut() { "cut" } else { "up" }.into();
                }
                (Some(status), 0)
            }
            Request::Cut => (Some(self.set_cut(true)), 0),
            Request::Restore => (Some(self.set_cut(false)), 0),
            Request::Add { region, zone } => match self.add(region.as_deref(), zone.as_deref()) {
                Ok(node) => (None, node),
                Err(failure) => (Some(json!({ "error": failure.message() })), 0),
            },
            Request::Remove(node)
            | Request::Forget(node)
            | Request::Kill(node)
            | Request::Start(node)
            | Request::Pause(node)
            | Request::Resume(node)
                if node >= self.nodes.len() =>
            {
                let last = self.nodes.len() - 1;
                let none = format!("there is no node {node}: this cluster has 0 to {last}");
                (Some(json!({ "error": none })), node)
            }
            Request::Remove(node) => (Some(self.remove(node)), node),
            Request::Forget(node) => (self.forget(node), node),
            Request::Kill(node) => (self.kill(node), node),
            Request::Start(node) => (self.start_again(node), node),
            Request::Pause(node) => (Some(self.pause(node)), node),
            Request::Resume(node) => (Some(self.resume(node)), node),
        };
        match reply {
            Some(reply) => drop(sender.send(reply)),
            None => self.nodes[node].waiting.push(sender),
        }
    }

    /// Creates and starts another node. The request gets its reply when the node is ready.
    fn add(&mut self, region: Option<&str>, zone: Option<&str>) -> Result<usize, Failure> {
        let region = self.cluster.spec.region_to_join(region)?;
        let seeds: Vec<String> =
            self.running_in(region.as_deref()).map(|node| self.cluster.peer(node)).collect();
        if seeds.is_empty() {
            return Err(Failure::failed("no node runs that another could join: start one first"));
        }
        let node = self.cluster.add(region, zone, &seeds)?;
        self.nodes.push(Node::new(State::Dead));
        self.start(node)?;
        Ok(node)
    }

    /// Checks that a node can leave. It is stopped only once it has handed over its data; until then all nodes serve as before.
    pub(super) fn remove(&self, node: usize) -> Json {
        if self.nodes[node].state == State::Removed {
            return json!({ "error": format!("node {node} was removed already") });
        }
        if self.running_except(node).is_empty() {
            return json!({ "error": format!("no other node runs to which node {node} could hand over what it has") });
        }
        let mut reply = json!({ "ok": format!("node {node} can be told to leave") });
        self.describe(node, &mut reply);
        reply
    }

    /// Permanently stops a node that is not a member.
    fn forget(&mut self, node: usize) -> Option<Json> {
        if self.nodes[node].state == State::Removed {
            return Some(json!({ "error": format!("node {node} was removed already") }));
        }
        match self.stop_permanently(node) {
            Err(failure) => Some(json!({ "error": failure.message() })),
            Ok(()) if self.nodes[node].process.is_some() => None,
            Ok(()) => Some(json!({ "ok": format!("node {node} stays stopped: it is removed") })),
        }
    }

    /// Kills a node. Like the other request handlers, returns `None` if the reply has to wait for an event.
    fn kill(&mut self, node: usize) -> Option<Json> {
        match &self.nodes[node].process {
            Some(process) => {
                process.signal(Signal::KILL);
                if self.nodes[node].state != State::Removed {
                    self.nodes[node].state = State::Dying;
                }
                None
            }
            None => Some(json!({ "error": format!("node {node} is not running") })),
        }
    }

    fn start_again(&mut self, node: usize) -> Option<Json> {
        if self.nodes[node].process.is_some() {
            return Some(json!({ "error": format!("node {node} is running already") }));
        }
        if self.nodes[node].state == State::Removed {
            let add = self.cluster.command("add");
            return Some(
                json!({ "error": format!("node {node} was removed for good: a new one comes with `{add}`") }),
            );
        }
        self.start(node).err().map(|failure| json!({ "error": failure.message() }))
    }

    fn pause(&mut self, node: usize) -> Json {
        match (&self.nodes[node].process, self.nodes[node].state) {
            (Some(process), State::Running) => {
                process.signal(Signal::STOP);
                self.nodes[node].state = State::Paused;
                json!({ "ok": format!("node {node} is paused") })
            }
            (Some(_), State::Paused) => json!({ "error": format!("node {node} is paused already") }),
            (Some(_), State::Starting) => json!({ "error": format!("node {node} is still starting") }),
            _ => json!({ "error": format!("node {node} is not running") }),
        }
    }

    fn resume(&mut self, node: usize) -> Json {
        match (&self.nodes[node].process, self.nodes[node].state) {
            (Some(process), State::Paused) => {
                process.signal(Signal::CONT);
                self.nodes[node].state = State::Running;
                json!({ "ok": format!("node {node} goes on") })
            }
            _ => json!({ "error": format!("node {node} is not paused") }),
        }
    }

    /// Cuts or restores the link between the regions.
    fn set_cut(&self, is_cut: bool) -> Json {
        let Some(link) = &self.link else { return json!({ "error": NO_REGIONS }) };
        let was_cut = link.is_cut();
        link.set_cut(is_cut);
        match (was_cut, is_cut) {
            (false, true) => {
                json!({ "ok": format!("the link between the regions is cut; restore it with: {}", self.cluster.command("restore")) })
            }
            (true, false) => json!({ "ok": "the link between the regions is restored" }),
            (true, true) => json!({ "error": "the link between the regions is cut already" }),
            (false, false) => json!({ "error": "the link between the regions is not cut" }),
        }
    }

    pub(super) fn status(&self) -> Vec<Json> {
        let describe = |(index, node): (usize, &Node)| {
            let mut status = json!({
                "node": index,
                "process": node.state.as_str(),
                "pid": node.process.as_ref().map(Process::pid),
                "http": format!("http://{}", self.cluster.http(index)),
                "resp": format!("redis://{}", self.cluster.resp(index)),
                "peer": self.cluster.peer(index),
            });
            if let Some(region) = self.cluster.spec.region_of(index) {
                status["region"] = region.into();
            }
            status
        };
        self.nodes.iter().enumerate().map(describe).collect()
    }
}
