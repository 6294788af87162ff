use std::collections::HashSet;

use super::value::{Decryptor, Encryptor};
use super::*;

const OLD: DataKey = [1; 32];
const NEW: DataKey = [2; 32];

/// A source with these versions, or one that is down.
struct Source(Option<Vec<DataKey>>);

#[boxed_async::boxed_async]
impl KeySource for Source {
    async fn keys_after(&self, known: usize) -> Result<Vec<DataKey>, String> {
        Ok(self.0.as_ref().ok_or("down")?[known..].to_vec())
    }
}

fn keys(versions: &[DataKey]) -> ZoneKeys {
    ZoneKeys::new(versions, Box::new(Source(Some(versions.to_vec()))))
}

async fn decrypt(keys: &ZoneKeys, value: &[u8]) -> Result<Vec<u8>, DecryptError> {
    Decryptor::new(keys).decrypt(b"here", value).await
}

#[tokio::test]
async fn a_value_needs_its_key_its_context_and_every_byte() {
    let right = keys(&[OLD]);
    let value = Encryptor::new(&right).encrypt(&[], b"here", b"secret");
    assert_eq!(decrypt(&right, &value).await.unwrap(), b"secret");
    assert_eq!(decrypt(&keys(&[NEW]), &value).await, Err(DecryptError::Invalid));
    assert!(Decryptor::new(&right).decrypt(b"there", &value).await.is_err());
    for index in 0..value.len() {
        let mut changed = value.clone();
        changed[index] ^= 1;
        assert!(decrypt(&right, &changed).await.is_err(), "byte {index}");
        assert!(decrypt(&right, &value[..index]).await.is_err(), "{index} bytes");
    }
}

#[test]
fn no_subkey_and_counter_repeat_across_batches_or_when_the_counter_overflows() {
    let (keys, mut seen) = (keys(&[OLD]), HashSet::new());
    for batch in [2, 2, 65_540] {
        let mut encryptor = Encryptor::new(&keys);
        for _ in 0..batch {
            // The tag of an empty value depends only on the subkey and the nonce.
            assert!(seen.insert(encryptor.encrypt(&[], &[], &[]).split_off(20)));
        }
    }
}

#[tokio::test]
async fn a_reader_loads_a_new_version_when_it_first_needs_it() {
    let before = Encryptor::new(&keys(&[OLD])).encrypt(&[], b"here", b"before");
    let after = Encryptor::new(&keys(&[OLD, NEW])).encrypt(&[], b"here", b"after");
    let behind = ZoneKeys::new(&[OLD], Box::new(Source(Some(vec![OLD, NEW]))));
    assert_eq!(behind.version(), 1);
    assert_eq!(decrypt(&behind, &after).await.unwrap(), b"after");
    assert_eq!(decrypt(&behind, &before).await.unwrap(), b"before");
    assert_eq!(behind.version(), 2);

    let cut_off = ZoneKeys::new(&[OLD], Box::new(Source(None)));
    assert_eq!(decrypt(&cut_off, &before).await.unwrap(), b"before");
    let unavailable = DecryptError::KeyUnavailable { version: 2, reason: "down".into() };
    assert_eq!(decrypt(&cut_off, &after).await, Err(unavailable));
    assert_eq!(decrypt(&keys(&[OLD]), &after).await, Err(DecryptError::UnknownVersion(2)));
}

/// The ciphertexts were produced with OpenSSL, so they also check the documented construction.
#[tokio::test]
async fn the_stored_formats_do_not_change() {
    let (keys, header) = (keys(&[OLD]), [&[0, 1][..], &[7; 16]].concat());
    let value = b"\x15\x06\x54\xb0\x81\x72\xdb\x09\xd6\xe7\xe7\xdd\x2b\x9f\xd6\x55\xcb\x4e";
    let value = [&header[..], &[0, 5], value].concat();
    assert_eq!(decrypt(&keys, &value).await.unwrap(), b"hi");
    let segment = b"\x41\x2e\x32\x0a\xd2\xf5\xdf\xcf\x7b\x64\x4f\x5f\xa9\x95\x85\x5a\x0b\x30";
    let mut decryptor = object::Decryptor::new(&keys, "here", &header, 1 << 16).await.unwrap();
    assert_eq!(decryptor.decrypt(segment).unwrap(), b"hi");
}
