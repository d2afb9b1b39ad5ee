use super::*;
use crate::damaged::samples;

const PASSWORD: &str = ">a-password-from-a-generator";

fn set(before: &User, rules: &str) -> Result<User, String> {
    let rules: Vec<Bytes> = rules.split(' ').map(|rule| Bytes::copy_from_slice(rule.as_bytes())).collect();
    apply(before.clone(), &rules)
}

fn permissions(user: &User) -> Vec<String> {
    user.grants.iter().map(crate::users::grants::text).collect()
}

#[test]
fn rules_become_rights_and_are_shown_as_rules() {
    for (rules, expected, shown) in [
        (
            "~app:* +@read +@write",
            &["read:default/app:", "write:default/app:"][..],
            "~app:* -@all +@read +@write",
        ),
        (
            "%R~a* %W~b* +@read +@write",
            &["read:default/a", "write:default/b"],
            "%R~a* %W~b* -@all +@read +@write",
        ),
        ("~a* +@read", &["read:default/a"], "%R~a* -@all +@read"),
        ("allkeys +@read", &["read"], "%R~* -@all +@read"),
        ("~* &* +@all", &["admin"], "~* +@all"),
    ] {
        let user = set(&User::default(), &format!("on {PASSWORD} {rules}")).expect(rules);
        assert_eq!(permissions(&user), expected, "{rules}");
        assert!(text(&user).ends_with(shown), "{}", text(&user));
        let again = set(&user, rules).expect("the same once more");
        assert_eq!(again, user, "{rules}");
    }
}

#[test]
fn later_rules_override_earlier_ones_as_in_redis() {
    for (rules, is_admin, shown) in [
        ("~* &* +@all -@dangerous", false, "+@all -@dangerous"),
        ("~app:* +@read +@write -@dangerous", false, "+@all -@dangerous"),
        ("~app:* +@all -@admin", false, "+@all -@admin"),
        ("~* +@read -@dangerous", false, "-@all +@read -@dangerous"),
        (
            "~* +@all -@dangerous +INFO +sort +keys",
            false,
            "+@all -@admin -flushall -flushdb -restore -sort_ro",
        ),
        ("~* -@dangerous +@read +@write", false, "+@all -@admin -info"),
        ("~* +@all -@dangerous +@read", false, "+@all -@admin -flushall -flushdb -info -restore -sort"),
        ("~* +@all -FLUSHALL -config", true, "+@all -config -flushall"),
        ("~* +@all -keys -@admin +@admin", true, "+@all -keys"),
        ("~* +@all -@dangerous +@dangerous", true, "+@all"),
        ("~* -flushall -@admin +@all", true, "+@all"),
        ("~* +@all +flushdb -flushdb -keys +keys", true, "+@all -flushdb"),
    ] {
        let user = set(&User::default(), rules).expect(rules);
        assert_eq!((user.is_admin(), &*Rules::from_user(&user).commands()), (is_admin, shown), "{rules}");
        let one_by_one = rules.rsplit_once(" -").map(|(first, last)| (set(&User::default(), first), last));
        if let Some((Ok(first), last)) = one_by_one {
            assert_eq!(
                set(&first, &format!("-{last}")).map(|user| user.denied()),
                Ok(user.denied()),
                "{rules}"
            );
        }
    }
}

#[test]
fn rules_that_were_shown_give_another_user_the_same_rights() {
    for granted in [
        &["read:carts"][..],
        &["read:carts/u4", "write:carts/u4", "write:logs", "metrics"],
        &["read:default", "write:default/app:"],
        &["read", "write:default/(a)"],
        &["read:default/a%20b", "read:b/x*y)z", "read:b/%FF%25"],
        &["metrics"],
        &["admin"],
        &["backup"],
        &["admin", "no-scripts"],
        &["read", "no-scripts"],
        &["admin", "no-config", "no-latency", "no-role", "no-flushall"],
        &["read:carts", "write:logs", "metrics", "no-config", "no-latency", "no-role", "no-keys"],
        &[],
    ] {
        let grants = granted.iter().map(|right| grants::parse(right).expect(right)).collect();
        let user = User { grants, tokens: [tokens::hash(b"x")].into(), ..User::default() };
        let shown = text(&user);
        assert_eq!(set(&User::default(), &shown).as_ref(), Ok(&user), "{shown}");
    }
    let refusal = set(&User::default(), "~(carts)u4* +@read").expect_err("no such pattern");
    assert!(refusal.contains("(BUCKET/PREFIX)*"), "{refusal}");
}

