//! A KMS key in a PKCS#11 token. A wrapped key is the IV followed by the output of `CKM_AES_GCM`.

use std::fmt;
use std::path::PathBuf;

use boxed_async::boxed_async;
use cryptoki::context::{CInitializeArgs, CInitializeFlags, Pkcs11};
use cryptoki::mechanism::Mechanism;
use cryptoki::mechanism::aead::GcmParams;
use cryptoki::object::{Attribute, ObjectClass, ObjectHandle};
use cryptoki::session::{Session, UserType};
use cryptoki::types::AuthPin;
use parking_lot::Mutex;

use super::{KmsKey, ProviderError, read_secret};

const IV_BYTES: usize = 12;

/// A module's initialization and login state belong to the process, so operations run one at a
/// time.
static EXCLUSIVE: Mutex<()> = Mutex::new(());

#[derive(Clone)]
pub(super) struct TokenKey {
    pub(super) module: PathBuf,
    pub(super) token: String,
    pub(super) label: String,
    pub(super) pin_file: PathBuf,
}

impl TokenKey {
    /// Runs one operation. The module is initialized each time, because operations are months
    /// apart and a connection to an HSM may not last that long.
    async fn run<F>(&self, operation: F) -> Result<Vec<u8>, ProviderError>
    where
        F: FnOnce(&Session, ObjectHandle) -> Result<Vec<u8>, ProviderError> + Send + 'static,
    {
        let pin = read_secret(&self.pin_file).await;
        let pin = pin.map_err(|error| format!("{}: {error}", self.pin_file.display()))?;
        let this = self.clone();
        let work = move || -> Result<Vec<u8>, ProviderError> {
            let _exclusive = EXCLUSIVE.lock();
            let module = Pkcs11::new(&this.module)?;
            module.initialize(CInitializeArgs::new(CInitializeFlags::OS_LOCKING_OK))?;
            let found = this.find(&module, &AuthPin::from(pin));
            let result = found.and_then(|(session, key)| operation(&session, key));
            module.finalize()?;
            result
        };
        tokio::task::spawn_blocking(work).await?
    }

    fn find(
        &self,
        module: &Pkcs11,
        pin: &AuthPin,
    ) -> Result<(Session, ObjectHandle), ProviderError> {
        let mut slots = module.get_slots_with_token()?.into_iter();
        let slot = slots
            .find(|slot| module.get_token_info(*slot).is_ok_and(|it| it.label() == self.token));
        let session = module.open_ro_session(slot.ok_or("no such token")?)?;
        session.login(UserType::User, Some(pin))?;
        let label = Attribute::Label(self.label.clone().into_bytes());
        let keys = session.find_objects(&[Attribute::Class(ObjectClass::SECRET_KEY), label])?;
        match keys[..] {
            [key] => Ok((session, key)),
            _ => Err(format!("the token has {} secret keys with this label", keys.len()).into()),
        }
    }
}

#[boxed_async]
impl KmsKey for TokenKey {
    async fn wrap_key(&self, context: &str, key: &[u8]) -> Result<Vec<u8>, ProviderError> {
        let (context, key) = (context.to_owned(), key.to_vec());
        self.run(move |session, handle| {
            let mut iv = encryption::random::<IV_BYTES>();
            let encrypted = session.encrypt(&gcm(&mut iv, &context)?, handle, &key)?;
            // Some HSMs replace the IV with their own, so it is read after the call.
            Ok([&iv[..], &encrypted].concat())
        })
        .await
    }

    async fn unwrap_key(&self, context: &str, wrapped: &[u8]) -> Result<Vec<u8>, ProviderError> {
        let (context, mut wrapped) = (context.to_owned(), wrapped.to_vec());
        self.run(move |session, handle| {
            let parts = wrapped.split_at_mut_checked(IV_BYTES);
            let (iv, encrypted) = parts.ok_or("the wrapped key is too short")?;
            Ok(session.decrypt(&gcm(iv, &context)?, handle, encrypted)?)
        })
        .await
    }
}

fn gcm<'a>(iv: &'a mut [u8], context: &'a str) -> Result<Mechanism<'a>, ProviderError> {
    Ok(Mechanism::AesGcm(GcmParams::new(iv, context.as_bytes(), 128.into())?))
}

impl fmt::Display for TokenKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "PKCS#11 key {} in token {}", self.label, self.token)
    }
}
