//! Tests of authentication and permissions.

use super::*;
use gramme_core::gossip::user::{Grant, Scope};

fn user(tokens: &[&str], rights: &[&str]) -> Arc<User> {
    let grants = rights.iter().map(|right| grants::parse(right).expect("a right")).collect();
    Arc::new(User {
        is_off: false,
        tokens: tokens.iter().map(|token| tokens::hash(token.as_bytes())).collect(),
        grants,
    })
}

fn users(all: &[(&str, Arc<User>)]) -> Users {
    let users = Users::default();
    let all = all.iter().map(|(name, user)| ((*name).to_owned(), user.clone())).collect();
    users.set(Accounts { users: all, ..Accounts::default() });
    users
}

#[test]
fn a_token_names_its_user_and_opens_what_was_granted() {
    let users =
        users(&[("shop.eu", user(&["shop.eu.first", "shop.eu.second"], &["read:carts", "write:carts/u"]))]);
    assert!(users.anonymous(None).is_none(), "a cluster with users is closed");
    for credentials in [
        Credentials::Token(b"shop.eu.first"),
        Credentials::Token(b"shop.eu.second"),
        Credentials::Pair(b"shop.eu", b"shop.eu.first"),
        Credentials::Pair(b"default", b"shop.eu.first"),
        Credentials::Pair(b"", b"shop.eu.first"),
    ] {
        let principal = users.identify(None, credentials).expect("a valid token");
        assert_eq!(principal.name(), "shop.eu");
        assert!(
            principal.may_with(Right::Read, "carts", b"") && principal.may_with(Right::Write, "carts", b"u4")
        );
        assert!(
            !principal.may_with(Right::Write, "carts", b"")
                && !principal.may_with(Right::Read, "other", b"u4")
        );
        assert!(!principal.may(Right::Read) && !principal.may(Right::Metrics) && !principal.is_admin());
    }
    for wrong in [
        Credentials::Token(b"shop.eu.third"),
        Credentials::Token(b"first"),
        Credentials::Pair(b"shop", b"shop.eu.first"),
        Credentials::Pair(b"default", b"shop.eu.third"),
    ] {
        assert!(users.identify(None, wrong).is_none());
    }
}

#[test]
fn the_token_of_the_settings_is_an_administrator_beside_all_users() {
    let token = Token::from("correct-horse");
    let users = users(&[("shop", user(&["shop.one"], &["read"]))]);
    for credentials in [Credentials::Token(b"correct-horse"), Credentials::Pair(b"default", b"correct-horse")]
    {
        assert!(users.identify(Some(&token), credentials).is_some_and(|who| who.is_admin()));
    }
    assert!(users.identify(Some(&token), Credentials::Pair(b"shop", b"correct-horse")).is_none());
    assert!(users.identify(Some(&token), Credentials::Token(b"shop.one")).is_some_and(|who| !who.is_admin()));
}

#[test]
fn a_client_loses_its_rights_with_its_token_or_its_user() {
    let both = user(&["shop.one", "shop.two"], &["read"]);
    let users = users(&[("shop", both)]);
    let principal = users.identify(None, Credentials::Token(b"shop.one")).expect("a valid token");
    let revision = users.revision();
    let set = |user: Option<Arc<User>>| {
        let all = user.into_iter().map(|user| ("shop".to_owned(), user)).collect();
        users.set(Accounts { users: all, ..Accounts::default() });
    };
    set(Some(user(&["shop.one"], &["write"])));
    assert_ne!(users.revision(), revision);
    let later = users.revalidate(None, &principal).expect("the token is still there");
    assert!(later.may(Right::Write) && !later.may(Right::Read));
    set(Some(user(&["shop.two"], &["read"])));
    assert!(users.revalidate(None, &principal).is_none());
    let off = User { is_off: true, ..User::clone(&user(&["shop.one"], &["read"])) };
    set(Some(Arc::new(off)));
    assert!(users.revalidate(None, &principal).is_none());
    set(None);
    assert!(users.revalidate(None, &principal).is_none());
}

#[test]
fn a_made_token_is_random_and_names_its_user() {
    let (one, other) = (tokens::generate("ada"), tokens::generate("ada"));
    assert_ne!(one, other);
    assert_eq!(tokens::name_in(one.as_bytes()), Some(&b"ada"[..]));
    assert!(one.len() - "ada.".len() >= 32, "192 bits");
    let hash = tokens::hash(b"hello");
    let hex = tokens::hex(&hash);
    assert_eq!(
        hex, "2cf24dba5fb0a30e26e83b2ac5b9e29e1b161e5c1fa7425e73043362938b9824",
        "as sha256sum has it"
    );
    assert_eq!(tokens::unhex(hex.as_bytes()), Some(hash));
    assert_eq!(tokens::unhex(&hex.as_bytes()[1..]), None);
}

#[test]
fn an_administrator_needs_no_other_right() {
    let grant = Grant { right: Right::Admin, scope: Scope::Everything };
    let admin = User { grants: [grant].into(), ..User::default() };
    assert!(Right::ALL.into_iter().all(|right| admin.may(right) && admin.may_with(right, "b", b"k")));
}

#[test]
fn a_token_in_the_place_of_a_name_is_not_written_out() {
    let users = users(&[("shop", user(&["shop.one"], &["read"]))]);
    assert_eq!(users.name_for_log("default", false), "default");
    assert_eq!(users.name_for_log("shop", false), "shop");
    assert_eq!(users.name_for_log("removed", true), "removed");
    for given in ["shop.one", "2zbEh84kTOKEN", "", "\u{fffd}"] {
        assert_eq!(users.name_for_log(given, false), "(no such user)");
    }
}
