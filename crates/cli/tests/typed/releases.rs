//! Takes a cluster through a change of its limits, a refused switch, and a release with a pause and
//! its way back.

use coracle::typed::{Client, Refusal};

use crate::members::{Members, until};
use crate::service::Orders;

type Shop = Client<Orders>;

pub(crate) fn run() {
    let mut members = Members::new();
    (0..3).for_each(|id| members.start(id, "orders"));
    let client = members.connect();
    change_limits(&mut members, &client);
    refuse_switch(&mut members, &client);
    drop(client);
    pause_and_go_back(&mut members);
}

/// Runs a command for the member that leads.
fn on_leader(members: &Members, command: &str, options: &str) -> Result<String, String> {
    members.tool(format!("{command} node{} {options}", members.leader()).trim_end())
}

/// Sends 20 commands with new keys, and returns how many are executed.
fn send_keys(client: &Shop, round: u32) -> usize {
    let results = (0..20).map(|key| client.execute_once(format!("{round}-{key}"), &()));
    results
        .filter(|it| it.is_ok() || *it != Err(Refusal::KeysFull.into()))
        .map(Result::unwrap)
        .count()
}

fn change_limits(members: &mut Members, client: &Shop) {
    let executed = send_keys(client, 0);
    assert!((1..20).contains(&executed), "{executed}");
    assert!((3500..=3600).contains(&client.key_wait().unwrap().as_secs()));
    let lines = [&format!("table      orders: {executed} rows"), "\nmemory     ", "uses 100 %"];
    until(|| {
        members.tool("describe node0").is_ok_and(|it| lines.iter().all(|line| it.contains(line)))
    });
    until(|| members.log(0).contains("KEYS_FILLING"));
    assert!(members.remotely("limits").unwrap().starts_with("key_bytes=2k\nkey_time=1h\n"));
    let nonsense = members.remotely("limits --set key_bytes=0").unwrap_err();
    assert!(nonsense.contains("key_bytes=0") && nonsense.contains("from 1k"), "{nonsense}");
    assert!(members.remotely("limits --set key_bytes=6g").unwrap().contains("key_bytes=6g"));
    assert_eq!(send_keys(client, 1), 20);
    assert!(on_leader(members, "limits", "--set key_bytes=1k").unwrap().contains("key_bytes=1k"));
    assert_eq!(send_keys(client, 2), 0);
    (0..3).for_each(|id| members.restart(id, "roomy"));
    let both = "key_bytes=1k (set by an operator; the program has 1m)";
    until(|| members.tool("limits node0").unwrap().contains(both));
    assert_eq!(send_keys(client, 2), 0);
    assert!(members.remotely("limits --set key_bytes=default").unwrap().contains("key_bytes=1m\n"));
    assert_eq!(client.query(&()), Ok((executed + 20, 1)));
    assert_eq!(send_keys(client, 3), 20);
    println!("limits were changed by an operator and by a program");
}

fn rehearse_on_files(members: &Members, program: &str) -> Result<String, String> {
    let file = std::env::current_exe().unwrap().display().to_string();
    members.tool_with(program, &format!("replay node1 --switch --program {file}"))
}

fn refuse_switch(members: &mut Members, client: &Shop) {
    let before = client.query(&());
    let is_explained =
        |text: &str| text.contains("orders: row 1") && text.contains("[\"orders.code\"]");
    let on_files = rehearse_on_files(members, "lossy").unwrap_err();
    assert!(is_explained(&on_files), "{on_files}");
    let careless = rehearse_on_files(members, "careless").unwrap_err();
    assert!(
        careless.contains("cannot replay the log") && careless.contains("at log position"),
        "{careless}"
    );
    assert!(rehearse_on_files(members, "dropping").unwrap().ends_with("rules 2 succeeds\n"));
    (0..3).for_each(|id| members.restart(id, "lossy"));
    until(|| is_explained(&members.remotely("rules --switch 2").unwrap_err()));
    until(|| is_explained(&on_leader(members, "rules", "--switch 2").unwrap_err()));
    (0..3).for_each(|id| members.restart(id, "roomy"));
    assert_eq!(client.query(&()), before);
    println!("a lossy switch was refused, and the earlier program has come back");
}

fn shut_down(members: &mut Members) {
    until(|| members.remotely("shutdown").is_ok());
    (0..3).for_each(|id| members.await_end(id));
}

fn start_all(members: &mut Members, program: &str) -> Shop {
    (0..3).for_each(|id| members.start(id, program));
    until(|| (0..3).all(|id| members.tool(&format!("describe node{id} --check")).is_ok()));
    members.connect()
}

fn pause_and_go_back(members: &mut Members) {
    let (count, _) = members.connect::<Orders>().query(&()).unwrap();
    shut_down(members);
    assert!(rehearse_on_files(members, "fees").unwrap().contains("with a pause converts"));
    assert_eq!(start_all(members, "fees").execute(&()), Ok((count + 1, 2)));
    until(|| (0..3).any(|id| members.log(id).contains("SNAPSHOT_COPIED")));
    members.wipe(2);
    members.restart(2, "fees");
    shut_down(members);
    for id in 0..3 {
        members.start(id, "roomy");
        let line = members.await_failure(id);
        assert!(line.contains("--values orders.fee`"), "{line}");
        let command = crate::command_in(&line).replace("PLACE", &format!("node{id}"));
        assert!(members.tool(&command.replace("orders.fee", "orders.code")).is_err());
        members.tool(&command).unwrap();
    }
    assert_eq!(start_all(members, "roomy").execute(&()), Ok((count + 2, 1)));
    println!("a field was added with a pause, and taken back");
}
