use super::*;
use crate::config::settings::ClientFiles;
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, ExtendedKeyUsagePurpose, IsCa, KeyPair};
use std::path::Path;

const DAY: u64 = 24 * 60 * 60;
/// 1 January 2030, when the certificates in these tests become valid.
const BEGIN: u64 = 1_893_456_000;

type Authority = CertifiedIssuer<'static, KeyPair>;

fn authority() -> Authority {
    let mut params = CertificateParams::new(Vec::new()).unwrap();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap()
}

/// A directory with a node's files.
struct Node {
    directory: tempfile::TempDir,
    authority: Authority,
}

impl Node {
    /// Creates a node whose certificate is valid for `days` days.
    fn new(days: u64) -> Node {
        let node = Node { directory: tempfile::tempdir().unwrap(), authority: authority() };
        node.write("ca.pem", &node.authority.pem());
        node.renew(days, &[]);
        node
    }

    fn path(&self, name: &str) -> std::path::PathBuf {
        self.directory.path().join(name)
    }

    fn write(&self, name: &str, text: &str) {
        std::fs::write(self.path(name), text).unwrap();
    }

    fn issue(&self, days: u64, purposes: &[ExtendedKeyUsagePurpose]) -> [String; 2] {
        self.issue_for("127.0.0.1", days, purposes)
    }

    fn issue_for(&self, host: &str, days: u64, purposes: &[ExtendedKeyUsagePurpose]) -> [String; 2] {
        let key = KeyPair::generate().unwrap();
        let mut params = CertificateParams::new(vec![host.to_owned()]).unwrap();
        params.not_before = rcgen::date_time_ymd(2030, 1, 1);
        params.not_after = params.not_before + Duration::from_secs(days * DAY);
        params.extended_key_usages = purposes.to_vec();
        [params.signed_by(&key, &self.authority).unwrap().pem(), key.serialize_pem()]
    }

    /// Replaces certificate and key.
    fn renew(&self, days: u64, purposes: &[ExtendedKeyUsagePurpose]) {
        let [cert, key] = self.issue(days, purposes);
        self.write("node.pem", &cert);
        self.write("node.key", &key);
    }

    fn files(&self) -> TlsFiles {
        TlsFiles {
            cert: self.path("node.pem"),
            key: self.path("node.key"),
            ca: self.path("ca.pem"),
            clients: None,
        }
    }

    fn load(&self) -> Result<Tls, String> {
        Tls::load(&self.files())
    }
}

fn describe(events: &[TlsEvent]) -> Vec<String> {
    events
        .iter()
        .map(|event| match event {
            TlsEvent::Renewed(until) => format!("renewed for {} d", (until - BEGIN) / DAY),
            TlsEvent::Unusable(reason) => format!("unusable: {reason}"),
            TlsEvent::Concern(concern) => concern.to_string(),
        })
        .collect()
}

#[test]
fn renewed_files_are_taken_over_once_they_fit_together() {
    let node = Node::new(90);
    let (tls, mut watch, now) = (node.load().unwrap(), Watch::default(), BEGIN + DAY);
    let mut check = || describe(&tls.check_files(&mut watch, now));
    assert_eq!(check(), [""; 0]);

    let [cert, key] = node.issue(180, &[]);
    node.write("node.pem", &cert);
    assert_eq!(check(), [""; 0], "the key may be about to come");
    assert_eq!(tls.concern(now), None);
    let logged = check();
    assert!(logged[0].contains("do not match") && logged.len() == 1, "{logged:?}");
    assert_eq!(check(), [""; 0], "once is enough");
    assert!(
        tls.concern(now).unwrap().message.contains("do not match"),
        "the status says so as long as it is true"
    );
    assert_eq!(tls.in_use().until, BEGIN + 90 * DAY);

    node.write("node.key", &key);
    assert_eq!(check(), ["renewed for 180 d"]);
    assert_eq!(tls.concern(now), None);
    assert_eq!(check(), [""; 0]);
}

#[test]
fn files_that_peers_would_refuse_are_not_taken_over() {
    let node = Node::new(90);
    let (tls, mut watch, now) = (node.load().unwrap(), Watch::default(), BEGIN + 30 * DAY);
    let mut check = || describe(&tls.check_files(&mut watch, now)).concat();
    let valid = ["node.pem", "node.key"].map(|name| std::fs::read_to_string(node.path(name)).unwrap());

    node.renew(20, &[]);
    assert!((check() + &check()).contains("expired at 2030-01-21"));
    node.renew(90, &[ExtendedKeyUsagePurpose::ServerAuth]);
    assert!((check() + &check()).contains("lacks clientAuth"));
    node.write("ca.pem", &authority().pem());
    node.renew(90, &[]);
    assert!((check() + &check()).contains("was not signed by the CA"));
    std::fs::remove_file(node.path("node.key")).unwrap();
    assert!((check() + &check()).contains("cannot be read"));

    node.write("ca.pem", &node.authority.pem());
    node.write("node.pem", &valid[0]);
    node.write("node.key", &valid[1]);
    assert_eq!(check() + &check(), "", "all is as it was");
}

