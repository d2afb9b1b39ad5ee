//! AUTH and HELLO.

use super::Session;
use super::client::{bad_name, is_name};
use crate::doors::resp::{RespShard, word};
use crate::users::refusals::RefusalReason;
use crate::users::{Credentials, DEFAULT};
use bytes::Bytes;
use gramme_wire::resp::{Reply, Version};

impl Session {
    pub(crate) fn auth(&mut self, shard: &RespShard, args: &[Bytes]) -> Reply {
        let (user, password) = match args {
            [_, password] => (None, password),
            [_, user, password] => (Some(user), password),
            _ => return Reply::err("syntax error"),
        };
        let (service, users) = (&shard.service, &shard.service.cluster.users);
        if users.anonymous(service.token.as_ref()).is_some() {
            return match user {
                Some(user) if user == DEFAULT => Reply::Ok,
                Some(_) => wrong_password(),
                None => Reply::err(
                    "AUTH <password> called without any password configured for the default user. Are you sure your configuration is correct?",
                ),
            };
        }
        let presented = match user {
            Some(user) => Credentials::Pair(user, password),
            None => Credentials::Token(password),
        };
        match users.identify(service.token.as_ref(), presented) {
            Some(who) => {
                self.admit(who);
                Reply::Ok
            }
            None => {
                let name = user.map_or(DEFAULT.into(), |user| String::from_utf8_lossy(user));
                service.refusals.log(
                    RefusalReason::Unauthenticated,
                    users.name_for_log(&name, false),
                    self.client_entry.client().address,
                    "AUTH",
                );
                wrong_password()
            }
        }
    }

    pub(crate) fn hello(&mut self, shard: &RespShard, args: &[Bytes]) -> Reply {
        let mut version = self.version;
        if let Some(wanted) = args.get(1) {
            version = match std::str::from_utf8(wanted).ok().and_then(|text| text.parse::<i64>().ok()) {
                Some(2) => Version::Resp2,
                Some(3) => Version::Resp3,
                Some(_) => return Reply::Error("NOPROTO unsupported protocol version".into()),
                None => return Reply::err("Protocol version is not an integer or out of range"),
            };
        }
        let mut name = None;
        let mut rest = args.get(2..).unwrap_or_default();
        while let [option, more @ ..] = rest {
            rest = match (&*word(option), more) {
                ("auth", [user, password, more @ ..]) => {
                    let admitted =
                        self.auth(shard, &[Bytes::from_static(b"auth"), user.clone(), password.clone()]);
                    if admitted != Reply::Ok {
                        return admitted;
                    }
                    more
                }
                ("setname", [wanted, more @ ..]) => {
                    if !is_name(wanted) {
                        return bad_name();
                    }
                    name = Some(Bytes::copy_from_slice(wanted));
                    more
                }
                _ => {
                    return Reply::err(format_args!(
                        "Syntax error in HELLO option '{}'",
                        String::from_utf8_lossy(option)
                    ));
                }
            };
        }
        if self.who.is_none() {
            return Reply::Error("NOAUTH HELLO must be called with the client already authenticated, otherwise the HELLO <proto> AUTH <user> <pass> option can be used to authenticate the client and select the RESP protocol version at the same time".into());
        }
        self.version = version;
        if let Some(name) = name {
            self.client_entry.client().state().name = name;
        }
        let pair = |name: &str, value: Reply| (Reply::Text(name.into()), value);
        let text = |text: &str| Reply::Text(text.into());
        let (server, release) = shard.service.redis_role.product();
        let mut fields = vec![
            pair("server", text(server)),
            pair("version", text(release)),
            pair("proto", Reply::Integer(version.number())),
            pair("id", Reply::Integer(self.client_entry.client().id)),
            pair("mode", text(shard.service.redis_role.mode())),
            pair("role", text("master")),
            pair("modules", Reply::Array(Vec::new())),
        ];
        fields.extend(shard.service.availability_zone().map(|zone| pair("availability_zone", text(&zone))));
        Reply::Map(fields)
    }
}

fn wrong_password() -> Reply {
    Reply::Error("WRONGPASS invalid username-password pair or user is disabled.".into())
}
