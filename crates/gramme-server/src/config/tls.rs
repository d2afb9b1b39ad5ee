//! TLS between peers and for clients. Between peers it is mutual: both sides show a certificate that the cluster's
//! authority has signed. Clients see the same certificate of the node, and need none. A node may have a second
//! certificate, of a public authority, for clients that ask for a name in it.
//!
//! Programs that renew certificates replace the files while a node runs. New connections, in both directions, then use
//! the new files, and existing connections go on. If the new files cannot be used yet, for example because a program is
//! still writing one of them, the node goes on with the old ones.

mod clients;
mod credentials;
mod secured;

pub(crate) use clients::{Begun, ClientStream, HANDSHAKE};
pub(crate) use secured::Secured;

use crate::config::settings::TlsFiles;
use crate::text::time;
use credentials::{Concern, Contents, Credentials, Files};
use rustls::pki_types::ServerName;
use secured::Socket;
use serde_json::{Value, json};
use std::fmt;
use std::io;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tokio::net::TcpStream;

/// The TLS files of this node, and the credentials that it made of them. Clones share them.
#[derive(Clone)]
pub(crate) struct Tls {
    files: Files,
    in_use: Arc<Mutex<Arc<Credentials>>>,
    /// Why the files that are there now cannot be used, once the log has said so.
    unusable: Arc<Mutex<Option<String>>>,
    /// Whether clients on other machines must use TLS.
    is_required: Arc<AtomicBool>,
    /// The certificate for clients alone, if there is one.
    second: Option<Arc<Tls>>,
}

impl fmt::Debug for Tls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Tls").field("files", &self.files).finish_non_exhaustive()
    }
}

/// How long a certificate is valid, in seconds.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Term {
    /// When it ends, since 1970.
    pub(crate) ends: u64,
    /// From its beginning to its end.
    pub(crate) life: u64,
}

/// The results of earlier checks of the files, and what the log has said of them.
#[derive(Debug, Default)]
struct Watch {
    /// Why the files could not be used at the last check.
    unusable: Option<String>,
    /// The last such reason that the log has given.
    told: Option<String>,
    /// The weight of the last concern that the log has given about the certificate in use.
    weight: u8,
}

/// The results of one check of the files that the log should report.
#[derive(Debug, PartialEq, Eq)]
enum News {
    /// New files are in use. Their certificate ends at this time, in seconds since 1970.
    Renewed(u64),
    /// The files have changed and cannot be used, for this reason.
    Unusable(String),
    /// Something is wrong with the certificate in use, or will be soon.
    Concern(Concern),
}

impl Tls {
    /// Reads the files. The error is a sentence about the file that is wrong.
    pub(crate) fn load(files: &TlsFiles) -> Result<Tls, String> {
        let second = Files::of_clients(files).map(|files| Tls::of(files, None)).transpose()?;
        Tls::of(Files::of_node(files), second.map(Arc::new))
    }

    fn of(files: Files, second: Option<Arc<Tls>>) -> Result<Tls, String> {
        let credentials = Credentials::new(&files, Contents::read(&files)?)?;
        let in_use = Arc::new(Mutex::new(Arc::new(credentials)));
        Ok(Tls { files, in_use, unusable: Arc::default(), is_required: Arc::default(), second })
    }

    /// Secures a connection that this node has opened to `host:port`. The peer's certificate must name the host.
    pub(crate) async fn connect(&self, address: &str, socket: TcpStream) -> io::Result<Secured> {
        let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
        let host = host.trim_start_matches('[').trim_end_matches(']');
        let name = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
        Ok(Secured(self.in_use().connector.connect(name, Socket(Some(socket))).await?.into()))
    }

    /// Secures a connection that another node has opened.
    pub(crate) async fn accept(&self, socket: TcpStream) -> io::Result<Secured> {
        Ok(Secured(self.in_use().acceptor.accept(Socket(Some(socket))).await?.into()))
    }

    /// Checks the files every few seconds for ever, and uses new ones.
    pub(crate) async fn follow_files(&self) {
        match &self.second {
            None => self.follow_own().await,
            Some(second) => _ = tokio::join!(self.follow_own(), second.follow_own()),
        }
    }

    async fn follow_own(&self) {
        let mut watch = Watch::default();
        loop {
            let tls = self.clone();
            // This runs on another thread, so that a file system that hangs blocks nobody.
            let looked = tokio::task::spawn_blocking(move || {
                let news = tls.look(&mut watch, now());
                (watch, news)
            });
            let Ok((watched, news)) = looked.await else { return };
            watch = watched;
            news.iter().for_each(|news| self.say(news));
            tokio::time::sleep(LOOK_EVERY).await;
        }
    }