#[test]
fn the_audit_log_gets_the_rules_without_anything_that_may_be_a_password() {
    let given = format!("on {PASSWORD} <old #ab !cd forgot-the-sign ~app:* %R~(carts)* +@read RESETKEYS");
    let given: Vec<Bytes> = given.split(' ').map(|rule| Bytes::copy_from_slice(rule.as_bytes())).collect();
    assert_eq!(without_secrets(&given), " on ~app:* %R~(carts)* +@read RESETKEYS");
    let long = vec![Bytes::from("~é".repeat(400)); 9];
    assert!(without_secrets(&long).len() <= LOGGED_BYTES_MAX + 3);
}

#[test]
fn what_cannot_be_kept_exactly_is_refused_in_one_sentence() {
    let reader = set(&User::default(), "~a* +@read").expect("a reader");
    for (before, rules, expected) in [
        (&User::default(), "nopass", "let anyone log in"),
        (&User::default(), ">short", "ACL GENPASS"),
        (&User::default(), "~app:*", "without a command"),
        (&User::default(), "+@read", "without a key pattern"),
        (&User::default(), "~app:* +@all", "use +@read +@write for some keys"),
        (&User::default(), "~a*b +@read", "is not a prefix"),
        (&User::default(), "~a* +get", "'+get' is not supported"),
        (&User::default(), "~a* +@all -@dangerous +flushdb", "lacks the permission"),
        (&User::default(), "~* +@all -@admin +config", "lacks the permission"),
        (&User::default(), "~a* +@read +@write +@admin", "need all keys"),
        (&User::default(), "~* +@all -config|set", "is not supported"),
        (&reader, "+@dangerous", "use allkeys +@all"),
        (&reader, "+@write", "without a key pattern"),
        (&reader, "<never-had-this-password", "no such password"),
    ] {
        let refusal = set(before, rules).expect_err(rules);
        assert!(refusal.contains(expected), "{rules}: {refusal}");
    }
}

#[test]
fn a_prefix_that_is_longer_than_any_key_or_channel_is_refused() {
    for (start, end) in [("~", ""), ("%R~", ""), ("&", ""), ("~(carts/", ")")] {
        let set_prefix = |len| set(&User::default(), &format!("{start}{}{end}* +@read", "a".repeat(len)));
        assert!(set_prefix(1024).is_ok(), "{start}");
        assert!(set_prefix(1025).unwrap_err().contains("has 1025 bytes"), "{start}");
    }
}

#[test]
fn passwords_come_and_go_and_are_those_of_redis() {
    let both = set(&User::default(), &format!("on {PASSWORD} #{}", "ab".repeat(32))).expect("two passwords");
    assert_eq!(both.tokens.len(), 2);
    let one = set(&both, &PASSWORD.replace('>', "<")).expect("one is removed");
    assert_eq!(one.tokens.iter().map(|hash| tokens::hex(hash)).collect::<Vec<_>>(), ["ab".repeat(32)]);
    let none = set(&one, "reset").expect("everything is removed");
    assert_eq!(none, User { is_off: true, ..User::default() });
}

#[test]
fn damaged_rules_are_refused_or_give_rights_that_can_be_shown() {
    let valid = [
        format!("on {PASSWORD} ~app:* +@read +@write"),
        format!("reset #{} %R~(carts/u4%FF)* %W~b* +@read +@write +@metrics", "ab".repeat(32)),
        "off resetpass allkeys &* +@all".to_owned(),
        "~* +@all -@dangerous +info +@read -keys".to_owned(),
    ];
    let words: [&[u8]; 12] =
        [b" ", b"~", b"*", b"%", b"(", b")*", b"/", b"<", b"!", b"-@all", b"resetkeys", b"\xff"];
    samples(&valid.map(String::into_bytes), &words).damage(|input| {
        let rules: Vec<Bytes> = input.split(|byte| *byte == b' ').map(Bytes::copy_from_slice).collect();
        without_secrets(&rules);
        let Ok(user) = apply(User::default(), &rules) else { return false };
        let again = set(&User::default(), &text(&user)).expect("rules that were shown");
        assert_eq!((again.tokens, again.grants), (user.tokens, user.grants));
        true
    });
}
