//! Moves a running zone to a key in SoftHSM or in local-kms, an implementation of the AWS KMS API.

use super::*;

/// Set in the child process that runs the body of a test.
const IS_CHILD: &str = "HEARTH_KMS_TEST";
const SOFTHSM: &str = "/usr/lib/softhsm/libsofthsm2.so";
const AWS_KEY: &str = "bc436485-5092-42b8-92a3-0aa8b93536dc";

/// Runs a shell script in an empty directory. Its arguments are the command that runs `test` again,
/// so that the script can choose the environment and the network of the whole test.
fn run_in_script(test: &str, script: &str) {
    let dir = tempfile::tempdir().unwrap();
    let mut shell = Command::new("sh");
    shell.args(["-ec", script, "sh"]).arg(std::env::current_exe().unwrap());
    shell.args(["--ignored", test]).current_dir(dir.path()).env(IS_CHILD, "1");
    let output = shell.env("HEARTH_BIN", hearth_stories::mesh::hearth()).output().unwrap();
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    assert!(output.status.success() && text.contains(" 1 passed"), "{text}");
}

fn succeeds(script: &str) -> bool {
    Command::new("sh").args(["-c", script]).output().unwrap().status.success()
}

/// Each mistake is a text in `kms`, its replacement, and the expected error.
async fn rewrap_rotate_and_restart(kms: &str, mistakes: &[[&str; 3]]) {
    let mut mesh = encrypted_mesh(&load_world("one-region"));
    let file = mesh.dir().join("kms.toml");
    let configure =
        |kms: &str| fs::write(&file, format!("[[key]]\nzone = 'eu'\nkms = {{ {kms} }}"));
    write_secret(&mesh.dir().join("right.pin"), "1234\n");
    write_secret(&mesh.dir().join("wrong.pin"), "9999\n");
    let ann = User::new(&mesh, "eu-west", "demo", "ann");
    let before = Planted::new(&ann, "before").await;
    configure(kms).unwrap();
    keys(&mesh, "rewrap", "eu");
    fs::remove_file(mesh.dir().join("keys/zone-eu.key")).unwrap();
    assert_eq!(keys(&mesh, "rotate", "eu"), 2);
    let after = Planted::new(&ann, "after").await;
    mesh.stop();

    for [right, wrong, error] in mistakes {
        configure(&kms.replace(right, wrong)).unwrap();
        assert_fails(mesh.command(&["up"]), error).await;
    }
    configure(kms).unwrap();
    mesh.start();
    let ann = User::new(&mesh, "eu-west", "demo", "ann");
    before.assert_readable(&ann).await;
    after.assert_readable(&ann).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "ci: softhsm"]
async fn a_pkcs11_token_wraps_the_keys() {
    if std::env::var_os(IS_CHILD).is_some() {
        let kms = format!(
            "kind = 'pkcs11', module = '{SOFTHSM}', token = 'hearth', label = 'first', \
             pin_file = 'right.pin'"
        );
        let mistakes = [
            ["first", "second", "cannot unwrap data key 1 (PKCS#11 key second"],
            ["first", "third", "0 secret keys"],
            ["right.pin", "wrong.pin", "PIN is incorrect"],
        ];
        return Box::pin(rewrap_rotate_and_restart(&kms, &mistakes)).await;
    }
    if !succeeds(&format!("test -e {SOFTHSM} && command -v pkcs11-tool")) {
        return test_cluster::skip("tests of PKCS#11: install softhsm2 and opensc");
    }
    let script = format!(
        r#"export SOFTHSM2_CONF=$PWD/conf
        mkdir tokens
        echo "directories.tokendir = $PWD/tokens" >conf
        softhsm2-util --init-token --free --label hearth --pin 1234 --so-pin 4321
        for label in first second; do
            pkcs11-tool --module {SOFTHSM} --pin 1234 --keygen --key-type AES:32 --sensitive --label $label
        done
        exec "$@""#
    );
    run_in_script("a_pkcs11_token_wraps_the_keys", &script);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: kms"]
async fn aws_kms_wraps_the_keys() {
    if std::env::var_os(IS_CHILD).is_some() {
        let (url, config) = ("http://127.0.0.1:8080", "kind = 'aws', region = 'eu-west-2'");
        eventually("local-kms to listen", || async {
            hearth_stories::http::request("GET", url, "/", None, "").await.ok()
        })
        .await;
        let kms = format!("{config}, key_id = '{AWS_KEY}', endpoint = '{url}'");
        let mistakes = [[":8080", ":8081", "Connection refused"], [AWS_KEY, "alias/none", "400"]];
        return Box::pin(rewrap_rotate_and_restart(&kms, &mistakes)).await;
    }
    if !succeeds("command -v local-kms && unshare -rnpf ip link") {
        return test_cluster::skip("tests of AWS KMS: they need local-kms and network namespaces");
    }
    // local-kms listens on all interfaces, so it gets its own network. The PID namespace ends it
    // together with the test.
    let script = format!(
        r#"export AWS_ACCESS_KEY_ID=story AWS_SECRET_ACCESS_KEY=story-secret
        export PORT=8080 KMS_REGION=eu-west-2 KMS_SEED_PATH=$PWD/seed KMS_DATA_PATH=$PWD/data
        echo 'Keys: {{Symmetric: {{Aes: [{{Metadata: {{KeyId: {AWS_KEY}}}, BackingKeys: [{}]}}]}}}}' >seed
        exec unshare -rnpf sh -ec 'ip link set lo up; local-kms & "$@"' sh "$@""#,
        "ab".repeat(32)
    );
    run_in_script("aws_kms_wraps_the_keys", &script);
}
