//! Turns a request to change a group's members into the actions that it needs and its effect.
//!
//! A change is applied atomically. The members of direct conversations and user streams never
//! change.

use std::collections::{BTreeMap, BTreeSet};

use wire::change::{Authority, MembersChanged, Role};
use wire::command::Refusal;
use wire::limits::{CHANNEL_MEMBERS, GROUP_MEMBERS, MEMBERS_PER_CHANGE};
use wire::{ConversationKind, ErrorCode, UserId};

use crate::rights::{self, Action, Standing};

#[derive(Clone, Copy, Debug)]
pub struct MembershipRequest<'a> {
    /// Users to add.
    pub add: &'a [UserId],
    /// Users to remove.
    pub remove: &'a [UserId],
    /// Roles to assign. May include users added by the same change.
    pub roles: &'a [(UserId, Role)],
}

/// Checks that `by` may make a membership request, and returns the part of it that changes
/// anything. Returns `None` if the request has no effect.
///
/// # Errors
/// Returns `not_a_member`, `forbidden` or `too_large`, or `bad_request` if the request contradicts
/// itself or would leave the members without an owner.
pub fn change_members<M>(
    members: &BTreeMap<UserId, M>,
    role_of: impl Fn(&M) -> Role,
    by: &UserId,
    standing: &Standing,
    request: MembershipRequest<'_>,
    head_seq: u64,
) -> Result<Option<MembersChanged>, Refusal> {
    let user_count = request.add.len() + request.remove.len() + request.roles.len();
    if user_count == 0 {
        return Err(Refusal::new(
            ErrorCode::BadRequest,
            "the request lists no user to add, remove or assign a role to",
        ));
    }
    if user_count > MEMBERS_PER_CHANGE {
        return Err(Refusal::new(
            ErrorCode::TooLarge,
            format!("the request lists more than {MEMBERS_PER_CHANGE} users"),
        ));
    }
    let add: BTreeSet<&UserId> = request.add.iter().collect();
    let remove: BTreeSet<&UserId> = request.remove.iter().collect();
    let mut roles = BTreeMap::new();
    for (user, role) in request.roles {
        if *roles.entry(user).or_insert(*role) != *role {
            return Err(contradiction());
        }
    }
    if remove.iter().any(|user| add.contains(user) || roles.contains_key(user)) {
        return Err(contradiction());
    }
    check_permissions(members, &role_of, by, standing, &add, &remove, &roles)?;

    let mut changed = MembersChanged {
        by: by.clone(),
        added: add
            .iter()
            .filter(|user| !members.contains_key(**user))
            .map(|&user| (user.clone(), roles.get(user).copied().unwrap_or(Role::Member)))
            .collect(),
        removed: remove
            .iter()
            .filter(|user| members.contains_key(**user))
            .map(|&user| user.clone())
            .collect(),
        roles: roles
            .iter()
            .filter(|(user, role)| {
                members.get(**user).is_some_and(|member| role_of(member) != **role)
            })
            .map(|(&user, &role)| (user.clone(), role))
            .collect(),
        head_seq,
        member_count: 0,
        invite: None,
        authority: standing.authority,
        restated: Vec::new(),
        recovered_from: None,
        restriction: None,
    };
    let count = members.len() + changed.added.len() - changed.removed.len();
    changed.member_count = u32::try_from(count).unwrap_or(u32::MAX);
    if changed.added.is_empty() && changed.removed.is_empty() && changed.roles.is_empty() {
        return Ok(None);
    }
    // A restored group may be full before the removals that made room have been repeated.
    if !changed.added.is_empty() && standing.authority != Authority::Restore {
        check_size(standing.kind.unwrap_or(ConversationKind::Group), count)?;
    }
    if standing.authority == Authority::Member
        && !standing.is_app
        && !standing.policy.is_tenant_owned
    {
        check_owner_remains(members, &role_of, &changed)?;
    }
    Ok(Some(changed))
}

/// Returns the users who are not members after the change at `ver`, each with the
/// [`removed_ver`](crate::projection::MemberRow::removed_ver) to record. A ban replaces an earlier
/// removal, so that the user can return by any link once the ban ends.
pub(crate) fn departures(
    changed: &MembersChanged,
    ver: u64,
) -> impl Iterator<Item = (&UserId, u64)> {
    let banned = changed.banned();
    let removed = changed.removed.iter().filter(move |user| Some(*user) != banned);
    let removed = removed.map(move |user| (user, if *user == changed.by { 0 } else { ver }));
    removed.chain(banned.map(|user| (user, 0)))
}

