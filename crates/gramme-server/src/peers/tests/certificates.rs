//! Tests the connections of a node that gets a new certificate.

use super::*;
use crate::config::settings::TlsFiles;
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyPair};
use std::path::Path;

fn issue(directory: &Path, authority: &CertifiedIssuer<'static, KeyPair>) -> TlsFiles {
    let [cert, key, ca] = ["node.pem", "node.key", "ca.pem"].map(|name| directory.join(name));
    let (pair, params) =
        (KeyPair::generate().unwrap(), CertificateParams::new(["127.0.0.1".to_owned()]).unwrap());
    std::fs::write(&cert, params.signed_by(&pair, authority).unwrap().pem()).unwrap();
    std::fs::write(&key, pair.serialize_pem()).unwrap();
    std::fs::write(&ca, authority.pem()).unwrap();
    TlsFiles { cert, key, ca, clients: None }
}

/// The theft recipes go on to distrust the old certificate. If connections still used it, all would break at once, and requests would fail.
#[test]
fn a_new_certificate_replaces_the_connections_that_have_the_old_one() {
    run(async {
        let mut params = CertificateParams::new(Vec::new()).unwrap();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let authority = CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap();
        let directories = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let [own, other] =
            directories.each_ref().map(|directory| Tls::load(&issue(directory.path(), &authority)).unwrap());
        let (a, b) = (host_with(1, &[], Some(own.clone())).await, host_with(4, &[], Some(other)).await);
        a.ring(&[&b], &[]);
        b.ring(&[&a], &[]);
        until(|| a.peers.links.sockets(b.id) == 2 && b.peers.links.sockets(a.id) == 2).await;
        let old = [&a, &b].map(|host| host.peers.links.best_connections().remove(0));

        issue(directories[0].path(), &authority);
        tokio::task::spawn_local(async move { own.reload_loop().await });
        until(|| old.iter().all(|connection| !connection.is_open()) && b.sees(&a)).await;
        assert_eq!(a.peer_events(), [(b.id, true)], "it has a new connection before it closes the old ones");
    });
}
