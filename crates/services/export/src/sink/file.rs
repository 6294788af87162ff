//! A sink that appends one record per line to a file. The file is reopened for each write, so it
//! may be renamed at any time.

use std::fs::{self, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::{FileExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

use boxed_async::boxed_async;

use super::{Sink, SinkError, failed};
use crate::record::Record;

pub struct File(pub PathBuf);

#[boxed_async]
impl Sink for File {
    async fn write(&mut self, records: &[Record]) -> Result<(), SinkError> {
        let lines: String = records.iter().flat_map(|record| [&record.json, "\n"]).collect();
        let path = self.0.clone();
        let appended = tokio::task::spawn_blocking(move || append(&path, &lines)).await;
        appended.map_err(failed)?.map_err(|error| failed(format!("{}: {error}", self.0.display())))
    }
}

fn append(path: &Path, lines: &str) -> io::Result<()> {
    let mut file =
        OpenOptions::new().create(true).read(true).append(true).mode(0o600).open(path)?;
    file.lock()?;
    // A crash may have left a partial line. Its cursor did not advance, so the record is written
    // again.
    let complete_bytes = complete_lines_len(&file)?;
    file.set_len(complete_bytes)?;
    if complete_bytes == 0
        && let Some(dir) = fs::canonicalize(path)?.parent()
    {
        // The directory entry of a new file must be durable before the cursors are.
        fs::File::open(dir)?.sync_all()?;
    }
    file.write_all(lines.as_bytes())?;
    file.sync_data()
}

fn complete_lines_len(file: &fs::File) -> io::Result<u64> {
    let (mut end, mut last) = (file.metadata()?.len(), [0]);
    while end > 0 {
        file.read_exact_at(&mut last, end - 1)?;
        if last == *b"\n" {
            break;
        }
        end -= 1;
    }
    Ok(end)
}