/// Checks the member limit of a group or channel.
pub(crate) fn check_size(kind: ConversationKind, members: usize) -> Result<(), Refusal> {
    let is_channel = kind == ConversationKind::Channel;
    let (noun, limit) =
        if is_channel { ("channel", CHANNEL_MEMBERS) } else { ("group", GROUP_MEMBERS) };
    if members > limit {
        return Err(Refusal::new(
            ErrorCode::TooLarge,
            format!("a {noun} has at most {limit} members"),
        ));
    }
    Ok(())
}

fn check_permissions<M>(
    members: &BTreeMap<UserId, M>,
    role_of: &impl Fn(&M) -> Role,
    by: &UserId,
    standing: &Standing,
    add: &BTreeSet<&UserId>,
    remove: &BTreeSet<&UserId>,
    roles: &BTreeMap<&UserId, Role>,
) -> Result<(), Refusal> {
    let may = |action| rights::check(standing, action);
    if !add.is_empty() {
        may(Action::AddMembers)?;
    }
    for user in remove {
        if *user == by && may(Action::Leave).is_ok() {
            continue;
        }
        // This comes first, or the error would reveal a channel's admins to a reader.
        may(Action::RemoveMembers)?;
        if members.get(*user).map(role_of) > Some(Role::Member) {
            may(Action::RemoveAdmins)?;
        }
    }
    for (user, role) in roles {
        let current = members.get(*user).map(role_of);
        let is_default = current.is_none() && add.contains(user) && *role == Role::Member;
        let steps_down = *user == by && Some(*role) <= current;
        if is_default || (steps_down && may(Action::LowerOwnRole).is_ok()) {
            continue;
        }
        // This comes first, or the error would reveal a channel's members to a reader.
        may(Action::AssignRoles)?;
        if current.is_none() && !add.contains(user) {
            let message = "cannot assign a role to a user who is not a member";
            return Err(Refusal::new(ErrorCode::BadRequest, message));
        }
    }
    Ok(())
}

fn check_owner_remains<M>(
    members: &BTreeMap<UserId, M>,
    role_of: &impl Fn(&M) -> Role,
    changed: &MembersChanged,
) -> Result<(), Refusal> {
    let mut affected = changed.removed.iter().chain(changed.roles.iter().map(|(user, _)| user));
    if !affected.any(|user| members.get(user).map(role_of) == Some(Role::Owner)) {
        return Ok(());
    }
    let owner_added =
        changed.added.iter().chain(&changed.roles).any(|(_, role)| *role == Role::Owner);
    let owner_remains = || {
        members.iter().any(|(user, member)| {
            role_of(member) == Role::Owner
                && changed.removed.binary_search(user).is_err()
                && changed.roles.binary_search_by(|(other, _)| other.cmp(user)).is_err()
        })
    };
    if changed.member_count > 0 && !owner_added && !owner_remains() {
        return Err(Refusal::new(ErrorCode::BadRequest, "would leave the group without an owner"));
    }
    Ok(())
}

fn contradiction() -> Refusal {
    Refusal::new(
        ErrorCode::BadRequest,
        "the request contains conflicting changes for the same user",
    )
}

#[cfg(test)]
mod tests {
    use wire::ConversationKind::Group;

    use super::*;

    fn user(name: &str) -> UserId {
        UserId::new(name).unwrap()
    }

    fn users(names: &str) -> Vec<UserId> {
        names.split_whitespace().map(user).collect()
    }

    /// Returns a group in which `ann` is the owner, `bob` is an admin, and `cat` and `dan` are
    /// members.
    fn group() -> BTreeMap<UserId, Role> {
        [("ann", Role::Owner), ("bob", Role::Admin), ("cat", Role::Member), ("dan", Role::Member)]
            .map(|(name, role)| (user(name), role))
            .into()
    }

    fn standing(role: Option<Role>) -> Standing {
        Standing { kind: Some(Group), role, ..Standing::default() }
    }

    fn request(
        by: &str,
        add: &str,
        remove: &str,
        roles: &[(&str, Role)],
    ) -> Result<Option<MembersChanged>, ErrorCode> {
        let roles: Vec<_> = roles.iter().map(|&(name, role)| (user(name), role)).collect();
        let request = MembershipRequest { add: &users(add), remove: &users(remove), roles: &roles };
        let standing = standing(group().get(&user(by)).copied());
        change_members(&group(), |role| *role, &user(by), &standing, request, 9)
            .map_err(|refusal| refusal.code)
    }