    /// Returns the `certificate` part of the status: when the certificate ends, and what is wrong with it or with that
    /// for clients, if anything is.
    pub(crate) fn json(&self) -> Value {
        let now = now();
        let concerns = self.all().filter_map(|tls| tls.concern(now));
        json!({
            "ends_ms": self.in_use().until.saturating_mul(1000),
            "problem": concerns
                .max_by_key(|concern| concern.weight)
                .map(|concern| json!({ "what": concern.what, "remedy": concern.remedy })),
        })
    }

    /// Returns the time that is left to each certificate in use: first to that of the node, then to the one for clients,
    /// if there is one.
    pub(crate) fn terms(&self) -> Vec<Term> {
        let term = |tls: &Tls| {
            let credentials = tls.in_use();
            Term { ends: credentials.until, life: credentials.life() }
        };
        self.all().map(term).collect()
    }

    /// Returns a sentence about what is wrong with the certificates, or will be soon.
    pub(crate) fn warning(&self) -> Option<String> {
        let concerns = self.all().filter_map(|tls| tls.in_use().concern(now()));
        let sentences: Vec<String> = concerns.map(|concern| concern.to_string()).collect();
        (!sentences.is_empty()).then(|| sentences.join("\n"))
    }

    fn all(&self) -> impl Iterator<Item = &Tls> {
        [self].into_iter().chain(self.second.as_deref())
    }

    fn in_use(&self) -> Arc<Credentials> {
        self.in_use.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Returns what an operator should know of the certificate in use, or of files that cannot take its place. Nothing is
    /// worse than a certificate that peers refuse already.
    fn concern(&self, now: u64) -> Option<Concern> {
        let credentials = self.in_use();
        let concern = credentials.concern(now);
        let unusable = self.unusable.lock().unwrap_or_else(PoisonError::into_inner).clone();
        match unusable {
            Some(why) if !concern.as_ref().is_some_and(Concern::is_over) => {
                Some(Concern::unusable(&why, credentials.until))
            }
            _ => concern,
        }
    }

    /// Uses the files if they have changed and are sound. The log reports a fault only after two checks in a row have
    /// found it, since programs replace one file after the other.
    fn look(&self, watch: &mut Watch, now: u64) -> Vec<News> {
        let mut news = Vec::new();
        match self.renewed(now) {
            Ok(None) => (watch.unusable, watch.told) = (None, None),
            Ok(Some(credentials)) => {
                news.push(News::Renewed(credentials.until));
                *self.in_use.lock().unwrap_or_else(PoisonError::into_inner) = Arc::new(credentials);
                *watch = Watch::default();
            }
            Err(why) => {
                if watch.unusable.as_ref() == Some(&why) && watch.told.as_ref() != Some(&why) {
                    watch.told = Some(why.clone());
                    news.push(News::Unusable(why.clone()));
                }
                watch.unusable = Some(why);
            }
        }
        self.unusable.lock().unwrap_or_else(PoisonError::into_inner).clone_from(&watch.told);
        let concern = self.in_use().concern(now);
        let weight = concern.as_ref().map_or(0, |concern| concern.weight);
        news.extend(concern.filter(|_| weight > watch.weight).map(News::Concern));
        watch.weight = weight;
        news
    }

    /// Returns new credentials if the files have changed. It is an error if peers would refuse them, unless peers
    /// refuse the old ones as well.
    fn renewed(&self, now: u64) -> Result<Option<Credentials>, String> {
        let contents = Contents::read(&self.files)?;
        let old = self.in_use();
        if contents == old.contents {
            return Ok(None);
        }
        let new = Credentials::new(&self.files, contents)?;
        match new.fault(now) {
            Some(fault) if old.fault(now).is_none() => Err(fault),
            _ => Ok(Some(new)),
        }
    }

    fn say(&self, news: &News) {
        match news {
            News::Renewed(until) => {
                let until = time::iso(until.saturating_mul(1000));
                tracing::info!(cert = %self.files.cert.display(), until, "the TLS files have changed: new connections use the new ones");
            }
            News::Unusable(why) => {
                tracing::warn!("{}", Concern::unusable(why, self.in_use().until));
            }
            News::Concern(concern) if concern.is_over() => tracing::error!("{concern}"),
            News::Concern(concern) => tracing::warn!("{concern}"),
        }
    }
}

fn now() -> u64 {
    crate::os::clock::wall_ms() / 1000
}

/// The time between two checks of the files.
const LOOK_EVERY: Duration = Duration::from_secs(2);

#[cfg(test)]
mod tests;
