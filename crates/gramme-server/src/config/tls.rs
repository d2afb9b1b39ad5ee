//! TLS for peers and clients. Peers use mutual TLS: both sides present a certificate signed by the cluster's CA. Clients get the same node
//! certificate, and need none of their own. A node may also have a second certificate, from a public CA, for clients whose SNI name matches
//! it.
//!
//! The files are reloaded when they are replaced at runtime. New connections in both directions then use the new files, and those with
//! peers that are no longer trusted are closed. Those with the node's former certificate are replaced, so that no message is lost when the
//! peers stop trusting it. While the new files are unusable, for example because one is still being written, the node keeps the old ones.

mod clients;
mod credentials;
mod revoked;
mod secured;

pub(crate) use clients::{ClientStream, HANDSHAKE, Negotiated};
pub(crate) use secured::Secured;

use crate::config::settings::TlsFiles;
use credentials::{Concern, Contents, Credentials, Files};
use gramme_api::overview::Problem;
use gramme_api::status::Certificate;
use gramme_text::time;
use rustls::pki_types::ServerName;
use secured::Socket;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use std::{fmt, io};
use tokio::net::TcpStream;
use tokio::sync::watch;

/// This node's TLS files, and the credentials loaded from them. Clones share both.
#[derive(Clone)]
pub(crate) struct Tls {
    files: Files,
    in_use: Arc<Mutex<Arc<Credentials>>>,
    /// How often the credentials have been replaced.
    reloads: Arc<AtomicU64>,
    /// Notified when the node's certificate is replaced.
    replacements: watch::Sender<()>,
    /// Why the files on disk are unusable. Set only once the reason has been logged.
    unusable: Arc<Mutex<Option<String>>>,
    /// Whether clients on other machines must use TLS.
    is_required: Arc<AtomicBool>,
    /// Whether the doors accept only plaintext.
    is_off: Arc<AtomicBool>,
    /// The separate certificate for clients, if any.
    second: Option<Arc<Tls>>,
}

impl fmt::Debug for Tls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Tls").field("files", &self.files).finish_non_exhaustive()
    }
}

/// A certificate's validity period, in seconds.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Validity {
    /// The expiry, as Unix time.
    pub(crate) expires_at: u64,
    /// The length of the whole period.
    pub(crate) lifetime: u64,
}

/// What earlier checks of the files found, and what has been logged.
#[derive(Debug, Default)]
struct Watch {
    /// Why the files could not be used at the last check.
    unusable: Option<String>,
    /// The last such reason that was logged.
    logged: Option<String>,
    /// The severity of the last concern logged for the certificate in use.
    severity: u8,
}

/// A result of checking the files that should be logged.
#[derive(Debug, PartialEq, Eq)]
enum TlsEvent {
    /// New files are in use. Holds their certificate's expiry, as Unix time in seconds.
    Renewed(u64),
    /// The files have changed and cannot be used, for this reason.
    Unusable(String),
    /// Something is wrong with the certificate in use, or will be soon.
    Concern(Concern),
}

impl Tls {
    /// Loads the files. The error is a sentence that names the invalid file.
    pub(crate) fn load(files: &TlsFiles) -> Result<Tls, String> {
        let second = Files::for_clients(files).map(|files| Tls::from_files(files, None)).transpose()?;
        Tls::from_files(Files::for_node(files), second.map(Arc::new))
    }

    fn from_files(files: Files, second: Option<Arc<Tls>>) -> Result<Tls, String> {
        let credentials = Credentials::new(&files, Contents::read(&files)?)?;
        let in_use = Arc::new(Mutex::new(Arc::new(credentials)));
        Ok(Tls {
            files,
            in_use,
            reloads: Arc::default(),
            replacements: watch::Sender::new(()),
            unusable: Arc::default(),
            is_required: Arc::default(),
            is_off: Arc::default(),
            second,
        })
    }

    /// Starts TLS on an outbound connection to `host:port`. The peer's certificate must be valid for the host.
    pub(crate) async fn connect(&self, address: &str, socket: TcpStream) -> io::Result<Secured> {
        let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
        let host = host.trim_start_matches('[').trim_end_matches(']');
        let name = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
        Secured::new(self, self.in_use().connector.connect(name, Socket(Some(socket))).await?.into())
    }

    /// Starts TLS on an inbound connection from another node.
    pub(crate) async fn accept(&self, socket: TcpStream) -> io::Result<Secured> {
        Secured::new(self, self.in_use().acceptor.accept(Socket(Some(socket))).await?.into())
    }

    /// Resolves once the certificate that is now in use has been replaced.
    pub(crate) fn replacement(&self) -> impl Future<Output = ()> + use<> {
        let mut replacements = self.replacements.subscribe();
        // An error means that the node has stopped.
        async move { _ = replacements.changed().await }
    }

