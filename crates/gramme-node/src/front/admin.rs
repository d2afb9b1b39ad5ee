//! Dispatches the calls that concern the cluster, and not its keys.

use crate::env::Mono;
use crate::front::Node;
use crate::heal::exchange;
use crate::heal::trees::repair;
use crate::request::{AdminRequest, Response};
use crate::ring::{
    self, bucket_gossip, commit, notifications, share, stage, strict_buckets, strict_regions, transfers,
    users,
};
use crate::shard::Layer;
use crate::strict;
use gramme_wire::Failure;

impl Node {
    pub(super) async fn administer(
        &self,
        request: AdminRequest,
        deadline: Mono,
    ) -> Result<Response, Failure> {
        Ok(match request {
            AdminRequest::CatchUp(topic) => {
                Box::pin(share::catch_up(self, topic)).await.map_err(Failure::not_applied)?;
                Response::Published
            }
            AdminRequest::SetNotifications(flags) => {
                self.task("notifications", async move |node| notifications::set(node, flags).await).await?;
                Response::Published
            }
            AdminRequest::Buckets => Response::Buckets(self.all_settings()),
            AdminRequest::ConfiguredBuckets => Response::ConfiguredBuckets(bucket_gossip::configured(self)),
            AdminRequest::ClosedGroups => Response::ClosedGroups(strict::closed_groups(self)),
            AdminRequest::SetBucket(name, settings) => {
                let set = async move |node: &Node| bucket_gossip::set_bucket(node, &name, settings).await;
                Response::Bucket(self.task("settings", set).await?)
            }
            AdminRequest::ChangeBucket(name, settings, names) => {
                let set =
                    async move |node: &Node| bucket_gossip::change(node, &name, &settings, &names).await;
                Response::Bucket(self.task("settings", set).await?)
            }
            AdminRequest::SetBucketDefault(name, settings) => {
                let set = async move |node: &Node| bucket_gossip::set_default(node, &name, settings).await;
                Response::Bucket(self.task("settings", set).await?)
            }
            AdminRequest::MakeStrict(name) => {
                self.publish("make strict", async move |node| strict_buckets::make_strict(node, &name).await)
                    .await?
            }
            AdminRequest::MakeOrdinary(name) => {
                self.publish("make ordinary", async move |node| {
                    strict_buckets::make_ordinary(node, &name).await
                })
                .await?
            }
            AdminRequest::Recover(name) => {
                let recover = async move |node: &Node| {
                    strict_buckets::recover(node, &name).await.map(Response::Recovered)
                };
                self.change("recover", recover).await?
            }
            AdminRequest::Inspect(name) => {
                Response::Inspected(strict::inspect(self, &name, deadline).await?.0)
            }
            AdminRequest::ListHidden(page) => Response::Listed(strict::list_hidden(self, page).await?),
            AdminRequest::RemoveHidden(name) => {
                let remove = async move |node: &Node| strict::remove_hidden(node, &name).await;
                Response::RemovedHidden(self.task("remove hidden values", remove).await?)
            }
            AdminRequest::KillScript(name) => Response::Killed(strict::kill_script(self, &name).await),
            AdminRequest::StrictBuckets => Response::StrictBuckets(strict::statuses(self).await),
            AdminRequest::Nodes => Response::Nodes(self.nodes_known()),
            AdminRequest::Ring => self.ring(),
            AdminRequest::Votes => Response::Votes(ring::votes::survey(self).await),
            AdminRequest::Stage(wanted) => {
                let stage = async move |node: &Node| stage::stage(node, &wanted).await.map(|()| node.ring());
                self.change("stage", stage).await?
            }
            AdminRequest::Unstage => {
                let unstage = async |node: &Node| stage::unstage(node).await.map(|()| node.ring());
                self.change("unstage", unstage).await?
            }
            AdminRequest::Plan => match stage::planned(self) {
                Ok(mut planned) => {
                    planned.bucket_warnings.extend(strict_buckets::plan_warnings(self, &planned).await);
                    let checked = strict_regions::check_links(self, &planned).await;
                    checked.map_or_else(Response::Declined, |()| Response::Planned(Box::new(planned)))
                }
                Err(reason) => Response::Declined(reason),
            },
            AdminRequest::Commit(hash) => {
                let commit =
                    async move |node: &Node| commit::commit(node, hash).await.map(Response::Committed);
                self.change("commit", commit).await?
            }
            AdminRequest::ForceCommit(hash) => {
                let force = async move |node: &Node| commit::force(node, hash).await.map(Response::Committed);
                self.change("force a commit", force).await?
            }
            AdminRequest::Abort => {
                let abort = async |node: &Node| commit::abort(node).await.map(|()| node.ring());
                self.change("abort", abort).await?
            }
            AdminRequest::SetUser { name, before, after } => {
                self.task("user", async move |node| {
                    users::set(node, &name, before.as_deref(), after.as_deref()).await
                })
                .await?
            }
            AdminRequest::Transfers => Response::Transfers(Box::new(transfers::status(self))),
            AdminRequest::PauseTransfers(paused) => {
                self.transfers.paused.set(paused);
                if !paused {
                    exchange::fill(self);
                }
                Response::Transfers(Box::new(transfers::status(self)))
            }
            AdminRequest::Status => Response::Status(Box::new(self.status())),
            AdminRequest::Repair => Response::Repair(Box::new(repair::status(self))),
            AdminRequest::RepairNow => Response::Repair(Box::new(repair::now(self))),
            AdminRequest::Verify(bucket) => Response::Repair(Box::new(repair::verify(self, bucket)?)),
        })
    }

    fn ring(&self) -> Response {
        Response::Ring(Box::new(ring::status::status(self)))
    }

    async fn publish(
        &self,
        name: &'static str,
        work: impl AsyncFnOnce(&Node) -> Result<(), String> + 'static,
    ) -> Result<Response, Failure> {
        self.change(name, async move |node| work(node).await.map(|()| Response::Published)).await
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
