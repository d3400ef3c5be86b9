//! Commands that read the counters of a running member, or send it requests.

use client::{Config, CounterTypeId, FragmentAssembler, OfferError};
use cluster::control::Request;
use cluster::counters::Gauge;
use consensus::{ElectionState, Toggle};
use coracle::{Client, Wait as _};
use host::cluster_control::{ClusterControl, RequestError, role_name, toggle_name};
use memory::counters::Counter;
use runtime::utc::utc;
use runtime::{Nanos, Now};
use serde_json::{Value, json};
use wire::cluster::Role;
use wire::cluster::operator::Outcome;
use wire::cluster::service::{
    ClusterMember, ClusterMembersExtendedResponse, ClusterMembersQuery, ToService,
};
use wire::counters::state;
use wire::message::Message as _;
use wire::position::StreamId;

use crate::control::Answer;
use crate::inspect::describe;
use crate::inspect::member::{Member, MemberSelector};
use crate::terminal::output::{NegativeResult, Report, printable};
use crate::{Failure, control};

/// How often to check for an answer.
const POLL_INTERVAL: Nanos = Nanos::from_millis(1);
/// Time within which a running member writes its next heartbeat: members write one every second.
const HEARTBEAT_TIMEOUT: Nanos = Nanos::from_secs(3);
/// How often to check for that heartbeat.
const HEARTBEAT_POLL_INTERVAL: Nanos = Nanos::from_millis(50);
/// Type of the counter with the time of a backup's next query.
const BACKUP_QUERY_TYPE: CounterTypeId = CounterTypeId(210);
/// Value of the node control toggle while it holds no command.
const NEUTRAL: i64 = 1;
/// Command of the node control toggle: validate `recording.log`.
const VALIDATE: i64 = 3;

/// Prints what files and counters show about a member.
pub(super) fn describe(member: &Member, now: Now, report: &mut Report<'_>) -> Result<(), Failure> {
    let status = member.status(now);
    let consensus = status.consensus();
    let mark = member.mark.as_ref();
    let json = json!({
        "member_id": mark.map(|mark| mark.member_id),
        "cluster_id": member.cluster_id,
        "process_id": mark.map(|mark| mark.process_id),
        "start_time": mark.map(|mark| utc(mark.start_ms)),
        "is_running": status.driver.is_running && !member.is_stopped(now),
        "cluster_directory": member.cluster_directory.as_ref().map(|path| path.to_string_lossy()),
        "aeron_directory": member.aeron_directory.to_string_lossy(),
        "role": consensus.map(|it| &it.role),
        "module_state": consensus.map(|it| &it.module_state),
        "election_state": consensus.map(|it| &it.election_state),
        "control_toggle": consensus.map(|it| &it.control_toggle),
        "leadership_term_id": consensus.map(|it| &it.leadership_term_id),
        "commit_position": consensus.map(|it| &it.commit_position),
        "election_count": consensus.map(|it| &it.election_count),
        "snapshot_count": consensus.map(|it| &it.snapshot_count),
        "error_count": consensus.map(|it| &it.error_count),
        "timed_out_client_count": consensus.map(|it| &it.timed_out_client_count),
    });
    report.write(&json, describe::description(member, now)?.trim_end())
}

/// Prints whether the member leads the cluster. The answer is no until the election of a new leader
/// has closed.
///
/// # Errors
/// [`NegativeResult`] if the member does not lead the cluster, or is not running.
pub(super) fn is_leader(
    selector: &MemberSelector,
    now: Now,
    report: &mut Report<'_>,
) -> Result<(), Failure> {
    let member = selector.find()?;
    let control = ClusterControl::open(&member.aeron_directory, member.cluster_id).ok();
    let control = control.filter(|control| control.is_alive(now) && !has_died(&member, selector));
    let role = control.as_ref().and_then(ClusterControl::role);
    let election = control.as_ref().and_then(|control| control.value(Gauge::ElectionState));
    let is_leader = role == Some(Role::Leader) && election == Some(ElectionState::Closed as i64);
    let role = role.map(role_name);
    let text = if is_leader {
        "this member leads the cluster".to_string()
    } else {
        let role = role.as_deref().unwrap_or("not running");
        format!(
            "this member is not the leader, or its election is not complete: its role is {role}"
        )
    };
    report.write(&json!({"is_leader": is_leader, "role": role}), &text)?;
    if is_leader { Ok(()) } else { Err(NegativeResult.into()) }
}

