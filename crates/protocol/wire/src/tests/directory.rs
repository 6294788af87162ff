//! Encodings of open groups and the catalogs of the directory.

use super::golden::check_numbered;
use super::samples::{self, conversation, since};
use crate::change::{Event, JoinPolicy, Listed, ListedKind, Setting, TableEvent};
use crate::command::{Command, MeshCommand, UserCommand};
use crate::directory::Catalog;

#[test]
fn directory_command_encoding_is_stable() {
    let note = |catalog| {
        let name = Some("tea".into());
        Command::from(MeshCommand::NoteGroup {
            catalog,
            group: conversation(),
            name,
            since: since(),
        })
    };
    let open = vec![Setting::JoinPolicy(JoinPolicy::Open), Setting::AutoJoin(true)];
    let external_id = Setting::ExternalId { text: "order-1".into(), nonce: 7 };
    let of_app = vec![external_id, Setting::Meta("{}".into()), Setting::Frozen(true)];
    let pin = Setting::HomePin { home: samples::home(), is_pinned: true };
    let commands = vec![
        ("note-group", note(Catalog::Groups)),
        ("note-open-group", note(Catalog::OpenGroups)),
        ("note-auto-join", note(Catalog::AutoJoin)),
        ("open", Command::from(UserCommand::ChangeSettings(open))),
        ("app-settings", Command::from(UserCommand::ChangeSettings(of_app))),
        ("home-pin", Command::from(UserCommand::ChangeSettings(vec![pin]))),
        ("unpin-home", Command::from(MeshCommand::UnpinHome)),
    ];
    check_numbered("directory_command", commands);
}

#[test]
fn directory_event_encoding_is_stable() {
    let listed = |kind| Event::Table(TableEvent::Listed(Listed { kind, ..samples::listed() }));
    let events =
        vec![("group", listed(ListedKind::Group)), ("removed", listed(ListedKind::Removed))];
    check_numbered("directory_event", events);
}
