//! Parses user input into messages and slash commands.

use wire::ConversationKind;
use wire::client::request::PresenceChoice;

/// A parsed message or command.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Input {
    /// The input was blank.
    Empty,
    /// Sends this text as a message.
    Message(String),
    /// Creates a group or channel.
    New {
        kind: ConversationKind,
        name: String,
        members: Vec<String>,
    },
    /// Opens the direct conversation with a user.
    Direct(String),
    Add(Vec<String>),
    Remove(Vec<String>),
    Members,
    /// Renames the room.
    Rename(String),
    /// Sets the room's topic, or shows it if the text is empty.
    Topic(String),
    Leave,
    /// Pins (`true`) or unpins (`false`) the last message that contains this text. Empty text
    /// matches any message.
    Pin(bool, String),
    Pins,
    /// Creates an invite link, optionally limited to this many uses.
    Invite(Option<u32>),
    /// Joins a group with an invite link or its code.
    Join(String),
    /// Sets the user's display name.
    Name(String),
    /// Shows another user's profile.
    Whois(String),
    /// Finds users whose name or ID starts with this text.
    Find(String),
    /// Blocks or unblocks a user.
    Block {
        user: String,
        blocked: bool,
    },
    /// Pins the room to the top of the room list, or unpins it.
    Top(bool),
    /// Mutes or unmutes the room. A muted room is silent while another room is open.
    Mute(bool),
    /// Sets the user's presence status.
    Presence(PresenceChoice),
    /// Replaces the text of the user's last message.
    Edit(String),
    /// Deletes the user's last message that contains this text. Empty text matches any message.
    Delete(String),
    /// Adds or removes a reaction on the last message that contains `text`.
    React {
        emoji: String,
        text: String,
        active: bool,
    },
    /// Replies to the last message from another user.
    Reply(String),
    /// Shows the thread of the last message that contains this text.
    Thread(String),
    /// Replies in the thread of the last message from another user, starting the thread if
    /// necessary.
    ThreadReply(String),
    /// Searches the messages of all rooms.
    Search(String),
    /// Jumps to a result of the last search, numbered from 1.
    Jump(usize),
    /// Sends the file at this path.
    Upload(String),
    /// Saves the last file whose name contains this text.
    Save(String),
    /// Reports the last message from another user that contains `text`.
    Report {
        reason: String,
        text: String,
    },
    Hooks(Hooks),
    Keys(KeyCommand),
    /// Enables or disables the terminal bell.
    Bell(bool),
    /// Loads older messages.
    History,
    /// Lists the rooms with their numbers.
    Rooms,
    /// Switches to the room with this name or number. Numbers start at 1.
    Switch(String),
    Help,
    Quit,
    /// An invalid command, with the error message.
    Invalid(String),
}

/// Commands for the room's incoming webhooks.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Hooks {
    List,
    /// Creates a webhook with this name.
    Add(String),
    /// Removes the webhook with this ID.
    Remove(String),
}

/// Commands that use the device's encryption keys.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum KeyCommand {
    Devices,
    /// Confirms a user's safety number, or shows it if `number` is empty.
    Verify {
        user: String,
        number: String,
    },
    Backup,
    /// Imports the backup with this recovery code.
    Restore(String),
    /// Approves the user's device that shows this code.
    Approve(String),
    /// Accepts this user's changed safety number.
    Confirm(String),
    /// Replaces the room's keys.
    Reset,
    /// Lists the user's own devices.
    Identity,
    NewIdentity,
    ReinstateIdentity,
}

impl KeyCommand {
    fn parse(verb: &str, rest: &[String]) -> Option<Self> {
        Some(match (verb, rest) {
            ("devices", []) => Self::Devices,
            ("verify", [user, number @ ..]) => {
                Self::Verify { user: strip_at(user), number: number.join(" ") }
            }
            ("backup", []) => Self::Backup,
            ("restore", [_, ..]) => Self::Restore(rest.concat()),
            ("approve", [_, ..]) => Self::Approve(rest.concat()),
            ("confirm", [user]) => Self::Confirm(strip_at(user)),
            ("reset", []) => Self::Reset,
            ("identity", []) => Self::Identity,
            ("identity", [action]) if action == "new" => Self::NewIdentity,
            ("identity", [action]) if action == "reinstate" => Self::ReinstateIdentity,
            _ => return None,
        })
    }
}

