//! Dispatches the calls that concern the cluster, and not its keys.

use crate::env::Mono;
use crate::front::Node;
use crate::heal::exchange;
use crate::heal::trees::repair;
use crate::request::{Request, Response};
use crate::ring::{
    self, bucket_gossip, commit, notifications, stage, strict_buckets, strict_regions, transfers, upgrade,
    users,
};
use crate::shard::Layer;
use crate::strict;
use gramme_wire::Failure;

impl Node {
    pub(super) async fn administer(&self, request: Request, deadline: Mono) -> Result<Response, Failure> {
        Ok(match request {
            Request::SetNotifications(flags) => {
                let set = async move |node: &Node| {
                    notifications::set(node, flags).await.map(|()| Response::Published)
                };
                self.change("notifications", set).await?
            }
            Request::Buckets => Response::Buckets(self.all_settings()),
            Request::ConfiguredBuckets => Response::ConfiguredBuckets(bucket_gossip::configured(self)),
            Request::ClosedGroups => Response::ClosedGroups(strict::closed_groups(self)),
            Request::SetBucket(name, settings) => {
                let set = async move |node: &Node| bucket_gossip::set_bucket(node, &name, settings).await;
                Response::Bucket(self.task("settings", set).await?)
            }
            Request::SetBucketDefault(name, settings) => {
                let set = async move |node: &Node| bucket_gossip::set_default(node, &name, settings).await;
                Response::Bucket(self.task("settings", set).await?)
            }
            Request::MakeStrict(name) => {
                let make = async move |node: &Node| {
                    strict_buckets::make_strict(node, &name).await.map(|()| Response::Published)
                };
                self.change("make strict", make).await?
            }
            Request::MakeOrdinary(name) => {
                let make = async move |node: &Node| {
                    strict_buckets::make_ordinary(node, &name).await.map(|()| Response::Published)
                };
                self.change("make ordinary", make).await?
            }
            Request::Recover(name) => {
                let recover = async move |node: &Node| {
                    strict_buckets::recover(node, &name).await.map(Response::Recovered)
                };
                self.change("recover", recover).await?
            }
            Request::Inspect(name) => Response::Inspected(strict::inspect(self, &name, deadline).await?.0),
            Request::ListHidden(page) => Response::Listed(strict::list_hidden(self, page).await?),
            Request::RemoveHidden(name) => {
                let remove = async move |node: &Node| strict::remove_hidden(node, &name).await;
                Response::RemovedHidden(self.task("remove hidden values", remove).await?)
            }
            Request::KillScript(name) => Response::Killed(strict::kill_script(self, &name).await),
            Request::StrictBuckets => Response::StrictBuckets(strict::statuses(self).await),
            Request::Nodes => Response::Nodes(self.nodes_known()),
            Request::Ring => self.ring(),
            Request::Votes => Response::Votes(ring::votes::survey(self).await),
            Request::Stage(wanted) => {
                let stage = async move |node: &Node| stage::stage(node, &wanted).await.map(|()| node.ring());
                self.change("stage", stage).await?
            }
            Request::Unstage => {
                let unstage = async |node: &Node| stage::unstage(node).await.map(|()| node.ring());
                self.change("unstage", unstage).await?
            }
            Request::Plan => match stage::planned(self) {
                Ok(mut planned) => {
                    planned.bucket_warnings.extend(strict_buckets::plan_warnings(self, &planned).await);
                    let checked = strict_regions::check_links(self, &planned).await;
                    checked.map_or_else(Response::Declined, |()| Response::Planned(Box::new(planned)))
                }
                Err(reason) => Response::Declined(reason),
            },
            Request::Commit(hash) => {
                let commit =
                    async move |node: &Node| commit::commit(node, hash).await.map(Response::Committed);
                self.change("commit", commit).await?
            }
            Request::ForceCommit(hash) => {
                let force = async move |node: &Node| commit::force(node, hash).await.map(Response::Committed);
                self.change("force a commit", force).await?
            }
            Request::Abort => {
                let abort = async |node: &Node| commit::abort(node).await.map(|()| node.ring());
                self.change("abort", abort).await?
            }
            Request::Upgrade => {
                let start = async |node: &Node| upgrade::upgrade(node).await.map(|()| Response::Published);
                self.change("upgrade", start).await?
            }
            Request::SetUser { name, before, after } => {
                let set = async move |node: &Node| {
                    users::set(node, &name, before.as_deref(), after.as_deref())
                        .await
                        .map(|()| Response::Published)
                };
                self.change("user", set).await?
            }
            Request::Transfers => Response::Transfers(Box::new(transfers::status(self))),
            Request::PauseTransfers(paused) => {
                self.transfers.paused.set(paused);
                if !paused {
                    exchange::fill(self);
                }
                Response::Transfers(Box::new(transfers::status(self)))
            }
            Request::Status => Response::Status(Box::new(self.status())),
            Request::Repair => Response::Repair(Box::new(repair::status(self))),
            Request::RepairNow => Response::Repair(Box::new(repair::now(self))),
            Request::Verify(bucket) => Response::Repair(Box::new(repair::verify(self, bucket)?)),
            request => unreachable!("{request:?} is a client's request"),
        })
    }

    fn ring(&self) -> Response {
        Response::Ring(Box::new(ring::status::status(self)))
    }

    /// Runs an admin operation in its own task, which continues even if the caller drops the future.
    async fn change(
        &self,
        name: &'static str,
        work: impl AsyncFnOnce(&Node) -> Result<Response, String> + 'static,
    ) -> Result<Response, Failure> {
        self.task(name, async move |node| Ok(work(node).await.unwrap_or_else(Response::Declined))).await
    }
}