/// Whether the process of the consensus module has ended. The counters do not show that at once if
/// the module is Aeron's, or if its driver runs in another process. May wait up to
/// [`HEARTBEAT_TIMEOUT`].
fn has_died(member: &Member, selector: &MemberSelector) -> bool {
    let Some(mark) = &member.mark else { return false };
    let status = std::fs::read_to_string(format!("/proc/{}/stat", mark.process_id));
    // State Z: the process has ended, but its parent has not noticed that yet.
    if status.is_ok_and(|status| !status.contains(") Z ")) {
        return false;
    }
    // No live process has this id. But the member may run in a container, where process ids differ
    // from those seen here. So check whether its heartbeat still changes.
    let deadline = os::clock::now().mono + HEARTBEAT_TIMEOUT;
    while os::clock::now().mono < deadline {
        match selector.find().ok().and_then(|member| member.mark) {
            Some(new) if new.activity_ms == mark.activity_ms && new.activity_ms != -1 => {}
            new => return new.is_none_or(|new| new.activity_ms == -1),
        }
        os::thread::sleep(HEARTBEAT_POLL_INTERVAL);
    }
    true
}

/// Sends a request to the leader, as `coracle snapshot` and similar commands do.
///
/// # Errors
/// [`NegativeResult`] if this member does not lead, or the leader's state does not allow the
/// request.
pub(super) fn control(
    arguments: &control::Arguments,
    request: Toggle,
    report: &mut Report<'_>,
) -> Result<(), Failure> {
    let name = toggle_name(request as i64);
    let request = Request::of_toggle(request).ok_or("this is no request")?;
    let Answer { outcome, text, .. } = arguments.execute(request)?;
    if !matches!(outcome, Outcome::Done | Outcome::NotLeader | Outcome::Refused) {
        return Err(text.into());
    }
    let json = json!({"request": name, "is_done": outcome == Outcome::Done, "text": text});
    report_change(report, &json, &text, outcome)
}

/// Prints the result of a request, and lets the exit code depend on its outcome alone.
pub(super) fn report_change(
    report: &mut Report<'_>,
    json: &Value,
    text: &str,
    outcome: Outcome,
) -> Result<(), Failure> {
    let printed = report.write_last(json, text);
    if outcome == Outcome::Done {
        control::after_change(printed)
    } else {
        Err(NegativeResult.into())
    }
}

/// Connects to the driver of a running member.
fn connect(member: &Member) -> Result<Client, Failure> {
    let control = ClusterControl::open(&member.aeron_directory, member.cluster_id)?;
    if !control.is_alive(os::clock::now()) {
        return Err(RequestError::Dead(member.aeron_directory.clone()).into());
    }
    let directory = member.aeron_directory.clone();
    let name = "coracle-tool".to_string();
    Ok(Client::connect(Config { directory, name, ..Config::default() })?)
}

/// Calls `poll` until it returns a value, at most for `timeout` seconds.
fn wait_for<T>(
    timeout: u32,
    mut poll: impl FnMut() -> Result<Option<T>, Failure>,
) -> Result<T, Failure> {
    let deadline = os::clock::now().mono + Nanos::from_secs(i64::from(timeout));
    loop {
        if let Some(value) = poll()? {
            return Ok(value);
        }
        if os::clock::now().mono >= deadline {
            return Err(format!("no answer from the member after {timeout} s (--timeout)").into());
        }
        os::thread::sleep(POLL_INTERVAL);
    }
}

/// Asks the consensus module for the members, on the channel that it shares with its services.
pub(super) fn list_members(
    member: &Member,
    timeout: u32,
    report: &mut Report<'_>,
) -> Result<(), Failure> {
    let mark = member.mark.as_ref().ok_or("the member has no mark file")?;
    let client = connect(member)?;
    let channel = &mark.control_channel;
    let answers = client.add_subscription(channel, StreamId(mark.service_stream_id));
    let mut answers = answers.wait()?;
    let queries = client.add_publication(channel, StreamId(mark.module_stream_id)).wait()?;
    let correlation_id = client.next_correlation_id().0;
    let query = ClusterMembersQuery { correlation_id, extended: true };
    let mut message = vec![0; query.encoded_length()];
    query.encode(&mut message)?;
    wait_for(timeout, || match queries.offer(&message) {
        Ok(_) => Ok(Some(())),
        Err(OfferError::NotConnected | OfferError::BackPressured | OfferError::AdminAction) => {
            Ok(None)
        }
        Err(error) => Err(error.into()),
    })?;
    let mut assembler = FragmentAssembler::new();
    let (head, members) = wait_for(timeout, || {
        let mut found = None;
        answers.poll(10, |fragment| {
            assembler.on_fragment(fragment, |message| {
                // The module sends messages to its services on the same stream.
                if let Ok(Some(ToService::ClusterMembersExtendedResponse(answer))) =
                    ToService::decode(message.payload())
                    && answer.correlation_id == correlation_id
                {
                    found = Some(format_members(&answer));
                }
            });
        });
        Ok(found)
    })?;
    report.begin_list(&head, "members")?;
    for (json, text) in members {
        report.item(|| json, || text)?;
    }
    report.end_list("")
}

