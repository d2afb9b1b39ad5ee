//! `gramme user`: shows, adds, changes and removes users.

use clap::{Args, Subcommand};
use gramme_api::requests::UserChange;
use gramme_api::settings::{self, Users};
use gramme_cli::api::parse;
use gramme_cli::failure::Failure;
use gramme_cli::nodes::Nodes;
use gramme_cli::output::{lines, print_json, print_line, print_text, remark, restrict_stdout, table};
use gramme_client::Client;
use serde_json::{Value as Json, json};

#[derive(Args)]
#[command(
    after_help = "Examples:\n  gramme user add ada admin\n  gramme user add shop read:carts write:carts\n  gramme user grant shop read:flags/shop-\n  gramme user grant shop no-flush no-keys\n  gramme user token add shop\n  gramme user list\n\nPermissions: read, write, metrics, backup, admin, and restrictions such as no-flush, no-keys, no-config and no-scripts. read and write can be limited to a bucket (read:BUCKET), or to a key prefix in it (read:BUCKET/PREFIX). docs/users.md explains them."
)]
pub(crate) struct User {
    #[command(subcommand)]
    action: Action,
}

#[derive(Subcommand)]
enum Action {
    /// Add a user, and print their token, which cannot be retrieved later
    #[command(after_help = "Example:\n  gramme user add shop read:carts write:carts")]
    Add(Permissions),
    /// List all users
    #[command(visible_alias = "ls", after_help = "Example:\n  gramme user list")]
    List(List),
    /// Show a user
    #[command(after_help = "Example:\n  gramme user show shop")]
    Show(Name),
    /// Grant permissions to a user
    #[command(after_help = "Example:\n  gramme user grant shop read:flags")]
    Grant(Permissions),
    /// Revoke permissions from a user
    #[command(after_help = "Example:\n  gramme user revoke shop write:carts")]
    Revoke(Permissions),
    /// Add or remove a token, so that tokens can be rotated without downtime
    Token(Token),
    /// Remove a user; clients that use its tokens are refused from then on
    #[command(visible_alias = "rm", after_help = "Example:\n  gramme user remove shop")]
    Remove(Name),
}

#[derive(Args)]
struct List {
    /// Print as JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    nodes: Nodes,
}

#[derive(Args)]
struct Name {
    /// The user
    user: String,
    /// Print as JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    nodes: Nodes,
}

#[derive(Args)]
struct Permissions {
    /// The user
    user: String,
    /// Permissions: read, write, metrics, backup, admin, limited ones such as read:BUCKET and write:BUCKET/PREFIX, or restrictions such as no-flush
    #[arg(required = true, value_name = "RIGHT")]
    rights: Vec<String>,
    /// Print as JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    nodes: Nodes,
}

#[derive(Args)]
#[command(after_help = "Examples:\n  gramme user token add shop\n  gramme user token remove shop 5d41402a")]
struct Token {
    #[command(subcommand)]
    action: TokenAction,
}

#[derive(Subcommand)]
enum TokenAction {
    /// Add a token and print it; the others stay valid
    #[command(after_help = "Example:\n  gramme user token add shop")]
    Add(Name),
    /// Remove a token; clients that use it are refused from then on
    #[command(
        visible_alias = "rm",
        after_help = "Example:\n  gramme user token remove shop 5d41402a\n\n`gramme user show` lists the ids of a user's tokens."
    )]
    Remove(OldToken),
}

#[derive(Args)]
struct OldToken {
    /// The user
    user: String,
    /// The id of the token
    id: String,
    /// Print as JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    nodes: Nodes,
}

impl User {
    pub(crate) fn run(self) -> Result<(), Failure> {
        match self.action {
            Action::Add(add) => {
                let request =
                    UserChange { add: true, grant: add.rights, token: true, ..UserChange::default() };
                change(&add.nodes, &add.user, request, add.json)
            }
            Action::Grant(grant) => {
                let request = UserChange { grant: grant.rights, ..UserChange::default() };
                change(&grant.nodes, &grant.user, request, grant.json)
            }
            Action::Revoke(revoke) => {
                let request = UserChange { revoke: revoke.rights, ..UserChange::default() };
                change(&revoke.nodes, &revoke.user, request, revoke.json)
            }
            Action::Token(Token { action: TokenAction::Add(add) }) => {
                let request = UserChange { token: true, ..UserChange::default() };
                change(&add.nodes, &add.user, request, add.json)
            }
            Action::Token(Token { action: TokenAction::Remove(old) }) => {
                let request = UserChange { remove_token: Some(old.id), ..UserChange::default() };
                change(&old.nodes, &old.user, request, old.json)
            }
            Action::Show(name) => name
                .nodes
                .with_client(|client| async move { show(&client.user(&name.user).await?, name.json) }),
            Action::Remove(name) => name.nodes.with_client(|client| async move {
                let removed = client.remove_user(&name.user).await?;
                if name.json {
                    print_json(&removed)
                } else {
                    print_line(&format!("{} was removed", name.user))
                }
            }),
            Action::List(list) => {
                list.nodes.with_client(|client| async move { list_users(&client, list.json).await })
            }
        }
    }
}

fn change(nodes: &Nodes, user: &str, request: UserChange, json: bool) -> Result<(), Failure> {
    nodes.with_client(|client| async move {
        let changed = client.change_user(user, &json!(request)).await?;
        let user: settings::User = parse(&changed)?;
        if user.token.is_some() {
            restrict_stdout();
        }
        match &user.token {
            // Only the token goes to stdout, so that it can be redirected straight into a token file.
            Some(token) if !json => {
                remark(&format!("{}\nKeep the token: nobody can read it again.", describe(&user)));
                print_line(token)
            }
            _ => show(&changed, json),
        }
    })
}

fn show(user: &Json, json: bool) -> Result<(), Failure> {
    if json { print_json(user) } else { print_text(&describe(&parse(user)?)) }
}

fn describe(user: &settings::User) -> String {
    let off = if user.disabled { " (off)" } else { "" };
    format!(
        "user    {}{off}\nrights  {}\ntokens  {}",
        user.name,
        join_list(&user.permissions),
        join_list(&user.tokens)
    )
}

async fn list_users(client: &Client, json: bool) -> Result<(), Failure> {
    let users = client.users().await?;
    if json {
        return print_json(&parse::<Users<Json>>(&users)?.users.into());
    }
    let mut rows = table(["USER", "RIGHTS", "TOKENS"]);
    for user in parse::<Users>(&users)?.users {
        let off = if user.disabled { " (off)" } else { "" };
        rows.add_row([format!("{}{off}", user.name), join_list(&user.permissions), join_list(&user.tokens)]);
    }
    match rows.is_empty() {
        true => print_text("there are no users: add one with `gramme user add NAME admin`"),
        false => print_line(&lines(&rows)),
    }
}

fn join_list(words: &[String]) -> String {
    if words.is_empty() { "none".to_string() } else { words.join(" ") }
}
