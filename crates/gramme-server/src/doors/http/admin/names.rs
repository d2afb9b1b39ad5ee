//! Names nodes in responses. A node that is about to join, or has left, is in no layout, so its self-reported name is used.

use crate::doors::http::failed;
use crate::doors::http::problem::Problem;
use crate::service::Service;
use gramme_api::layout::NodeName;
use gramme_core::NodeId;
use gramme_core::limits::REQUEST_MS;
use gramme_node::request::{AdminRequest, Response};
use std::collections::BTreeMap;

/// All nodes that this node knows, by id.
#[derive(Clone, Debug, Default)]
pub(crate) struct Names(BTreeMap<NodeId, NamedNode>);

#[derive(Clone, Debug)]
struct NamedNode {
    name: String,
    /// The address at which clients reach the node.
    http: String,
}

impl Names {
    /// Collects the names in the layout, and those that nodes report for themselves.
    pub(crate) async fn collect(service: &Service) -> Result<Names, Problem> {
        let mut names = Names::default();
        for member in service.layout().members() {
            names.add(member.id, &member.name, &member.http);
        }
        match service.call(REQUEST_MS, AdminRequest::Nodes.into()).await {
            Response::Nodes(nodes) => {
                nodes.iter().for_each(|known| names.add(known.node, &known.fact.name, &known.fact.http));
                Ok(names)
            }
            other => Err(failed(other)),
        }
    }

    /// Adds a node. If the node is known, the new name and address replace the old ones.
    pub(crate) fn add(&mut self, node: NodeId, name: &str, http: &str) {
        if !name.is_empty() {
            self.0.insert(node, NamedNode { name: name.to_owned(), http: http.to_owned() });
        }
    }

    /// Returns a node's id and name. If the name is not known, the id takes its place.
    pub(crate) fn get(&self, node: NodeId) -> NodeName {
        let name = self.0.get(&node).map_or_else(|| node.to_string(), |known| known.name.clone());
        NodeName { node: node.to_string(), name }
    }

    pub(crate) fn all<'n>(&self, nodes: impl IntoIterator<Item = &'n NodeId>) -> Vec<NodeName> {
        nodes.into_iter().map(|node| self.get(*node)).collect()
    }

    /// Returns the address at which clients reach a node, if it is known.
    pub(crate) fn http(&self, node: NodeId) -> Option<&str> {
        self.0.get(&node).map(|known| &*known.http).filter(|http| !http.is_empty())
    }
}