/// Returns the ids of the answering member and of the leader as JSON, and a list with each member
/// as JSON and as text.
fn format_members(answer: &ClusterMembersExtendedResponse<'_>) -> (Value, Vec<(Value, String)>) {
    let (leader, now_ns) = (answer.leader_member_id, answer.current_time_ns);
    let leader_id = (leader != -1).then_some(leader);
    let head = json!({"member_id": answer.member_id, "leader_member_id": leader_id});
    let members = answer.active_members.iter().map(|it| format_member(&it, leader, now_ns));
    (head, members.collect())
}

fn format_member(member: &ClusterMember<'_>, leader_id: i32, now_ns: i64) -> (Value, String) {
    let endpoint = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    let known = |value: i64| (value != -1).then_some(value);
    let is_leader = member.member_id == leader_id;
    let age_ms = known(member.time_of_last_append_ns)
        .map(|time_ns| now_ns.saturating_sub(time_ns) / 1_000_000);
    let json = json!({
        "member_id": member.member_id,
        "is_leader": is_leader,
        "leadership_term_id": known(member.leadership_term_id),
        "log_position": known(member.log_position),
        "last_report_age_ms": age_ms,
        "ingress_endpoint": endpoint(member.ingress_endpoint),
        "consensus_endpoint": endpoint(member.consensus_endpoint),
        "log_endpoint": endpoint(member.log_endpoint),
        "catchup_endpoint": endpoint(member.catchup_endpoint),
        "archive_endpoint": endpoint(member.archive_endpoint),
    });
    let text = format!(
        "member {}{}: term {}, log position {}, ingress {}, consensus {}, log {}, catchup {}, \
         archive {}",
        member.member_id,
        if is_leader { " (leader)" } else { "" },
        member.leadership_term_id,
        member.log_position,
        printable(&endpoint(member.ingress_endpoint)),
        printable(&endpoint(member.consensus_endpoint)),
        printable(&endpoint(member.log_endpoint)),
        printable(&endpoint(member.catchup_endpoint)),
        printable(&endpoint(member.archive_endpoint)),
    );
    (json, text)
}

/// The newest counter of a type. If `cluster_id` is given, the counter's key must begin with it.
fn find_counter(
    client: &Client,
    type_id: CounterTypeId,
    cluster_id: Option<i32>,
) -> Result<Option<Counter>, Failure> {
    let key = cluster_id.map(i32::to_le_bytes);
    let records = client.counters().records().filter(|record| {
        record.type_id == type_id
            && key.is_none_or(|key| record.key.starts_with(&key))
            && record.state == state::ALLOCATED
    });
    let Some(record) = records.max_by_key(|record| record.registration_id) else { return Ok(None) };
    Ok(Some(client.counters().writer(record.id, record.registration_id)?))
}

/// Asks the member to check that each snapshot that `recording.log` lists is in the member's
/// archive. If a snapshot is missing, the member marks its entry in `recording.log` as invalid.
///
/// # Errors
/// [`NegativeResult`] if the member does not accept the request now.
pub(super) fn validate(
    member: &Member,
    timeout: u32,
    report: &mut Report<'_>,
) -> Result<(), Failure> {
    let client = connect(member)?;
    let type_id = Gauge::NodeControlToggle.type_id();
    let toggle = find_counter(&client, type_id, Some(member.cluster_id))?;
    let mut toggle = toggle.ok_or(RequestError::NoMember(member.cluster_id))?;
    if !toggle.replace(NEUTRAL, VALIDATE) {
        let text = "the member is not active, or is executing another request";
        report.write(&json!({"is_started": false}), text)?;
        return Err(NegativeResult.into());
    }
    // The member resets the toggle when it begins the check.
    wait_for(timeout, || Ok((toggle.get() != VALIDATE).then_some(())))?;
    let text = "the member is checking its snapshots, and will mark missing ones as invalid";
    report.write(&json!({"is_started": true}), text)
}

/// Prints when a backup sends its next query. If `delay` is given, first sets this time to `now`
/// plus `delay`.
///
/// # Errors
/// [`NegativeResult`] if no backup runs here.
pub(super) fn backup_query(
    member: &Member,
    delay: Option<Nanos>,
    now: Now,
    report: &mut Report<'_>,
) -> Result<(), Failure> {
    let client = connect(member)?;
    let Some(mut counter) = find_counter(&client, BACKUP_QUERY_TYPE, None)? else {
        report.write(&json!({"next_query_time": null}), "no backup runs here")?;
        return Err(NegativeResult.into());
    };
    if let Some(delay) = delay {
        counter.set_release(now.epoch_millis().saturating_add(delay.0 / 1_000_000));
    }
    let time = utc(counter.get());
    report.write(&json!({"next_query_time": time}), &time)
}
