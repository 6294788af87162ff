use std::fs;
use std::os::unix::fs::PermissionsExt;

use super::*;

#[test]
fn keys_are_created_once_and_readable_only_by_their_owner() {
    let data = tempfile::tempdir().unwrap();
    let dir = data.path().join("keys");
    let dev = DevIssuer::load_or_create(&dir).unwrap().public_key();
    let stream = StreamKey::load_or_create(&dir).unwrap().public_key();
    assert_eq!(dev, DevIssuer::load_or_create(&dir).unwrap().public_key());
    assert_eq!(stream, StreamKey::load_or_create(&dir).unwrap().public_key());
    assert_ne!(dev, stream);
    let mode = |path: &Path| fs::metadata(path).unwrap().permissions().mode() & 0o777;
    assert_eq!(mode(&dir), 0o700);
    let mut files: Vec<String> = fs::read_dir(&dir)
        .unwrap()
        .map(|entry| entry.unwrap().file_name().into_string().unwrap())
        .collect();
    files.sort();
    assert_eq!(files, ["dev.pem", "stream.pem"], "no temporary file remains");
    assert!(files.iter().all(|file| mode(&dir.join(file)) == 0o600));
}

#[test]
fn concurrent_callers_get_the_same_key() {
    let data = tempfile::tempdir().unwrap();
    let keys: Vec<[u8; 32]> = std::thread::scope(|scope| {
        let threads: Vec<_> = (0..8)
            .map(|_| scope.spawn(|| DevIssuer::load_or_create(data.path()).unwrap().public_key().0))
            .collect();
        threads.into_iter().map(|thread| thread.join().unwrap()).collect()
    });
    assert!(keys.iter().all(|key| *key == keys[0]));
}

#[test]
fn a_key_readable_by_other_users_is_rejected() {
    let data = tempfile::tempdir().unwrap();
    DevIssuer::load_or_create(data.path()).unwrap();
    let path = data.path().join("dev.pem");
    fs::set_permissions(&path, fs::Permissions::from_mode(0o604)).unwrap();
    let error = DevIssuer::load(data.path()).unwrap_err();
    assert!(matches!(error, KeyError::Exposed(_)));
    assert!(error.to_string().contains("chmod 600"));
}

#[test]
fn a_missing_or_corrupt_key_is_reported() {
    let data = tempfile::tempdir().unwrap();
    let missing = DevIssuer::load(data.path()).unwrap_err();
    assert!(missing.to_string().contains("dev.pem"), "{missing}");
    private::create(&data.path().join("dev.pem"), b"not a key").unwrap();
    assert!(matches!(DevIssuer::load_or_create(data.path()).unwrap_err(), KeyError::NotAKey(_)));
}

#[test]
fn debug_output_does_not_reveal_the_private_key() {
    let output = format!("{:?}", (DevIssuer::from_seed([5; 32]), StreamKey::from_seed([6; 32])));
    assert!(!output.contains("[5, 5") && !output.contains("private"), "{output}");
}
