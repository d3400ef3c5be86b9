//! Scenarios of what members and copies know after changes: docs/operating/membership.md.

use cluster::control::Request;
use cluster_client::{
    AnnouncedEndpoints, ClusterClient, FixedCredentials, QueryClient, QueryOptions,
};
use consensus::MemberChange::{self, Add, Remove};
use consensus::MemberId;

use super::backup::await_new_completion;
use super::script::Script;

/// The row of `id` in the table of `member`, without the id; empty if there is none.
fn row(script: &mut Script, member: usize, id: usize) -> String {
    let table = script.operate(member, Request::Members).unwrap().map(|it| it.text);
    let (table, start) = (table.unwrap_or_default(), format!("{id} "));
    let row = table.lines().find_map(|it| it.strip_prefix(&start)).unwrap_or_default();
    row.split_whitespace().collect::<Vec<_>>().join(" ")
}

#[track_caller]
fn await_row(script: &mut Script, member: usize, id: usize, start: &str) {
    script.until(start, |it| row(it, member, id).starts_with(start));
}

/// Repeats the request until the log has the change.
#[track_caller]
fn request(script: &mut Script, change: fn(MemberId) -> MemberChange, id: usize) {
    let request = Request::ChangeMembers(change(MemberId(id.try_into().unwrap())));
    script.until("an accepted change", |it| {
        let leader = it.leader();
        it.operate(leader, request).unwrap().is_ok()
    });
}

fn grow_to_three(script: &mut Script) {
    for id in [1, 2] {
        request(script, Add, id);
        await_row(script, 0, id, "voter");
    }
}

#[test]
fn a_member_that_is_added_after_a_removal_is_shown_as_it_is() {
    let mut script = Script::serving(1, 4, "resizes yes\nlisted 3");
    let stays = script.leader();
    let gone = (stays + 1) % 3;
    request(&mut script, Remove, gone);
    await_row(&mut script, gone, gone, "unlisted idle");
    script.until("a shorter list", |it| row(it, stays, gone).is_empty());
    script.run(2_000);
    script.pause(3, 5_000);
    request(&mut script, Add, 3);
    script.run(2_000);
    let leader = script.leader();
    assert!(row(&mut script, leader, 3).starts_with("joining unheard"));
    await_row(&mut script, stays, 3, "voter sound");
    script.kill(3);
    await_row(&mut script, stays, 3, "voter unheard");
    assert!(row(&mut script, gone, stays).starts_with("voter unknown"));
    script.finish();
}

#[test]
fn a_member_that_is_added_again_while_it_leaves_has_to_join() {
    let mut script = Script::serving(2, 4, "resizes yes\nlisted 3");
    script.run(2_000);
    script.kill(3);
    [Add, Remove, Add].into_iter().for_each(|change| request(&mut script, change, 3));
    script.run(2_000);
    let leader = script.leader();
    assert!(row(&mut script, leader, 3).starts_with("joining"));
}

#[test]
fn the_list_has_the_endpoint_of_the_machine_that_has_replaced_a_member() {
    let mut script = Script::serving(3, 3, "");
    let (old, host) = (row(&mut script, 0, 2), script.add_machine());
    script.kill(2);
    script.move_member(2, host);
    script.start(2);
    let new = format!(" 10.0.0.{}:", host.0 + 1);
    assert!(old.contains(" 10.0.0.3:"), "{old}");
    script.until("the new endpoint", |it| row(it, 0, 2).contains(&new));
}

#[test]
fn a_client_that_listed_the_only_member_sends_its_first_queries_to_the_added_ones_too() {
    let mut script = Script::serving(5, 3, "resizes yes\nlisted 1");
    let (mut config, announced) = (script.client_config(), AnnouncedEndpoints::default());
    config.ingress_endpoints = config.ingress_endpoints.split(',').next().unwrap().to_string();
    let (transport, none) = (script.transport(), || Box::new(FixedCredentials(Vec::new())));
    let client = ClusterClient::connect(config.clone(), none(), transport, script.now());
    script.run_client(&mut cluster_client::sharing_endpoints(client, &announced), 500);
    grow_to_three(&mut script);
    let (transport, options) = (script.transport(), QueryOptions::new(1));
    let reader = QueryClient::connect(&config, options, none(), transport, script.now());
    let mut reader = cluster_client::queries_sharing_endpoints(reader.unwrap(), &announced);
    script.query(&mut reader, b"count").unwrap();
    script.kill(0);
    script.query(&mut reader, b"count").unwrap();
}

#[test]
fn a_copy_that_was_given_the_only_member_follows_the_added_ones() {
    for kind in ["backup", "standby"] {
        let mut script = Script::serving(4, 3, &format!("resizes yes\nlisted 1\ncopy {kind}"));
        script.start_backup();
        await_new_completion(&mut script);
        grow_to_three(&mut script);
        await_new_completion(&mut script);
        script.kill(0);
        await_new_completion(&mut script);
        script.start_backup();
        script.run(100);
        await_new_completion(&mut script);
    }
}
