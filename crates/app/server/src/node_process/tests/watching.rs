//! File changes that a node applies without a signal.

use std::os::unix::fs::symlink;

use super::*;

const FILES: [&str; 3] = ["node.pem", "node.key.pem", "ca.pem"];

/// Publishes a certificate as the kubelet does: the files are links through `..data`, which is
/// replaced atomically.
fn mount_secret(dir: &ConfigDir, days: u32) {
    let pem = dir.ca.issue_pem(&"r1/edge/*".parse().unwrap(), days).unwrap();
    for (name, text) in FILES.into_iter().zip([&*pem.cert, &*pem.key, dir.ca.cert_pem()]) {
        dir.write(&format!("..{days}/{name}"), text);
        if !dir.path(name).is_symlink() {
            fs::remove_file(dir.path(name)).unwrap();
            symlink(format!("..data/{name}"), dir.path(name)).unwrap();
        }
    }
    symlink(format!("..{days}"), dir.path("..new")).unwrap();
    fs::rename(dir.path("..new"), dir.path("..data")).unwrap();
}

/// Starts the node. The closure polls the given number of times and returns the rejected parts.
async fn watched(dir: &ConfigDir) -> (Process, impl FnMut(usize) -> usize) {
    let process = dir.started().await;
    let (mut watcher, polled) = (Watcher::new(&process.shared.role), process.clone());
    (process, move |times: usize| (0..times).fold(0, |_, _| watcher.poll(&polled)))
}

fn has_reason(process: &Process, text: &str) -> bool {
    process.readiness().reasons.iter().any(|reason| reason.contains(text))
}

#[tokio::test]
async fn an_expired_certificate_is_reported_until_its_secret_is_replaced() {
    let dir = ConfigDir::new();
    mount_secret(&dir, 0);
    let (process, mut poll) = watched(&dir).await;
    assert!(has_reason(&process, "has expired"));
    mount_secret(&dir, 3);
    assert_eq!(poll(2), 0);
    assert!(!has_reason(&process, "has expired") && has_reason(&process, "expires in"));
    process.shutdown().await;
}

#[tokio::test]
async fn a_certificate_is_not_used_until_its_key_and_its_authority_have_arrived() {
    let dir = ConfigDir::new();
    let (process, mut poll) = watched(&dir).await;
    let mesh = &process.node().unwrap().mesh;
    let before = mesh.certificate_expiry();
    let ca = MeshCa::create().unwrap();
    let pem = ca.issue_pem(&mesh.node().into(), 200).unwrap();
    for (name, text) in [("node.pem", &pem.cert), ("node.key.pem", &pem.key)] {
        dir.write(name, text);
        assert_eq!((poll(2), mesh.certificate_expiry()), (1, before), "{name}");
    }
    dir.write("ca.pem", ca.cert_pem());
    assert_eq!(poll(2), 0);
    assert!(mesh.certificate_expiry() > before);
    process.shutdown().await;
}

#[tokio::test]
async fn a_file_is_applied_only_after_it_has_stopped_changing() {
    let dir = ConfigDir::new();
    let (process, mut poll) = watched(&dir).await;
    dir.write("nodes.toml", EDGE);
    poll(1);
    dir.write("nodes.toml", &format!("{EDGE}{}", CORE.replace("core/1", "core/2")));
    poll(1);
    assert!(has_reason(&process, "core/1 is missing"));
    poll(1);
    assert!(has_reason(&process, "core/2 is missing"));
    process.shutdown().await;
}

#[tokio::test]
async fn rejected_files_are_retried_and_do_not_block_a_revocation() {
    use std::os::unix::fs::PermissionsExt as _;

    let dir = ConfigDir::new();
    let edge = fs::read_to_string(dir.path("edge.toml")).unwrap();
    dir.write("edge.toml", &edge.replace("[mesh]\n", "[mesh]\nrevoked = 'revoked'\n"));
    dir.write("revoked", "");
    let (process, mut poll) = watched(&dir).await;
    let set_key_mode = |mode| {
        fs::set_permissions(dir.path("node.key.pem"), fs::Permissions::from_mode(mode)).unwrap();
    };
    dir.issue("r1/edge/1");
    set_key_mode(0o644);
    dir.write("nodes.toml", "[[node");
    dir.write("revoked", "7f");
    assert_eq!(poll(2), 2);
    assert!(process.shared.admission.lock().revoked.contains("7f"));
    set_key_mode(0o600);
    assert_eq!(poll(10), 1);
    process.shutdown().await;
}