/// Returns a node that trusts `authority`, and has a certificate of it that is valid today.
fn current_node(authority: &Authority) -> (Node, Tls) {
    let (node, key) = (Node::new(1), KeyPair::generate().unwrap());
    let params = CertificateParams::new(vec!["127.0.0.1".to_owned()]).unwrap();
    node.write("ca.pem", &authority.pem());
    node.write("node.pem", &params.signed_by(&key, authority).unwrap().pem());
    node.write("node.key", &key.serialize_pem());
    let tls = node.load().unwrap();
    (node, tls)
}

async fn connect_nodes(dialer: &Tls, acceptor: &Tls) -> (io::Result<Secured>, io::Result<Secured>) {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let socket = TcpStream::connect(&address).await.unwrap();
    let accepted = listener.accept().await.unwrap().0;
    tokio::join!(dialer.connect(&address, socket), acceptor.accept(accepted))
}

async fn carries(from: &mut Secured, to: &mut Secured) -> bool {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    from.write_all(b"x").await.is_ok() && from.flush().await.is_ok() && to.read_u8().await.is_ok()
}

#[tokio::test]
async fn a_peer_whose_ca_is_withdrawn_loses_its_open_connections() {
    let (old, new) = (authority(), authority());
    let ((node, tls), (_files, peer), (renewed, _)) =
        (current_node(&old), current_node(&old), current_node(&new));
    let (dialed, accepted) = connect_nodes(&peer, &tls).await;
    let (mut theirs, mut ours) = (dialed.unwrap(), accepted.unwrap());

    node.write("ca.pem", &(old.pem() + &new.pem()));
    assert!(matches!(tls.check_files(&mut Watch::default(), now())[..], [TlsEvent::Renewed(_)]));
    assert!(carries(&mut theirs, &mut ours).await, "the peer is still trusted");

    for file in ["ca.pem", "node.pem", "node.key"] {
        std::fs::copy(renewed.path(file), node.path(file)).unwrap();
    }
    tls.check_files(&mut Watch::default(), now());
    assert!(!carries(&mut theirs, &mut ours).await && !carries(&mut ours, &mut theirs).await);
}

#[tokio::test]
async fn a_peer_whose_key_is_revoked_loses_its_connections_and_gets_no_new_ones() {
    let authority = authority();
    let [(node, tls), (stolen, thief), (_files, other)] = [(); 3].map(|()| current_node(&authority));
    let (dialed, accepted) = connect_nodes(&tls, &thief).await;
    let (mut ours, mut theirs) = (dialed.unwrap(), accepted.unwrap());

    std::fs::copy(stolen.path("node.pem"), node.path("revoked.pem")).unwrap();
    tls.check_files(&mut Watch::default(), now());
    assert!(!carries(&mut theirs, &mut ours).await);
    assert!(connect_nodes(&thief, &tls).await.1.is_err() && connect_nodes(&tls, &thief).await.0.is_err());
    assert!(connect_nodes(&other, &tls).await.1.is_ok());

    node.write("revoked.pem", "not a certificate");
    assert!(node.load().unwrap_err().contains("revoked.pem contains no certificates"));
}

#[tokio::test]
async fn a_revocation_takes_effect_however_the_file_was_saved() {
    let authority = authority();
    let [(node, _), (stolen, thief), (other, _)] = [(); 3].map(|()| current_node(&authority));
    let [stolen, other] = [stolen, other].map(|node| std::fs::read_to_string(node.path("node.pem")).unwrap());
    for text in [
        format!("\u{feff}{stolen}{other}"),
        format!("{other}\u{feff}{stolen}{other}"),
        format!("{}{stolen}", other.trim_end()),
        format!("{other}  {}", stolen.replace('\n', "\r\n  ")),
    ] {
        node.write("revoked.pem", &text);
        let tls = node.load().unwrap();
        assert!(connect_nodes(&thief, &tls).await.1.is_err(), "{text}");
        assert_eq!(tls.status().revoked.keys, 2);
    }
    let lines: Vec<&str> = stolen.split_inclusive('\n').collect();
    node.write("revoked.pem", &format!("\n{}{}{other}", lines[..2].concat(), lines[3..].concat()));
    assert!(node.load().unwrap_err().contains("revoked.pem has an invalid certificate in line 2"));
}