    /// Polls the files every few seconds, forever, and reloads them when they change.
    pub(crate) async fn reload_loop(&self) {
        match &self.second {
            None => self.reload_own_loop().await,
            Some(second) => _ = tokio::join!(self.reload_own_loop(), second.reload_own_loop()),
        }
    }

    async fn reload_own_loop(&self) {
        let mut watch = Watch::default();
        loop {
            let tls = self.clone();
            // Runs on another thread, so that a hung file system does not block the event loop.
            let checked = tokio::task::spawn_blocking(move || {
                let events = tls.check_files(&mut watch, now());
                (watch, events)
            });
            let Ok((watched, event)) = checked.await else { return };
            watch = watched;
            event.iter().for_each(|event| self.log_event(event));
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
    }

    /// Returns the `certificate` section of the status: the expiry, the revoked keys, and any problem with the node's or the clients' certificate.
    pub(crate) fn status(&self) -> Certificate {
        let now = now();
        let worst = self.all().filter_map(|tls| tls.concern(now)).max_by_key(|concern| concern.severity);
        Certificate {
            ends_ms: self.in_use().until.saturating_mul(1000),
            problem: worst
                .map(|concern| Problem { what: concern.message, remedy: concern.remedy.to_string() }),
            revoked: self.in_use().revoked.status(),
        }
    }

    /// Returns the validity of each certificate in use: the node's, then the one for clients, if any.
    pub(crate) fn validities(&self) -> Vec<Validity> {
        let validity = |tls: &Tls| {
            let credentials = tls.in_use();
            Validity { expires_at: credentials.until, lifetime: credentials.lifetime() }
        };
        self.all().map(validity).collect()
    }

    /// Describes current or imminent problems with the certificates.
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

    /// Returns the most important problem with the certificate in use, or with the files that should replace it. A certificate that peers
    /// already reject takes priority.
    fn concern(&self, now: u64) -> Option<Concern> {
        let credentials = self.in_use();
        let concern = credentials.concern(now);
        let unusable = self.unusable.lock().unwrap_or_else(PoisonError::into_inner).clone();
        match unusable {
            Some(reason) if !concern.as_ref().is_some_and(Concern::is_rejected) => {
                Some(Concern::unusable(&reason, credentials.until))
            }
            _ => concern,
        }
    }

    /// Reloads the files if they have changed and are valid. An error is logged only after two consecutive checks find it, since renewal
    /// tools replace the files one at a time.
    fn check_files(&self, watch: &mut Watch, now: u64) -> Vec<TlsEvent> {
        let mut events = Vec::new();
        match self.renewed(now) {
            Ok(None) => (watch.unusable, watch.logged) = (None, None),
            Ok(Some(credentials)) => {
                events.push(TlsEvent::Renewed(credentials.until));
                let is_replaced = credentials.chain != self.in_use().chain;
                *self.in_use.lock().unwrap_or_else(PoisonError::into_inner) = Arc::new(credentials);
                self.reloads.fetch_add(1, Ordering::Release);
                self.replacements.send_if_modified(|()| is_replaced);
                *watch = Watch::default();
            }
            Err(reason) => {
                if watch.unusable.as_ref() == Some(&reason) && watch.logged.as_ref() != Some(&reason) {
                    watch.logged = Some(reason.clone());
                    events.push(TlsEvent::Unusable(reason.clone()));
                }
                watch.unusable = Some(reason);
            }
        }
        self.unusable.lock().unwrap_or_else(PoisonError::into_inner).clone_from(&watch.logged);
        let concern = self.in_use().concern(now);
        let severity = concern.as_ref().map_or(0, |concern| concern.severity);
        events.extend(concern.filter(|_| severity > watch.severity).map(TlsEvent::Concern));
        watch.severity = severity;
        events
    }

    /// Returns new credentials if the files have changed. Fails if peers would reject the new certificate but still accept the old one.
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

    fn log_event(&self, event: &TlsEvent) {
        match event {
            TlsEvent::Renewed(until) => {
                let until = time::iso(until.saturating_mul(1000));
                tracing::info!(cert = %self.files.cert.display(), until, "the TLS files have changed: new connections use the new ones");
            }
            TlsEvent::Unusable(reason) => {
                tracing::warn!("{}", Concern::unusable(reason, self.in_use().until));
            }
            TlsEvent::Concern(concern) if concern.is_rejected() => tracing::error!("{concern}"),
            TlsEvent::Concern(concern) => tracing::warn!("{concern}"),
        }
    }
}

fn now() -> u64 {
    crate::os::clock::wall_ms() / 1000
}

/// The time between two checks of the files.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);

#[cfg(test)]
mod tests;
