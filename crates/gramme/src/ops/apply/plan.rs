//! Finds the steps from the cluster's buckets and users to those of a file, by a dry run of each.

use super::file::{Bucket, Place, Setup, User};
use gramme_api::settings::{self as api, Users};
use gramme_cli::api::parse;
use gramme_cli::failure::Failure;
use gramme_client::{Client, Error};
use gramme_server::hash_of_own_token;
use serde_json::Value as Json;
use std::collections::BTreeSet;

pub(super) struct Plan<'s> {
    /// Buckets come first. The client's own user comes last, since it may lose its token.
    pub(super) steps: Vec<Step<'s>>,
    /// The users that the file lacks, and that stay.
    pub(super) other_users: Vec<String>,
}

pub(super) struct Step<'s> {
    pub(super) action: Action<'s>,
    pub(super) description: String,
}

pub(super) enum Action<'s> {
    Bucket(&'s Bucket),
    /// The administrator that closes an open cluster. The remaining steps need its token.
    FirstUser(&'s User),
    User(&'s User),
    RemoveUser(String),
}

impl<'s> Plan<'s> {
    /// `token` is the client's.
    pub(super) async fn make(
        client: &Client,
        setup: &'s Setup,
        token: Option<&str>,
        prunes: bool,
    ) -> Result<Plan<'s>, Failure> {
        let mut plan = Plan { steps: Vec::new(), other_users: Vec::new() };
        for bucket in &setup.buckets {
            // The dry run also brings the node up to date.
            let after = client
                .preview_bucket(&bucket.name, &bucket.settings)
                .await
                .map_err(refused(&bucket.place))?;
            plan.add(
                Action::Bucket(bucket),
                "bucket",
                &bucket.name,
                &changed_settings(&client.bucket(&bucket.name).await?, &after),
            );
        }
        let mut wanted = Vec::new();
        for user in &setup.users {
            let after = client.preview_user(&user.name, &user.request).await.map_err(refused(&user.place))?;
            wanted.push((user, parse::<api::User>(&after)?));
        }
        let Users { users, open } = parse::<Users>(&client.users().await?)?;
        let own = users
            .iter()
            .find(|user| token.is_some_and(|token| has_token(user, token)))
            .map(|user| &user.name);

        for user in users.iter().filter(|user| setup.users.iter().all(|wanted| wanted.name != user.name)) {
            if !prunes {
                plan.other_users.push(user.name.clone());
            } else if own == Some(&user.name) {
                return Err(Failure::usage(format!(
                    "--prune would remove {}, whose token this command uses: add it to the file",
                    user.name
                )));
            } else {
                plan.add(Action::RemoveUser(user.name.clone()), "user", &user.name, &["removed".to_owned()]);
            }
        }
        let can_go_on =
            |(user, after): &(&User, api::User)| is_unrestricted_admin(after) && !user.tokens.is_empty();
        wanted.sort_by_key(|pair| (own == Some(&pair.0.name), !can_go_on(pair)));
        if let Some((first, _)) = wanted.first().filter(|first| open && !can_go_on(first)) {
            return Err(first.place.refuse("the cluster is open to everyone, so the file needs an administrator with a token and no restrictions"));
        }
        for (nth, (user, after)) in wanted.into_iter().enumerate() {
            let before = users.iter().find(|before| before.name == user.name);
            if own == Some(&user.name)
                && before.is_some_and(is_unrestricted_admin)
                && !is_unrestricted_admin(&after)
            {
                return Err(user.place.refuse(
                    "this would restrict the user whose token this command uses: use another administrator's",
                ));
            }
            let action = if open && nth == 0 { Action::FirstUser(user) } else { Action::User(user) };
            plan.add(action, "user", &user.name, &changed_user(before, &after));
        }
        Ok(plan)
    }

    fn add(&mut self, action: Action<'s>, kind: &str, name: &str, changes: &[String]) {
        if !changes.is_empty() {
            self.steps.push(Step { action, description: format!("{kind} {name}: {}", changes.join(", ")) });
        }
    }
}

impl Step<'_> {
    pub(super) async fn carry_out(&self, client: &Client) -> Result<(), Failure> {
        let result = match &self.action {
            Action::Bucket(bucket) => client.set_bucket(&bucket.name, &bucket.settings).await,
            Action::FirstUser(user) | Action::User(user) => client.set_user(&user.name, &user.request).await,
            Action::RemoveUser(name) => client.remove_user(name).await,
        };
        result.map(drop).map_err(|error| {
            Failure::failed(format!(
                "the changes before \"{}\" are made, but that has failed ({error}): repeat the command",
                self.description
            ))
        })
    }
}

/// Blames the file if the cluster has refused what it says.
fn refused(place: &Place) -> impl Fn(Error) -> Failure {
    move |error| match error.status() {
        Some(400 | 409) => place.refuse(&error.to_string()),
        _ => error.into(),
    }
}

fn changed_settings(before: &Json, after: &Json) -> Vec<String> {
    let names = BTreeSet::from_iter(
        [before, after].into_iter().filter_map(Json::as_object).flat_map(|settings| settings.keys()),
    );
    let text = |value: &Json| match value {
        Json::Null => "the default".to_owned(),
        Json::String(text) => text.clone(),
        other => other.to_string(),
    };
    let changed = names.into_iter().filter(|&name| before[name] != after[name]);
    changed.map(|name| format!("{name} from {} to {}", text(&before[name]), text(&after[name]))).collect()
}

fn changed_user(before: Option<&api::User>, after: &api::User) -> Vec<String> {
    let (mut changes, none) =
        (Vec::from_iter(before.is_none().then(|| "added".to_owned())), api::User::default());
    let before = before.unwrap_or(&none);
    for (verb, these, without) in [
        ("gets", &after.permissions, &before.permissions),
        ("loses", &before.permissions, &after.permissions),
        ("gets the token", &after.tokens, &before.tokens),
        ("loses the token", &before.tokens, &after.tokens),
    ] {
        changes
            .extend(these.iter().filter(|word| !without.contains(word)).map(|word| format!("{verb} {word}")));
    }
    changes
}

fn has_token(user: &api::User, token: &str) -> bool {
    hash_of_own_token(&user.name, token).is_some_and(|hash| user.tokens.iter().any(|id| hash.starts_with(id)))
}

fn is_unrestricted_admin(user: &api::User) -> bool {
    let has = |matches: fn(&str) -> bool| user.permissions.iter().any(|right| matches(right));
    has(|right| right == "admin") && !has(|right| right.starts_with("no-"))
}