#[test]
fn a_ca_that_expires_before_the_certificate_is_announced() {
    let mut params = CertificateParams::new(Vec::new()).unwrap();
    (params.is_ca, params.not_after) =
        (IsCa::Ca(BasicConstraints::Unconstrained), rcgen::date_time_ymd(2030, 1, 31));
    let node = Node {
        authority: CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap(),
        ..Node::new(1)
    };
    node.write("ca.pem", &(authority().pem() + &node.authority.pem()));
    node.renew(90, &[]);
    let tls = node.load().unwrap();
    assert_eq!(tls.validities()[0].expires_at, BEGIN + 30 * DAY);
    let message = tls.concern(BEGIN + 27 * DAY).unwrap().message;
    assert!(message.starts_with("the CA in tls.ca") && message.contains("2030-01-31"), "{message}");
}

#[cfg(unix)]
#[test]
fn links_that_are_moved_to_other_files_are_followed() {
    let node = Node::new(90);
    let links = |link: &Path| TlsFiles {
        cert: link.join("node.pem"),
        key: link.join("node.key"),
        ca: link.join("ca.pem"),
        clients: None,
    };
    let link = node.path("data");
    std::os::unix::fs::symlink(node.directory.path(), &link).unwrap();
    let (tls, mut watch) = (Tls::load(&links(&link)).unwrap(), Watch::default());
    let next = Node::new(100);
    std::os::unix::fs::symlink(next.directory.path(), node.path("data.new")).unwrap();
    std::fs::rename(node.path("data.new"), &link).unwrap();
    assert_eq!(describe(&tls.check_files(&mut watch, BEGIN)), ["renewed for 100 d"]);
}

#[test]
fn a_certificate_for_one_side_only_is_refused_with_what_to_do() {
    use ExtendedKeyUsagePurpose::{ClientAuth, ServerAuth};
    let node = Node::new(90);
    for (purposes, lacks) in [(vec![ServerAuth], "lacks clientAuth"), (vec![ClientAuth], "lacks serverAuth")]
    {
        node.renew(90, &purposes);
        let refused = node.load().err().unwrap();
        assert!(refused.contains(lacks) && refused.contains("node.pem"), "{refused}");
        assert!(refused.contains("both serverAuth and clientAuth"), "{refused}");
    }
    for purposes in [vec![ServerAuth, ClientAuth], vec![]] {
        node.renew(90, &purposes);
        assert!(node.load().is_ok());
    }
}

#[test]
fn the_end_of_a_certificate_is_told_before_and_when_it_has_come() {
    for (days, quiet, soon, very_soon) in [(365.0, 350.0, 351.5, 363.5), (1.0, 0.75, 0.85, 0.96)] {
        let node = Node::new(days as u64);
        let (tls, mut watch) = (node.load().unwrap(), Watch::default());
        let mut at = |day: f64| describe(&tls.check_files(&mut watch, BEGIN + (day * DAY as f64) as u64));
        assert_eq!(at(quiet), [""; 0]);
        assert!(at(soon)[0].contains("node.pem expires in "), "{days}");
        assert_eq!(at(soon), [""; 0], "once is enough");
        assert!(at(very_soon)[0].contains("renew it"), "{days}");
        assert!(at(days + 1.0)[0].contains("node.pem expired at 203"), "{days}");
        assert_eq!(at(days + 2.0), [""; 0]);
    }
}

#[test]
fn a_certificate_is_not_valid_yet_where_the_clock_is_behind() {
    let tls = Node::new(90).load().unwrap();
    assert!(tls.in_use().fault(BEGIN - 1).unwrap().contains("is not valid until 2030-01-01T00:00:00"));
}

/// Returns a connection whose client has sent only `bytes` so far.
async fn connection_with(bytes: &[u8]) -> (TcpStream, TcpStream) {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let mut client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
    tokio::io::AsyncWriteExt::write_all(&mut client, bytes).await.unwrap();
    (client, listener.accept().await.unwrap().0)
}

/// The clock is paused: it jumps to the next timeout whenever all tasks are idle.
#[tokio::test(start_paused = true)]
async fn a_handshake_that_never_ends_is_given_up() {
    let tls = Node::new(90).load().unwrap();
    let (_client, socket) = connection_with(&[HANDSHAKE]).await;
    let started = tokio::time::Instant::now();
    assert_eq!(tls.negotiate(socket).await.err().unwrap().kind(), io::ErrorKind::TimedOut);
    assert!(started.elapsed() >= std::time::Duration::from_millis(gramme_core::limits::SILENT_MS));
}

