//! An operator's requests to a member, which [`ClusterControl`] writes to a counter of the member's
//! driver. The test runs no member: a client of the driver creates the counters of a member.

use std::path::PathBuf;

use cluster::counters::Gauge;
use consensus::Toggle;
use coracle::cluster_control::{ClusterControl, RequestError};
use coracle::prelude::*;
use wire::cluster::Role;

#[test]
fn a_request_changes_the_toggle_only_if_the_member_accepts_it() {
    let name = format!("coracle-control-{}", std::process::id());
    let directory: PathBuf = std::env::temp_dir().join(name);
    let driver = Driver::launch(driver::Config::at(&directory)).unwrap();
    let control = ClusterControl::open(&directory, 3).unwrap();
    let ask = |request| control.ask(request, os::clock::now());
    assert!(matches!(ask(Toggle::Snapshot), Err(RequestError::NoMember(3))));

    let config = client::Config { directory: directory.clone(), ..client::Config::default() };
    let client = Client::connect(config).unwrap();
    let add = |gauge: Gauge, cluster_id: i32| {
        let key = cluster_id.to_le_bytes();
        client.add_counter(gauge.type_id(), &key, "a counter").wait().unwrap()
    };
    let mut other_toggle = add(Gauge::ControlToggle, 4);
    other_toggle.set(Toggle::Neutral as i64);
    assert!(matches!(ask(Toggle::Snapshot), Err(RequestError::NoMember(3))));

    // New counters are 0: the toggle is inactive, and the role is that of a follower.
    let (mut toggle, mut role) = (add(Gauge::ControlToggle, 3), add(Gauge::NodeRole, 3));
    let error = ask(Toggle::Snapshot).unwrap_err().to_string();
    assert!(error.starts_with("this member is not an active leader: its role is follower; "));
    toggle.set(Toggle::Neutral as i64);
    role.set(2);
    assert_eq!(control.role(), Some(Role::Leader));
    assert_eq!(ask(Toggle::Resume).unwrap_err().to_string(), "the cluster is not suspended");
    assert_eq!(toggle.get(), Toggle::Neutral as i64);
    ask(Toggle::Snapshot).unwrap();
    assert_eq!(toggle.get(), Toggle::Snapshot as i64);
    assert!(matches!(ask(Toggle::Shutdown), Err(RequestError::Busy)));
    toggle.set(Toggle::Suspend as i64);
    let error = ask(Toggle::Snapshot).unwrap_err();
    assert!(matches!(&error, RequestError::Suspended));
    assert_eq!(error.to_string(), "the cluster is suspended: resume it first");
    ask(Toggle::Resume).unwrap();
    assert_eq!(toggle.get(), Toggle::Resume as i64);
    assert_eq!(other_toggle.get(), Toggle::Neutral as i64);

    client.close();
    driver.close().unwrap();
    assert!(matches!(ask(Toggle::Abort), Err(RequestError::Dead(_))));
    std::fs::remove_dir_all(&directory).unwrap();
}

#[test]
fn a_driver_whose_process_was_killed_is_not_alive_although_its_last_heartbeat_is_new() {
    let name = format!("coracle-killed-{}", std::process::id());
    let directory: PathBuf = std::env::temp_dir().join(name);
    let driver = Driver::launch(driver::Config::at(&directory)).unwrap();
    let is_alive = |path| ClusterControl::open(path, 0).unwrap().is_alive(os::clock::now());
    assert!(is_alive(&directory));

    // What remains of a killed driver: its files, and a lock that nobody holds.
    let remains = directory.with_extension("remains");
    std::fs::create_dir_all(&remains).unwrap();
    std::fs::copy(directory.join("cnc.dat"), remains.join("cnc.dat")).unwrap();
    assert!(is_alive(&remains), "a driver of Aeron has no lock file");
    std::fs::write(remains.join(driver::LOCK_FILE_NAME), []).unwrap();
    assert!(!is_alive(&remains));

    driver.close().unwrap();
    std::fs::remove_dir_all(&directory).unwrap();
    std::fs::remove_dir_all(&remains).unwrap();
}