/// The lines that `/help` prints.
pub(super) const HELP: &[&str] = &[
    "/new NAME [USER…]  create a group and open it",
    "/channel NAME      create a broadcast channel",
    "/direct USER       open a direct conversation",
    "/edit TEXT         replace the text of your last message",
    "/delete [TEXT]     delete your last message, or your last one containing TEXT",
    "/react 👍 [TEXT]   react to the last message, or the last one containing TEXT; /unreact",
    "/reply TEXT        reply to the last message from another user",
    "/answer TEXT       reply in a thread to the last message from another user",
    "/thread [TEXT]     show the thread of the last message, or the last one containing TEXT",
    "/rooms             list your rooms",
    "/switch N|NAME     switch to another room",
    "/add USER…         add members",
    "/remove USER…      remove members, or yourself",
    "/rename NAME       rename the group",
    "/topic [TEXT]      show or set the topic",
    "/pin [TEXT]        pin the last message, or the last one containing TEXT",
    "/unpin [TEXT]      unpin the last message, or the last one containing TEXT",
    "/pins              list pinned messages",
    "/invite [N]        create an invite link, optionally limited to N uses",
    "/join LINK         join a group with an invite link",
    "/leave             leave the group",
    "/members or /who   list the members and their status",
    "/away /dnd         set your status to away or do not disturb",
    "/online /invisible appear online or offline",
    "/history           load older messages",
    "/search WORDS      search the messages in all your rooms",
    "/jump N            show search result N in context",
    "/upload FILE       send a file",
    "/save [NAME]       save the last file, or the last one matching NAME, to the current \
     directory",
    "/report WHY [TEXT] report the last message from another user, or the last one \
     containing TEXT",
    "/hooks             list incoming webhooks; /hooks add NAME; /hooks remove ID",
    "/devices           list the devices that can read this encrypted room",
    "/verify USER [N]   show your safety number with USER, or confirm that it is N",
    "/confirm USER      accept the changed safety number of USER without verifying it",
    "/reset             replace the keys of this encrypted room if it is stuck",
    "/identity          list your own devices; /identity new; /identity reinstate",
    "/approve CODE      approve your new device that shows CODE",
    "/backup            keep your identity and history backed up under a new recovery code",
    "/restore CODE      approve this device and import the backup with this recovery code",
    "/bell on|off       ring the bell for direct messages and mentions",
    "/name NAME         set your display name",
    "/whois USER        show a user's profile",
    "/find NAME         find users whose name starts with NAME",
    "/block USER        block a user and fold their messages; /unblock USER",
    "/top               pin this room to the top of the list on all your devices; /untop",
    "/mute              silence this room while another is open; /unmute",
    "/quit              exit",
    "//text             send /text as a message",
    "Alt-Enter inserts a line break; Up recalls your last input",
    "pasted text is never treated as a command",
];

impl Input {
    /// Returns whether the effect of the input depends on which messages have been loaded.
    pub(super) fn refers_to_messages(&self) -> bool {
        matches!(
            self,
            Self::Pin(..)
                | Self::Edit(_)
                | Self::Delete(_)
                | Self::React { .. }
                | Self::Reply(_)
                | Self::Thread(_)
                | Self::ThreadReply(_)
                | Self::Search(_)
                | Self::Save(_)
                | Self::Report { .. }
                | Self::History
        )
    }

    /// Parses user input. Only single-line input can be a command.
    pub(super) fn parse(text: &str) -> Self {
        let text = text.trim_end_matches(['\r', '\n']);
        if text.trim().is_empty() {
            return Self::Empty;
        }
        let Some(command) = text.strip_prefix('/') else { return Self::Message(text.to_owned()) };
        if command.starts_with('/') {
            return Self::Message(command.to_owned());
        }
        if command.contains('\n') {
            return Self::Message(text.to_owned());
        }
        Self::command(command)
    }