#[tokio::test]
async fn plain_connections_go_on_from_this_machine_where_tls_is_required() {
    use crate::config::settings::ClientTls::{Off, Optional, Required};
    let tls = Node::new(90).load().unwrap();
    assert!(tls.for_clients(Off).is_none());
    for clients in [Optional, Required] {
        let tls = tls.for_clients(clients).unwrap();
        assert_eq!(tls.is_required(), clients == Required);
        let (_client, socket) = connection_with(b"GET").await;
        assert!(matches!(tls.negotiate(socket).await, Ok(Negotiated::Stream(ClientStream::Plain(_)))));
    }
}

/// Returns the expiry of the certificate that a node presents to a client with this SNI name and these ALPN protocols.
async fn presented_expiry(tls: &Tls, host: &str, offers: &[&[u8]]) -> Option<u64> {
    use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
    /// Accepts any certificate, and records it.
    #[derive(Debug)]
    struct Any(Mutex<Vec<u8>>);
    impl ServerCertVerifier for Any {
        fn verify_server_cert(
            &self,
            cert: &rustls::pki_types::CertificateDer<'_>,
            _: &[rustls::pki_types::CertificateDer<'_>],
            _: &ServerName<'_>,
            _: &[u8],
            _: rustls::pki_types::UnixTime,
        ) -> Result<ServerCertVerified, rustls::Error> {
            *self.0.lock().unwrap() = cert.to_vec();
            Ok(ServerCertVerified::assertion())
        }
        fn verify_tls12_signature(
            &self,
            _: &[u8],
            _: &rustls::pki_types::CertificateDer<'_>,
            _: &rustls::DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, rustls::Error> {
            Ok(HandshakeSignatureValid::assertion())
        }
        fn verify_tls13_signature(
            &self,
            _: &[u8],
            _: &rustls::pki_types::CertificateDer<'_>,
            _: &rustls::DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, rustls::Error> {
            Ok(HandshakeSignatureValid::assertion())
        }
        fn supported_verify_schemes(&self) -> Vec<rustls::SignatureScheme> {
            credentials::crypto_provider().signature_verification_algorithms.supported_schemes()
        }
    }
    let provider = credentials::crypto_provider();
    let verifier = Arc::new(Any(Mutex::default()));
    let mut config = rustls::ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .unwrap()
        .dangerous()
        .with_custom_certificate_verifier(verifier.clone())
        .with_no_client_auth();
    config.alpn_protocols = offers.iter().map(|name| name.to_vec()).collect();
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
    let served = listener.accept().await.unwrap().0;
    let name = ServerName::try_from(host.to_owned()).unwrap();
    let connector = tokio_rustls::TlsConnector::from(Arc::new(config));
    let (connected, negotiated) = tokio::join!(connector.connect(name, client), tls.negotiate(served));
    connected.unwrap();
    negotiated.ok().unwrap();
    let cert = verifier.0.lock().unwrap().clone();
    tls.all().map(Tls::in_use).find(|credentials| credentials.is(&cert)).map(|credentials| credentials.until)
}

#[tokio::test]
async fn clients_see_the_public_certificate_for_its_names_and_nodes_never() {
    let node = Node::new(90);
    let public = Node { directory: tempfile::tempdir().unwrap(), authority: authority() };
    let write = |days| {
        let [cert, key] = public.issue_for("db.example", days, &[ExtendedKeyUsagePurpose::ServerAuth]);
        public.write("fullchain.pem", &cert);
        public.write("privkey.pem", &key);
    };
    write(30);
    let clients = ClientFiles { cert: public.path("fullchain.pem"), key: public.path("privkey.pem") };
    let tls = Tls::load(&TlsFiles { clients: Some(clients), ..node.files() }).unwrap();
    let (own, other) = (Some(BEGIN + 90 * DAY), Some(BEGIN + 30 * DAY));
    assert_eq!(presented_expiry(&tls, "db.example", &[]).await, other);
    assert_eq!(presented_expiry(&tls, "db.example", &[b"http/1.1"]).await, other);
    assert_eq!(presented_expiry(&tls, "n1.example", &[]).await, own, "it is not for this name");
    assert_eq!(presented_expiry(&tls, "127.0.0.1", &[]).await, own);
    assert_eq!(presented_expiry(&tls, "db.example", &[gramme_api::OWN_AUTHORITY]).await, own);

    write(60);
    let second = tls.second.clone().unwrap();
    assert_eq!(describe(&second.check_files(&mut Watch::default(), BEGIN + DAY)), ["renewed for 60 d"]);
    assert_eq!(presented_expiry(&tls, "db.example", &[]).await, Some(BEGIN + 60 * DAY), "without a restart");
    let ended = second.concern(BEGIN + 61 * DAY).unwrap().to_string();
    assert!(
        ended.contains("tls.clients_cert") && ended.contains("clients that ask for one of its names"),
        "{ended}"
    );
}
