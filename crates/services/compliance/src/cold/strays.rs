//! Finds copies of objects that are not at their key, such as a folder that was copied into itself.
//! No purge would ever delete them, so they prevent attestations.

use cold_history::object::{self, DIRECTORY, zone_directory};
use futures_util::TryStreamExt as _;
use objects::Storage;
use service::bad_request;
use wire::command::Refusal;
use wire::{ConversationId, ZoneId};

/// The check fails once it has listed this many files outside the directories of conversations.
const UNKNOWN_FILES_MAX: usize = 100_000;
/// Only root can list this directory of a mount point.
const LOST_AND_FOUND: &str = "lost+found";

/// Fails at the first stray object of `zone`. The directories of the other `zones` are not listed.
pub(super) async fn check(
    storage: &Storage,
    zone: ZoneId,
    zones: &[ZoneId],
) -> Result<(), Refusal> {
    let mut unknown_files = 0;
    for parent in [DIRECTORY.to_owned(), zone_directory(zone)] {
        for child in storage.directories(&parent.as_str().into()).await? {
            let directory = format!("{parent}/{child}");
            if child == LOST_AND_FOUND || zones.iter().any(|it| zone_directory(*it) == directory) {
                continue;
            }
            let is_unknown = child.parse::<ConversationId>().is_err();
            // A conversion with `into` would escape a name such as `z1~`, and list nothing.
            let prefix = objects::Path::parse(&directory).map_err(bad_request)?;
            let unlisted = |error| {
                bad_request(format!("cannot list {directory}: {}", objects::failed(error).message))
            };
            let mut files = storage.objects.list(Some(&prefix));
            while let Some(file) = files.try_next().await.map_err(unlisted)? {
                if file.size > 0 && object::is_stray(zone, file.location.as_ref()) {
                    return Err(bad_request(format!(
                        "{} is a stray copy that may contain erased data: move or delete it",
                        file.location
                    )));
                }
                unknown_files += usize::from(is_unknown);
                if unknown_files > UNKNOWN_FILES_MAX {
                    return Err(bad_request(format!("{directory} has too many unknown files")));
                }
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_a_misplaced_object_of_the_zone_is_a_stray() {
        let own: ConversationId = "cnv_ceaaeaabaaaigzv3uhlb2j6gb5one7saazlda".parse().unwrap();
        let mut other = own;
        other.shard.zone = ZoneId(1);
        for (key, is_stray) in [
            (format!("z2/{own}/1-a-r5/rows"), false),
            (format!("z2/{own}/1-a-r5/rows#1"), false),
            (format!("z2/{own}/.DS_Store"), false),
            (format!("z1/{other}/1-a-r5/rows"), false),
            (format!("history/z1/{other}/1-a-r5/rows"), false),
            ("lost+found/7/rows".to_owned(), false),
            (format!("history/z2/{own}/1-a-r5/rows"), true),
            (format!("z2~/{own}/1-a-r5/rows"), true),
            (format!("z2/z2/{own}/1-a-r5/rows"), true),
            (format!("z2/{own}.old/1-a-r5/rows"), true),
            (format!("z2/{own}/{own}/1-a-r5/rows"), true),
            (format!("z2/{own}/1-a-r5.old/rows"), true),
            (format!("z2/{own}/old-1-a-r5/rows"), true),
            (format!("z2/{own}/2027-1-a-r5/rows"), true),
            (format!("z2/{own}/1-b-r7/1-a-r5/rows"), true),
        ] {
            let root = tempfile::tempdir().unwrap();
            let file = root.path().join(DIRECTORY).join(&key);
            std::fs::create_dir_all(file.parent().unwrap()).unwrap();
            std::fs::write(file, "text").unwrap();
            let storage = Storage::local(root.path().into(), 0).await.unwrap();
            let refusal = check(&storage, ZoneId(2), &[ZoneId(1), ZoneId(2)]).await.err();
            let is_named = refusal.map(|it| it.message.contains(&key));
            assert_eq!(is_named, is_stray.then_some(true), "{key}");
        }
    }
}
