use net::{Conditions, MemoryNet};
use store::simulated::{Crash, FaultProfile, Simulated, SimulatedOptions};
use tokio::time::sleep;

use super::*;

#[tokio::test(start_paused = true)]
async fn a_core_that_cannot_step_down_is_not_ready_after_a_stall_of_ten_seconds() {
    let text = include_str!("../../../../../topology/worlds/one-region.toml");
    let world = Arc::new(World::parse(text).unwrap());
    let id: NodeId = "r1/core/1".parse().unwrap();
    let store = Simulated::new(SimulatedOptions {
        seed: 1,
        regions: vec![id.region],
        zones: vec![(world.zones[0].id, vec![id.region])],
        fault_profile: FaultProfile::calm(),
        sync_all: true,
    });
    let identity = mesh::MeshCa::create().unwrap().issue(&id).unwrap();
    let net = Arc::new(MemoryNet::new(Conditions::new(0), 1));
    let options = MeshOptions::new(id.clone(), identity, ([127, 0, 0, 1], 0).into(), net);
    let (mesh, region) = (Mesh::start(options).unwrap(), id.region);
    let options =
        CoreOptions::new(id.clone(), world, mesh.clone(), store.store(region), Default::default());
    let component = Component::Core(Core::start(options));
    let node = Node { id, mesh, component, services: None, runtime: Handle::current() };
    sleep(Duration::from_secs(10)).await;
    assert_eq!(node.problems(), [""; 0]);

    store.crash(region, Crash::Process);
    sleep(Duration::from_secs(10)).await;
    let problems = node.problems().join("\n");
    assert!(!node.has_stepped_down());
    assert!(problems.starts_with("writes have stalled on"), "{problems}");
    assert!(problems.contains(" s for the store to confirm a commit"), "{problems}");

    store.restart(region);
    sleep(Duration::from_secs(10)).await;
    assert_eq!(node.problems(), [""; 0]);
}
