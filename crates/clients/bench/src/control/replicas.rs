//! The log of a control with `--control-replicas`: several files, each synced by its own thread. It
//! shows how much of the difference to the plain control is due to the disk.

use std::io::{self, Write as _};
use std::path::Path;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};

/// A commit blocks if a replica is this many batches behind.
const QUEUED_MAX: usize = 1_024;

/// A batch, and the channel on which a replica confirms it.
type Append = (Arc<[u8]>, SyncSender<()>);

pub(super) struct Replicas(Vec<SyncSender<Append>>);

impl Replicas {
    pub(super) fn start(dir: &Path, count: u8) -> io::Result<Self> {
        let start = |_| {
            let (file, (sender, appends)) = (tempfile::tempfile_in(dir)?, sync_channel(QUEUED_MAX));
            std::thread::Builder::new().spawn(move || group_commit(file, &appends))?;
            Ok(sender)
        };
        (0..count).map(start).collect::<io::Result<_>>().map(Self)
    }

    /// Blocks until a majority has synced the batch.
    pub(super) fn commit(&self, batch: Arc<[u8]>) -> io::Result<()> {
        let (done, confirmations) = sync_channel(self.0.len());
        for replica in &self.0 {
            replica.send((batch.clone(), done.clone())).map_err(io::Error::other)?;
        }
        drop(done);
        let majority = confirmations.iter().nth(self.0.len() / 2);
        majority.ok_or_else(|| io::Error::other("a replica failed to write"))
    }
}

fn group_commit(mut file: std::fs::File, appends: &Receiver<Append>) -> io::Result<()> {
    while let Ok(first) = appends.recv() {
        let group: Vec<_> = std::iter::once(first).chain(appends.try_iter()).collect();
        group.iter().try_for_each(|(batch, _)| file.write_all(batch))?;
        file.sync_data()?;
        // The others may have completed the majority already.
        group.into_iter().for_each(|(_, done)| _ = done.send(()));
    }
    Ok(())
}
