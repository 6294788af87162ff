//! World files.

use topology::World;
use topology::world::SHIPPED;
use wire::UserId;

fuzz!(SHIPPED.map(|(_, text)| text), |input| {
    let Ok(text) = str::from_utf8(input) else { return };
    match World::parse(text) {
        Ok(world) => check_invariants(&world),
        Err(mistakes) => {
            let lines = 1..=text.split('\n').count();
            assert!(!mistakes.0.is_empty());
            assert!(mistakes.0.iter().all(|mistake| lines.contains(&mistake.line)), "{mistakes}");
        }
    }
});

/// Checks the invariants that users of a parsed world rely on.
fn check_invariants(world: &World) {
    let user = UserId::new("ann").expect("a user");
    for tenant in &world.tenants {
        let stream = world.user_stream_id(&tenant.id, &user).expect("a tenant has a zone");
        assert!(world.has_shard(&stream.shard), "{stream}");
    }
    for zone in &world.zones {
        assert!(zone.regions.iter().all(|region| world.region(*region).is_some()));
    }
}