    fn command(command: &str) -> Self {
        let mut words = command.split_whitespace().map(str::to_owned);
        let verb = words.next().unwrap_or_default();
        let rest: Vec<String> = words.collect();
        match (verb.as_str(), rest.as_slice()) {
            ("new" | "channel", [name, members @ ..]) => Self::New {
                kind: if verb == "new" {
                    ConversationKind::Group
                } else {
                    ConversationKind::Channel
                },
                name: name.clone(),
                members: members.iter().map(|user| strip_at(user)).collect(),
            },
            ("direct", [user]) => Self::Direct(strip_at(user)),
            ("add", [_, ..]) => Self::Add(rest.iter().map(|user| strip_at(user)).collect()),
            ("remove", [_, ..]) => Self::Remove(rest.iter().map(|user| strip_at(user)).collect()),
            ("rename", [_, ..]) => Self::Rename(rest.join(" ")),
            ("topic", _) => Self::Topic(rest.join(" ")),
            ("leave", []) => Self::Leave,
            ("pin" | "unpin", _) => Self::Pin(verb == "pin", rest.join(" ")),
            ("pins", []) => Self::Pins,
            ("invite", []) => Self::Invite(None),
            ("invite", [max_uses]) => {
                max_uses.parse().map_or_else(|_| Self::invalid(&verb), |n| Self::Invite(Some(n)))
            }
            ("join", [link]) => Self::Join(link.clone()),
            ("name", [_, ..]) => Self::Name(rest.join(" ")),
            ("find", [_, ..]) => Self::Find(rest.join(" ")),
            ("whois", [user]) => Self::Whois(strip_at(user)),
            ("block" | "unblock", [user]) => {
                Self::Block { user: strip_at(user), blocked: verb == "block" }
            }
            ("top" | "untop", []) => Self::Top(verb == "top"),
            ("mute" | "unmute", []) => Self::Mute(verb == "mute"),
            ("members" | "who", []) => Self::Members,
            ("online", []) => Self::Presence(PresenceChoice::Online),
            ("away", []) => Self::Presence(PresenceChoice::Away),
            ("dnd", []) => Self::Presence(PresenceChoice::Dnd),
            ("invisible", []) => Self::Presence(PresenceChoice::Invisible),
            ("edit", [_, ..]) => Self::Edit(argument_text(command)),
            ("delete", _) => Self::Delete(rest.join(" ")),
            ("react" | "unreact", [emoji, text @ ..]) => {
                Self::React { emoji: emoji.clone(), text: text.join(" "), active: verb == "react" }
            }
            ("reply", [_, ..]) => Self::Reply(argument_text(command)),
            ("answer", [_, ..]) => Self::ThreadReply(argument_text(command)),
            ("thread", _) => Self::Thread(rest.join(" ")),
            ("search", [_, ..]) => Self::Search(argument_text(command)),
            ("jump", [number]) => number.parse().map_or_else(|_| Self::invalid(&verb), Self::Jump),
            ("upload", [_, ..]) => Self::Upload(argument_text(command)),
            ("save", _) => Self::Save(argument_text(command)),
            ("report", [reason, text @ ..]) => {
                Self::Report { reason: reason.clone(), text: text.join(" ") }
            }
            ("hooks", []) => Self::Hooks(Hooks::List),
            ("hooks", [action, _, ..]) if action == "add" => {
                Self::Hooks(Hooks::Add(rest[1..].join(" ")))
            }
            ("hooks", [action, id]) if action == "remove" => Self::Hooks(Hooks::Remove(id.clone())),
            ("bell", [state]) if state == "on" || state == "off" => Self::Bell(state == "on"),
            ("history", []) => Self::History,
            ("rooms" | "inbox", []) => Self::Rooms,
            ("switch", [to]) => Self::Switch(to.clone()),
            ("help", _) => Self::Help,
            ("quit" | "exit", []) => Self::Quit,
            (verb, rest) => {
                KeyCommand::parse(verb, rest).map_or_else(|| Self::invalid(verb), Self::Keys)
            }
        }
    }

    fn invalid(verb: &str) -> Self {
        Self::Invalid(match help_of(verb) {
            Some(help) => format!("usage: {help}"),
            None => format!(
                "unknown command /{verb}; use /help to list the commands, or //{verb} to \
                 send it as text"
            ),
        })
    }
}

/// Returns the `/help` line that describes a command.
pub(super) fn help_of(verb: &str) -> Option<&'static str> {
    let describes_command = |line: &&&str| {
        let mut words = line.split([' ', ';']).filter_map(|word| word.strip_prefix('/'));
        !verb.is_empty() && words.any(|word| word == verb)
    };
    HELP.iter().find(describes_command).copied()
}

/// Returns the text after the command name, preserving inner whitespace.
fn argument_text(command: &str) -> String {
    command
        .split_once(char::is_whitespace)
        .map_or("", |(_, argument_text)| argument_text.trim())
        .to_owned()
}

/// Removes the optional `@` prefix from a user name.
fn strip_at(user: &str) -> String {
    user.strip_prefix('@').filter(|user| !user.is_empty()).unwrap_or(user).to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_and_commands_are_parsed() {
        assert_eq!(Input::parse("  \r\n"), Input::Empty);
        assert_eq!(Input::parse(" hi there \n"), Input::Message(" hi there ".into()));
        assert_eq!(Input::parse("//etc/hosts"), Input::Message("/etc/hosts".into()));
        assert_eq!(Input::parse("/quit\nnow"), Input::Message("/quit\nnow".into()));
        let new = Input::New {
            kind: ConversationKind::Group,
            name: "plans".into(),
            members: vec!["bob".into(), "cid".into()],
        };
        assert_eq!(Input::parse("/new plans @bob cid"), new);
        assert_eq!(Input::parse("/direct @bob"), Input::Direct("bob".into()));
        assert_eq!(Input::parse("/away"), Input::Presence(PresenceChoice::Away));
        assert_eq!(Input::parse("/switch 2"), Input::Switch("2".into()));
        assert_eq!(Input::parse("/name Ann  Ström"), Input::Name("Ann Ström".into()));
        assert_eq!(Input::parse("/edit one  two "), Input::Edit("one  two".into()));
        let react = Input::React { emoji: "👍".into(), text: "the lamp".into(), active: true };
        assert_eq!(Input::parse("/react 👍 the lamp"), react);
        assert_eq!(help_of("unblock"), help_of("block"));
        let unblock = Input::Block { user: "bob".into(), blocked: false };
        assert_eq!(Input::parse("/unblock @bob"), unblock);
        for invalid in ["/", "/nonsense", "/new", "/direct a b", "/switch", "/add"] {
            assert!(matches!(Input::parse(invalid), Input::Invalid(_)), "{invalid}");
        }
    }
}
