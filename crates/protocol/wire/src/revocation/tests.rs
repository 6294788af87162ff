use super::marks::DEVICES_MAX;
use super::*;

fn subject() -> Subject {
    Subject::of(&"demo".parse().unwrap(), &"ann".parse().unwrap())
}

fn device(number: u64) -> DeviceId {
    DeviceId::new(format!("phone-{number}")).unwrap()
}

fn revocation(phone: Option<u64>, before_ms: u64, number: u64) -> TokenRevocation {
    TokenRevocation {
        number,
        ..TokenRevocation::new(subject(), phone.map(device).as_ref(), before_ms)
    }
}

fn revoke(phone: Option<u64>, before_ms: u64) -> Cutoffs {
    revocation(phone, before_ms, UNNUMBERED).into()
}

fn scoped(scope: AccountScope, before_ms: u64) -> Cutoffs {
    TokenRevocation::for_account(subject(), scope, before_ms).into()
}

fn logins(last: u64, active: &[u64]) -> Logins {
    Logins { last, active: active.iter().copied().collect() }
}

#[test]
fn a_removal_covers_one_device_and_a_sign_out_covers_all_earlier_tokens() {
    let cutoffs = revoke(Some(1), 20).merged(Some(&revoke(None, 10)));
    let cutoffs = revoke(Some(1), 5).merged(Some(&cutoffs));
    for (number, user_ms, device_ms, cause) in [
        (Some(1), 19, 19, Some(Cause::DeviceRemoved)),
        (Some(1), 19, 20, None),
        (Some(1), 9, 20, Some(Cause::SignedOut)),
        (Some(2), 10, 10, None),
        (None, 9, 9, Some(Cause::SignedOut)),
        (None, 10, 10, None),
    ] {
        let issued = Issued { device_ms, ..Issued::at(user_ms) };
        assert_eq!(cutoffs.cause(number.map(device).as_ref(), issued), cause, "{issued:?}");
    }
}

#[test]
fn no_time_decides_about_a_credential_that_has_a_generation() {
    for (phone, ts_ms) in [(None, 0), (None, 1_000), (Some(1), 0), (Some(1), 1_000)] {
        let revocation = TokenRevocation { is_remote_removal: true, ..revocation(phone, 500, 7) };
        let cutoffs = Cutoffs::from(revocation);
        for (generation, is_revoked) in
            [(UNNUMBERED, true), (7, true), (cutoffs.generation(), false)]
        {
            let grant = Grant::new(ts_ms, generation, Some(device(1)));
            assert_eq!(cutoffs.revokes(&grant), is_revoked);
            assert_eq!(cutoffs.cause(Some(&device(1)), grant.issued()).is_some(), is_revoked);
        }
    }
}

#[test]
fn a_grant_survives_a_logout_but_not_the_removal_of_its_device_by_another() {
    let remote = |phone, mark| {
        Cutoffs::from(TokenRevocation {
            is_remote_removal: true,
            ..revocation(Some(phone), mark, mark)
        })
    };
    let grant = Grant::new(10, 11, Some(device(1)));
    let logout = Cutoffs::from(revocation(Some(1), 30, 30)).merged(Some(&remote(2, 40)));
    assert!(!logout.revokes(&grant) && !remote(1, 10).revokes(&grant));
    assert!(remote(1, 20).merged(Some(&logout)).revokes(&grant));
    assert!(Cutoffs::from(revocation(None, 11, 11)).revokes(&grant));
}

#[test]
fn a_login_survives_only_if_every_revocation_spares_it() {
    let except = |login_ms, ms| scoped(AccountScope::AllExcept(Some(login_ms)), ms);
    let all = [
        except(1, 3),
        except(1, 5),
        except(2, 5),
        except(4, 7),
        revoke(None, 2),
        scoped(AccountScope::Login(1), 6),
        scoped(AccountScope::Logout(logins(4, &[1, 4])), 0),
        scoped(AccountScope::Password { version: 7, logins: logins(7, &[2, 4, 6]) }, 0),
    ];
    for ms in 0..9 {
        let is_revoked = |it: &Cutoffs| it.cause(None, Issued::at(ms).or_unnumbered()).is_some();
        for a in &all {
            for b in &all {
                assert_eq!(is_revoked(&a.clone().merged(Some(b))), is_revoked(a) || is_revoked(b));
            }
        }
    }
}

#[test]
fn an_entry_of_an_earlier_release_keeps_its_meaning() {
    let hash = device_hash(&subject(), &device(1));
    let stored = serde_json::json!({
        "subject": subject(), "user_ms": 50, "all_devices_ms": 0, "spared_ms": 20,
        "devices": {&hash: 80, format!("remote:{hash}"): 80}, "remote_removal_ms": 80,
        "logouts": [[70, 60]],
    });
    let cutoffs: Cutoffs = serde_json::from_value(stored).unwrap();
    for (phone, started_ms, cause, is_paused) in [
        (2, 10, Some(Cause::SignedOut), true),
        (2, 20, None, false),
        (2, 60, Some(Cause::LoginEnded), false),
        (1, 79, Some(Cause::DeviceRemoved), true),
        (1, 80, None, false),
    ] {
        let issued = Issued::at(started_ms).or_unnumbered();
        assert_eq!(cutoffs.cause(Some(&device(phone)), issued), cause);
        let grant = serde_json::json!({"issued_ms": started_ms, "device_id": device(phone)});
        assert_eq!(cutoffs.revokes(&serde_json::from_value(grant).unwrap()), is_paused);
    }
    assert!(!cutoffs.revokes(&Grant::new(0, cutoffs.generation(), Some(device(1)))));
}

#[test]
fn further_removals_neither_grow_the_record_nor_revive_a_token() {
    let last = DEVICES_MAX as u64 + 10;
    let add = |all: Cutoffs, it| all.merged(Some(&revocation(Some(it), it, it).into()));
    let cutoffs = (1..=last).fold(revoke(None, 0), add);
    assert_eq!([cutoffs.times.devices.len(), cutoffs.numbers.devices.len()], [DEVICES_MAX; 2]);
    assert!((1..=last).all(|number| cutoffs.removed_ms(&device(number)) >= number));
    assert_eq!(cutoffs.removed_ms(&device(0)), 10);
}