    #[test]
    fn the_permission_table_is_enforced() {
        use Role::{Admin, Member, Owner};
        let forbidden =
            |result: Result<_, ErrorCode>| assert_eq!(result, Err(ErrorCode::Forbidden));
        let permitted =
            |result: Result<Option<MembersChanged>, ErrorCode>| assert!(result.unwrap().is_some());
        forbidden(request("cat", "eve", "", &[]));
        forbidden(request("cat", "ann", "", &[]));
        permitted(request("bob", "eve", "", &[]));
        permitted(request("ann", "eve", "", &[]));

        forbidden(request("cat", "", "dan", &[]));
        permitted(request("bob", "", "dan", &[]));
        forbidden(request("bob", "", "ann", &[]));
        permitted(request("ann", "", "bob", &[]));
        permitted(request("cat", "", "cat", &[]));
        permitted(request("bob", "", "bob", &[]));

        forbidden(request("cat", "", "", &[("cat", Admin)]));
        forbidden(request("bob", "", "", &[("cat", Admin)]));
        forbidden(request("bob", "", "", &[("bob", Owner)]));
        forbidden(request("bob", "eve", "", &[("eve", Admin)]));
        permitted(request("bob", "eve", "", &[("eve", Member)]));
        permitted(request("bob", "", "", &[("bob", Member)]));
        permitted(request("ann", "", "", &[("cat", Admin), ("bob", Owner)]));
        permitted(request("ann", "eve", "", &[("eve", Owner)]));
    }

    #[test]
    fn a_non_member_cannot_change_the_members() {
        assert_eq!(request("eve", "eve", "", &[]), Err(ErrorCode::NotAMember));
        assert_eq!(request("eve", "", "eve", &[]), Err(ErrorCode::NotAMember));
    }

    #[test]
    fn only_effective_changes_are_reported_and_they_are_sorted() {
        let changed = request(
            "ann",
            "fay eve cat eve",
            "dan zed",
            &[("bob", Role::Admin), ("cat", Role::Admin)],
        );
        let changed = changed.unwrap().unwrap();
        assert_eq!(changed.added, [(user("eve"), Role::Member), (user("fay"), Role::Member)]);
        assert_eq!(changed.removed, users("dan"));
        assert_eq!(changed.roles, [(user("cat"), Role::Admin)]);
        assert_eq!((changed.by, changed.head_seq), (user("ann"), 9));
        assert_eq!(
            request("ann", "cat", "zed", &[("bob", Role::Admin)]),
            Ok(None),
            "the request changes nothing"
        );
    }

    #[test]
    fn the_last_owner_must_name_a_successor() {
        let bad = Err(ErrorCode::BadRequest);
        assert_eq!(request("ann", "", "ann", &[]), bad);
        assert_eq!(request("ann", "", "", &[("ann", Role::Member)]), bad);
        assert!(request("ann", "", "ann", &[("bob", Role::Owner)]).is_ok());
        assert!(request("ann", "", "", &[("ann", Role::Member), ("bob", Role::Owner)]).is_ok());
        assert!(request("ann", "eve", "ann", &[("eve", Role::Owner)]).is_ok());
        assert!(request("ann", "", "ann bob cat dan", &[]).is_ok(), "nobody is left");
    }

    #[test]
    fn contradictory_requests_and_roles_for_non_members_are_rejected() {
        let bad = Err(ErrorCode::BadRequest);
        assert_eq!(request("ann", "", "", &[]), bad);
        assert_eq!(request("ann", "eve", "eve", &[]), bad);
        assert_eq!(request("ann", "", "bob", &[("bob", Role::Member)]), bad);
        assert_eq!(request("ann", "", "", &[("bob", Role::Member), ("bob", Role::Owner)]), bad);
        assert_eq!(request("ann", "", "", &[("eve", Role::Admin)]), bad);
    }

    #[test]
    fn the_sizes_of_changes_and_groups_are_limited() {
        let many = (0..MEMBERS_PER_CHANGE + 1).map(|n| format!("u{n} ")).collect::<String>();
        assert_eq!(request("ann", &many, "", &[]), Err(ErrorCode::TooLarge));
        let full: BTreeMap<_, _> =
            (0..GROUP_MEMBERS).map(|n| (user(&format!("u{n}")), Role::Owner)).collect();
        let add = |add: &str, remove: &str| {
            let wish = MembershipRequest { add: &users(add), remove: &users(remove), roles: &[] };
            change_members(&full, |role| *role, &user("u0"), &standing(Some(Role::Owner)), wish, 0)
                .map_err(|refusal| refusal.code)
        };
        assert_eq!(add("eve", ""), Err(ErrorCode::TooLarge));
        assert!(add("eve", "u1").is_ok());
    }
}
