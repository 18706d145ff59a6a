//! The ways to a bucket: TLS with an authority of one's own, a proxy, and the bucket's name in that of the host.

use std::process::Command;

use kbo_core::config::bucket::Bucket as Settings;
use kbo_repository::{Backend, Bucket, Kind};

use super::{PREFIX, settings};
use crate::backends::conforms;
use crate::server::{BUCKET, DOMAIN, Fault, Proxy, Server};
use crate::support::has;

#[test]
fn a_server_is_trusted_by_its_authority_and_not_without() {
    let temp = tempfile::tempdir().unwrap();
    if !has("openssl", &["version"]) {
        return;
    }
    for more in [
        "-keyout ca.key -out ca.pem -subj /CN=authority",
        "-keyout private.key -out public.crt -subj /CN=server -CA ca.pem -CAkey ca.key \
         -addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=CA:FALSE",
    ] {
        let all = format!("req -x509 -nodes -newkey ec -pkeyopt ec_paramgen_curve:prime256v1 {more}");
        let mut openssl = Command::new("openssl");
        let made = openssl
            .args(all.split_whitespace())
            .current_dir(&temp)
            .output()
            .unwrap();
        assert!(made.status.success(), "{}", String::from_utf8_lossy(&made.stderr));
    }
    let Some(server) = Server::start_with(Some(temp.path())) else {
        return;
    };
    let mut settings = settings(&server, server.endpoint().replace("http:", "https:"), PREFIX);
    let refused = Bucket::new(&settings).list(Kind::Key).unwrap_err().to_string();
    assert!(refused.contains("is not trusted"), "{refused}");
    settings.ca = Some(temp.path().join("ca.pem"));
    conforms(&Bucket::new(&settings));
}

#[test]
fn a_proxy_reaches_a_bucket_by_its_path_or_by_its_host() {
    let Some(server) = Server::start() else { return };
    for (path_style, address) in [
        (true, format!(" http://{DOMAIN}/{BUCKET}")),
        (false, format!(" http://{BUCKET}.{DOMAIN}/")),
    ] {
        let proxy = Proxy::before(&server, |_, _| Fault::None);
        conforms(&Bucket::new(&Settings {
            path_style: Some(path_style),
            proxy: Some(format!("http://{}", proxy.address)),
            ..settings(&server, format!("http://{DOMAIN}"), &path_style.to_string())
        }));
        let asked = proxy.asked();
        assert!(asked.iter().all(|line| line.contains(&address)), "{asked:?}");
    }
}
