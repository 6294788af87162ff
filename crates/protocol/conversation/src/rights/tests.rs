use std::fmt::Write as _;

use wire::change::Setting;
use wire::command::Actor;

use super::*;

const PAGE: &str = "../../../docs/reference/permissions.md";
const MARKER: &str = "<!-- actions -->";

fn in_group(role: Option<Role>) -> Standing {
    Standing { kind: Some(ConversationKind::Group), role, ..Standing::default() }
}

fn muted_owner() -> Standing {
    Standing { restriction: Some(RestrictionKind::Mute), ..in_group(Some(Role::Owner)) }
}

fn tenant_admin() -> Standing {
    Standing { tenant_roles: TenantRoles::ADMIN, ..in_group(None) }
}

fn app() -> Standing {
    let tenant_roles = TenantRoles::ADMIN.or(TenantRoles::MODERATOR);
    Standing { is_app: true, tenant_roles, ..in_group(Some(Role::Owner)) }
}

fn allowed(standing: Standing) -> Vec<Action> {
    let actions = Action::ALL.iter().copied();
    actions.filter(|it| needs_conversation(*it) && check(&standing, *it).is_ok()).collect()
}

#[test]
fn a_muted_owner_can_only_read_delete_their_messages_and_leave() {
    use Action::{DeleteOwn, Leave, ListReactors, ManageKeys, Read, ViewDetails};
    assert_eq!(
        allowed(muted_owner()),
        [ViewDetails, Read, ListReactors, ManageKeys, DeleteOwn, Leave]
    );
}

#[test]
fn a_tenant_admin_manages_the_members_of_groups_and_reads_nothing() {
    use Action::{
        AddMembers, AssignRoles, ChangeJoinPolicy, ManagePausedInvites, RemoveAdmins,
        RemoveMembers, ViewDetails,
    };
    let expected = [
        ViewDetails,
        ChangeJoinPolicy,
        ManagePausedInvites,
        AddMembers,
        RemoveMembers,
        RemoveAdmins,
        AssignRoles,
    ];
    assert_eq!(allowed(tenant_admin()), expected);
    assert!(
        allowed(Standing { kind: Some(ConversationKind::Direct), ..tenant_admin() }).is_empty()
    );
    assert!(allowed(in_group(None)).is_empty());
}

#[test]
fn a_blocked_user_can_withdraw_content_but_not_add_any() {
    use Action::{DeleteOwn, Edit, Pin, Post, React, Read, RemoveOwnReaction};
    let kind = Some(ConversationKind::Direct);
    let blocked =
        Standing { kind, counterpart: Counterpart::Blocking, ..in_group(Some(Role::Member)) };
    for action in [Read, DeleteOwn, RemoveOwnReaction] {
        assert_eq!(check(&blocked, action), Ok(()), "{action:?}");
    }
    for action in [Post, Edit, Pin, React] {
        assert_eq!(check(&blocked, action).unwrap_err().code, ErrorCode::Blocked, "{action:?}");
    }
}

#[test]
fn a_direct_conversation_has_no_links_roles_or_settings() {
    use Action::{ChangeAppSettings, Leave, LowerOwnRole, RevokeOwnInvite};
    let direct = |standing| Standing { kind: Some(ConversationKind::Direct), ..standing };
    let member = in_group(Some(Role::Member));
    for (standing, action) in [
        (member, Leave),
        (member, RevokeOwnInvite),
        (member, LowerOwnRole),
        (app(), ChangeAppSettings),
    ] {
        let refused = check(&direct(standing), action).map_err(|it| it.code);
        assert_eq!(refused, Err(ErrorCode::BadRequest), "{action:?}");
    }
}

#[test]
fn tenant_rights_follow_the_roles_and_the_user_of_a_token() {
    for (role, may_erase) in [("tenant_admin", true), ("moderator", false), ("unknown", false)] {
        assert_eq!(check_tenant(&[role], Action::Erase).is_ok(), may_erase, "{role}");
    }
    for (user, is_app) in [("app:", true), ("ann", false)] {
        let actor =
            Actor { tenant: "demo".parse().unwrap(), user: user.parse().unwrap(), device: None };
        assert_eq!(check_app(&actor).is_ok(), is_app, "{user}");
    }
}

#[test]
fn an_archive_has_the_reserved_name_and_no_other_member_or_setting() {
    assert!(archive::is_archive("hearth:archive", 0, &[]));
    assert!(!archive::is_archive("tea", 0, &[]));
    assert!(!archive::is_archive("hearth:archive", 1, &[]));
    assert!(!archive::is_archive("hearth:archive", 0, &[Setting::JoinPolicy(JoinPolicy::Open)]));
}

fn cell(standing: Standing, action: Action) -> &'static str {
    if standing.is_app && action == Action::Join {
        return "Finds, but never joins";
    }
    let usual = Policy::default();
    let may = |policy| check(&Standing { policy, ..standing }, action).is_ok();
    let variants = [
        (Policy { post: PostPolicy::Admins, ..usual }, "If `post_policy` is `all`"),
        (Policy { join: JoinPolicy::Link, ..usual }, "If `join_policy` is `link` or `open`"),
        (Policy { join: JoinPolicy::Open, ..usual }, "If `join_policy` is `open`"),
        (Policy { is_tenant_owned: true, ..usual }, "In the default group"),
        (Policy { is_large: true, ..usual }, "Not in channels and large groups"),
        (Policy { hides_members: true, ..usual }, "Not in channels"),
        (Policy { is_encrypted: true, ..usual }, "Unless encrypted"),
    ];
    let condition = variants.into_iter().find(|(policy, _)| may(*policy) != may(usual));
    condition.map_or(if may(usual) { "Yes" } else { "No" }, |(_, text)| text)
}

fn table(in_conversation: bool, columns: &[(&str, Standing)]) -> String {
    let names: Vec<&str> = columns.iter().map(|(name, _)| *name).collect();
    let mut text =
        format!("| May | {} |\n|{}\n", names.join(" | "), "---|".repeat(names.len() + 1));
    for action in Action::ALL.iter().filter(|it| needs_conversation(**it) == in_conversation) {
        let cells: Vec<&str> = columns.iter().map(|(_, it)| cell(*it, *action)).collect();
        writeln!(text, "| {} | {} |", action.description(), cells.join(" | ")).unwrap();
    }
    text
}

#[test]
fn the_permissions_reference_is_current() {
    let members = [
        ("Member", in_group(Some(Role::Member))),
        ("Admin", in_group(Some(Role::Admin))),
        ("Owner", in_group(Some(Role::Owner))),
        ("Muted, with any role", muted_owner()),
        ("Tenant admin who is not a member", tenant_admin()),
        ("`app:`", app()),
    ];
    let holders = ["Any user", "`moderator`", "`tenant_admin`", "`compliance`"].map(|name| {
        let tenant_roles = TenantRoles::from_names(&[name.trim_matches('`')]);
        (name, Standing { tenant_roles, ..Standing::default() })
    });
    let tables = format!(
        "\n\n## Actions in a conversation\n\n{}\n## Actions in a tenant\n\n{}\n",
        table(true, &members),
        table(false, &[&holders[..], &[("`app:`", app())]].concat())
    );
    let page = std::fs::read_to_string(PAGE).unwrap();
    let mut parts: Vec<&str> = page.split(MARKER).collect();
    if std::env::var_os("HEARTH_BLESS").is_some() {
        parts[1] = &tables;
        std::fs::write(PAGE, parts.join(MARKER)).unwrap();
    }
    assert_eq!(parts[1], tables, "run this test with HEARTH_BLESS=1 to update the page");
}
