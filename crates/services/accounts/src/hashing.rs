//! Argon2id (RFC 9106) with the parameters of the OWASP Password Storage Cheat Sheet.
//!
//! Each hash has its own low-priority thread, so an idle node keeps neither threads nor buffers. The
//! bounds apply to the process, because the nodes of a local mesh share their processors.

use std::sync::LazyLock;

use argon2::{Argon2, Params, PasswordHash, PasswordHasher as _, PasswordVerifier as _};
use limits::FairPermit;
use service::pools::{self, Capacity, FairSemaphore, Pool, queue};
use wire::command::Refusal;
use wire::{ErrorCode, TenantId};

const MEMORY_KIB: u32 = 19 * 1024;
const ITERATIONS: u32 = 2;
const THREADS_MAX: usize = 4;
/// Gives a hash about a tenth of a busy processor. The lowest priority would starve logins.
#[cfg(target_os = "linux")]
const NICENESS: i32 = 10;

static WAITING: LazyLock<Pool<TenantId, String>> =
    LazyLock::new(|| Pool::reserving(Capacity::new(256).per_user(64)));
static THREADS: LazyLock<FairSemaphore<TenantId, String>> = LazyLock::new(|| {
    let processors = std::thread::available_parallelism().map_or(1, usize::from);
    queue::fair_semaphore("password_hashes", (processors / 2).clamp(1, THREADS_MAX))
});

/// The right to compute one hash at a time.
pub(crate) struct Hasher {
    _permit: FairPermit<TenantId, String>,
}

impl Hasher {
    /// Waits for the turn of a client address. Fails if too many are waiting.
    pub(crate) async fn acquire(tenant: &TenantId, address: &str) -> Result<Self, Refusal> {
        let place = WAITING.try_acquire(tenant.clone(), address.to_owned(), 1);
        let _place = place.map_err(|bound| pools::rejected("password_hashes", bound))?;
        Ok(Self { _permit: THREADS.acquire(tenant.clone(), address.to_owned()).await })
    }

    /// Returns a salted hash in the PHC string format, which includes the parameters.
    pub(crate) async fn hash(&self, password: String) -> Result<String, Refusal> {
        run(move || {
            let params = Params::new(MEMORY_KIB, ITERATIONS, 1, None).ok()?;
            let salt = rand::random::<[u8; 16]>();
            let hash: PasswordHash =
                Argon2::from(params).hash_password_with_salt(password.as_bytes(), &salt).ok()?;
            Some(hash.to_string())
        })
        .await
    }

    /// Returns whether a password matches. This takes equally long if there is no hash.
    pub(crate) async fn verify(
        &self,
        password: String,
        hash: Option<String>,
    ) -> Result<bool, Refusal> {
        let Some(hash) = hash else { return self.hash(password).await.map(|_| false) };
        run(move || {
            let parsed = PasswordHash::new(&hash).ok()?;
            Some(Argon2::default().verify_password(password.as_bytes(), &parsed).is_ok())
        })
        .await
    }
}

async fn run<T: Send + 'static>(
    work: impl FnOnce() -> Option<T> + Send + 'static,
) -> Result<T, Refusal> {
    let failed = || Refusal::new(ErrorCode::Internal, "failed to hash the password");
    let (sender, receiver) = tokio::sync::oneshot::channel();
    let thread = std::thread::Builder::new().name("password-hash".to_owned()).spawn(move || {
        // Other systems would apply the priority to the whole process.
        #[cfg(target_os = "linux")]
        let _ = rustix::process::nice(NICENESS);
        _ = sender.send(work());
    });
    thread.map_err(|_| failed())?;
    receiver.await.ok().flatten().ok_or_else(failed)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_hash_has_the_owasp_parameters_and_covers_the_whole_password() {
        let hasher = Hasher::acquire(&"team".parse().unwrap(), "").await.unwrap();
        let password = |last: &str| "x".repeat(1_023) + last;
        let hash = hasher.hash(password("a")).await.unwrap();
        assert!(hash.starts_with("$argon2id$v=19$m=19456,t=2,p=1$"));
        assert!(hasher.verify(password("a"), Some(hash.clone())).await.unwrap());
        assert!(!hasher.verify(password("b"), Some(hash)).await.unwrap());
    }
}
