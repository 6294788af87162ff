//! What an entered text means.

use wire::ConversationKind;
use wire::client::request::PresenceChoice;

/// What the user wants.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Input {
    /// Nothing was typed.
    Nothing,
    /// Send this.
    Say(String),
    /// A new group or channel.
    New {
        kind: ConversationKind,
        name: String,
        members: Vec<String>,
    },
    /// The direct conversation with a user.
    Direct(String),
    Add(Vec<String>),
    Remove(Vec<String>),
    Members,
    /// The room has another name.
    Rename(String),
    /// What the room is about; empty: that is asked.
    Topic(String),
    Leave,
    /// The last message that has this text, or the last one of all; false: takes the pin off.
    Pin(bool, String),
    Pins,
    /// A link by which so many may come in.
    Invite(Option<u32>),
    /// By the code of such a link, or the link.
    Join(String),
    /// What the user wants to be called.
    Name(String),
    /// What another user says of themself.
    Whois(String),
    /// The people whose name or id begins so.
    Find(String),
    /// Whether to hear from a user in a direct conversation.
    Block {
        user: String,
        blocked: bool,
    },
    /// Whether the room stands before the others.
    Top(bool),
    /// Whether the user hears nothing of the room while they are elsewhere.
    Mute(bool),
    /// How others see the user.
    Presence(PresenceChoice),
    /// The user's last message says this instead.
    Edit(String),
    /// Deletes the user's last message, or the last one with this text.
    Delete(String),
    /// Reacts to the last message, or the last one with this text; false: no longer.
    React {
        emoji: String,
        text: String,
        active: bool,
    },
    /// Replies to the last message of somebody else.
    Reply(String),
    /// What was said in the thread of the last message, or the last one with this text.
    Thread(String),
    /// Goes on in the thread of the last message of somebody else, or begins one there.
    Answer(String),
    /// Finds messages in all rooms.
    Search(String),
    /// To a hit of the last search, from 1.
    Jump(usize),
    /// Sends the file at this path.
    Upload(String),
    /// The last file whose name has this text.
    Save(String),
    /// The last message of somebody else that has this text.
    Report {
        reason: String,
        text: String,
    },
    Hooks(Hooks),
    /// Whether the terminal may ring.
    Bell(bool),
    /// Older messages.
    History,
    /// The rooms, numbered.
    Rooms,
    /// To the room of this number, from 1, or of this name.
    Switch(String),
    Help,
    Quit,
    /// Not understood; why.
    Wrong(String),
}

/// About the room's incoming webhooks.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Hooks {
    List,
    /// With this name.
    Add(String),
    /// By its id.
    Remove(String),
}

/// Shown by `/help`.
pub(super) const HELP: &[&str] = &[
    "/new NAME [USER…]  make a group and go there",
    "/channel NAME      make a channel: you write, and many read",
    "/direct USER       talk to one person",
    "/edit TEXT         your last message says this instead",
    "/delete [TEXT]     delete your last message, or your last one with this text",
    "/react 👍 [TEXT]   react to the last message, or the last one with this text; /unreact",
    "/reply TEXT        answer the last message of somebody else",
    "/answer TEXT       the same, in a thread of its own",
    "/thread [TEXT]     read the thread of the last message, or the last one with this text",
    "/rooms             list what you are in",
    "/switch N|NAME     go to another room",
    "/add USER…         let people in",
    "/remove USER…      put people out, or yourself",
    "/rename NAME       call the group something else",
    "/topic [TEXT]      what the group is about",
    "/pin [TEXT]        pin the last message, or the last one with this text",
    "/unpin [TEXT]      take the pin off again",
    "/pins              what is pinned",
    "/invite [N]        a link by which people (at most N) come in",
    "/join LINK         come in by such a link",
    "/leave             leave the group",
    "/members or /who   who is in the room, and who is there",
    "/away /dnd         say that you are elsewhere, or not to be disturbed",
    "/online /invisible say that you are there, or nothing",
    "/history           what was said before",
    "/search WORDS      find messages in all your rooms",
    "/jump N            go to the room of a hit, and read around it",
    "/upload FILE       send a file",
    "/save [NAME]       save the last file, or the last one so named, in the current folder",
    "/report WHY [TEXT] report the last message of somebody else, or the last one with this text",
    "/hooks             programs that post here; /hooks add NAME; /hooks remove ID",
    "/bell on|off       ring for direct messages and mentions",
    "/name NAME         what you want to be called",
    "/whois USER        what somebody says of themself",
    "/find NAME         people whose name begins so",
    "/block USER        hear nothing more from somebody; /unblock USER",
    "/top               this room first, also on your other devices; /untop",
    "/mute              no word of this room while you are in another; /unmute",
    "/quit              leave the program",
    "//text             say /text",
    "Alt-Enter starts another line, Up brings back what was entered last",
    "what is pasted is text and never a command",
];

