//! The actions that need a permission.

/// Declares the enum together with the list of its variants, so that the reference omits none.
macro_rules! actions {
    ($($name:ident: $description:literal,)+) => {
        /// Something that an actor may or may not do.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Action {
            $(#[doc = $description] $name,)+
        }

        impl Action {
            pub const ALL: &[Self] = &[$(Self::$name,)+];

            /// Returns the verb phrase for error messages and the reference.
            #[must_use]
            pub fn description(self) -> &'static str {
                match self {
                    $(Self::$name => $description,)+
                }
            }
        }
    };
}

actions! {
    ViewDetails: "see the details and members",
    Read: "read, follow threads, send receipts and report messages",
    ListReactors: "list the users who reacted",
    ManageKeys: "maintain encryption keys",
    DeleteOwn: "delete their own messages",
    Leave: "leave",
    Join: "find the group and join it",
    Post: "post",
    Edit: "edit their own messages",
    Pin: "pin and unpin messages",
    MentionAll: "mention everyone",
    Type: "show that they are typing",
    React: "react",
    RemoveOwnReaction: "remove their own reactions",
    Subscribe: "create outgoing webhooks",
    Invite: "create invite links",
    RevokeOwnInvite: "revoke their own invite links",
    LowerOwnRole: "lower their own role",
    DeleteAny: "delete other users' messages",
    RemoveReactions: "remove other users' reactions",
    ChangeSettings: "change group settings",
    ChangeJoinPolicy: "change the join policy",
    ManageInvites: "list and revoke all invite links",
    ManagePausedInvites: "resume and revoke paused invite links",
    ManageHooks: "manage and use incoming webhooks",
    AddMembers: "add members",
    RemoveMembers: "remove other members",
    RestrictMembers: "list and change bans and mutes",
    RemoveAdmins: "remove admins and owners",
    RestrictAdmins: "change the bans and mutes of admins and owners",
    AssignRoles: "grant and revoke roles",
    ChangeAppSettings: "change `meta` and `frozen`",

    CreateGroup: "create groups and channels",
    OpenDirect: "open direct conversations",
    UseInvite: "present an invite link",
    LookUp: "look up users and their keys",
    EditProfile: "edit their own profile",
    ManageAccount: "change their own settings and blocks",
    ViewAllProfiles: "see every profile when the directory is off",
    Moderate: "handle reports and suspensions, and read the moderation log",
    ManageRules: "manage moderation rules",
    EraseEvidence: "erase the evidence of a report",
    AdministerGroups: "list and administer every group and channel, and set `auto_join`",
    SignOutUsers: "sign other users out",
    AdministerAccounts: "invite people, list accounts, assign tenant roles and reset passwords",
    ManageBots: "manage bots and their tokens",
    ManageSubscriptions: "subscribe to the whole tenant, and manage all outgoing webhooks",
    ManageSearch: "inspect and rebuild the search index",
    ViewBackups: "see the state of backups",
    SetRetention: "set the retention policy",
    ExportUsers: "request another user's takeout",
    Erase: "request and cancel erasures",
    ViewErasures: "see erasures",
    ManageHolds: "manage legal holds and their takeouts",
    ReadAudit: "read the hash-chained audit log",
    ManageApp: "list all conversations, and create groups with `external_id` or `meta`",
}
