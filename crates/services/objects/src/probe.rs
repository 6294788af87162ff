//! Tests of a bucket's address and credentials, with errors for the operator.

use object_store::{ObjectStoreExt as _, PutPayload};

use super::{Path, Storage, root_cause};

const NAME: &str = "hearth-probe";
/// An error contains the response body, which may be a whole web page.
const ERROR_CHARS_MAX: usize = 300;

impl Storage {
    /// Lists an unused prefix.
    pub async fn probe_read(&self) -> Result<(), String> {
        let listed = self.objects.list_with_delimiter(Some(&Path::from(NAME))).await;
        listed.map(drop).map_err(|error| describe("list", &error))
    }

    /// Writes, reads and deletes an empty object.
    pub async fn probe_write(&self) -> Result<(), String> {
        let key = Path::from(format!("{NAME}-{:016x}", rand::random::<u64>()));
        self.objects.put(&key, PutPayload::new()).await.map_err(|it| describe("write", &it))?;
        let read = self.objects.head(&key).await;
        self.objects.delete(&key).await.map_err(|it| describe("delete", &it))?;
        read.map(drop).map_err(|it| describe("read", &it))
    }
}

pub(crate) fn describe(operation: &str, error: &object_store::Error) -> String {
    let text = root_cause(error).to_string();
    // After its message, an S3 error quotes the request, which may include a session token.
    let text = text.split_inclusive("</Message>").next().unwrap_or_default();
    format!("cannot {operation} objects: {text:.ERROR_CHARS_MAX$}")
}