impl Input {
    /// Reads a text. Only a single line can be a command.
    pub(super) fn parse(text: &str) -> Self {
        let text = text.trim_end_matches(['\r', '\n']);
        if text.trim().is_empty() {
            return Self::Nothing;
        }
        let Some(command) = text.strip_prefix('/') else { return Self::Say(text.to_owned()) };
        if command.starts_with('/') {
            return Self::Say(command.to_owned());
        }
        if command.contains('\n') {
            return Self::Say(text.to_owned());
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
                members: members.iter().map(|user| bare(user)).collect(),
            },
            ("direct", [user]) => Self::Direct(bare(user)),
            ("add", [_, ..]) => Self::Add(rest.iter().map(|user| bare(user)).collect()),
            ("remove", [_, ..]) => Self::Remove(rest.iter().map(|user| bare(user)).collect()),
            ("rename", [_, ..]) => Self::Rename(rest.join(" ")),
            ("topic", _) => Self::Topic(rest.join(" ")),
            ("leave", []) => Self::Leave,
            ("pin" | "unpin", _) => Self::Pin(verb == "pin", rest.join(" ")),
            ("pins", []) => Self::Pins,
            ("invite", []) => Self::Invite(None),
            ("invite", [most]) if let Ok(most) = most.parse() => Self::Invite(Some(most)),
            ("join", [link]) => Self::Join(link.clone()),
            ("name", [_, ..]) => Self::Name(rest.join(" ")),
            ("find", [_, ..]) => Self::Find(rest.join(" ")),
            ("whois", [user]) => Self::Whois(bare(user)),
            ("block" | "unblock", [user]) => {
                Self::Block { user: bare(user), blocked: verb == "block" }
            }
            ("top" | "untop", []) => Self::Top(verb == "top"),
            ("mute" | "unmute", []) => Self::Mute(verb == "mute"),
            ("members" | "who", []) => Self::Members,
            ("online", []) => Self::Presence(PresenceChoice::Online),
            ("away", []) => Self::Presence(PresenceChoice::Away),
            ("dnd", []) => Self::Presence(PresenceChoice::Dnd),
            ("invisible", []) => Self::Presence(PresenceChoice::Invisible),
            ("edit", [_, ..]) => Self::Edit(said(command)),
            ("delete", _) => Self::Delete(rest.join(" ")),
            ("react" | "unreact", [emoji, text @ ..]) => {
                Self::React { emoji: emoji.clone(), text: text.join(" "), active: verb == "react" }
            }
            ("reply", [_, ..]) => Self::Reply(said(command)),
            ("answer", [_, ..]) => Self::Answer(said(command)),
            ("thread", _) => Self::Thread(rest.join(" ")),
            ("search", [_, ..]) => Self::Search(said(command)),
            ("jump", [number]) if let Ok(number) = number.parse() => Self::Jump(number),
            ("upload", [_, ..]) => Self::Upload(said(command)),
            ("save", _) => Self::Save(said(command)),
            ("report", [reason, text @ ..]) => {
                Self::Report { reason: reason.clone(), text: text.join(" ") }
            }
            ("hooks", []) => Self::Hooks(Hooks::List),
            ("hooks", [what, _, ..]) if what == "add" => {
                Self::Hooks(Hooks::Add(rest[1..].join(" ")))
            }
            ("hooks", [what, id]) if what == "remove" => Self::Hooks(Hooks::Remove(id.clone())),
            ("bell", [state]) if state == "on" || state == "off" => Self::Bell(state == "on"),
            ("history", []) => Self::History,
            ("rooms" | "inbox", []) => Self::Rooms,
            ("switch", [to]) => Self::Switch(to.clone()),
            ("help", _) => Self::Help,
            ("quit" | "exit", []) => Self::Quit,
            _ => Self::Wrong(match help_of(&verb) {
                Some(help) => format!("this is how: {help}"),
                None => format!("there is no /{verb}; /help shows what there is, //{verb} says it"),
            }),
        }
    }
}

/// The line of `/help` that tells of a command.
pub(super) fn help_of(verb: &str) -> Option<&'static str> {
    let tells = |line: &&&str| {
        let mut words = line.split([' ', ';']).filter_map(|word| word.strip_prefix('/'));
        !verb.is_empty() && words.any(|word| word == verb)
    };
    HELP.iter().find(tells).copied()
}

/// What stands behind a command, with its spaces.
fn said(command: &str) -> String {
    command.split_once(char::is_whitespace).map_or("", |(_, said)| said.trim()).to_owned()
}

/// `@bob` and `bob` are the same person.
fn bare(user: &str) -> String {
    user.strip_prefix('@').filter(|user| !user.is_empty()).unwrap_or(user).to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_are_understood() {
        assert_eq!(Input::parse("  \r\n"), Input::Nothing);
        assert_eq!(Input::parse(" hi there \n"), Input::Say(" hi there ".into()));
        assert_eq!(Input::parse("//etc/hosts"), Input::Say("/etc/hosts".into()));
        assert_eq!(Input::parse("/quit\nnow"), Input::Say("/quit\nnow".into()));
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
        let free = Input::Block { user: "bob".into(), blocked: false };
        assert_eq!(Input::parse("/unblock @bob"), free);
        for wrong in ["/", "/nonsense", "/new", "/direct a b", "/switch", "/add"] {
            assert!(matches!(Input::parse(wrong), Input::Wrong(_)), "{wrong}");
        }
    }
}
