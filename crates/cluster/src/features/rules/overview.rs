//! What an operator is told about the rules.

/// The output of `coracle rules`. `members` has the id and the newest rules of each, `standbys` the
/// value of [`STANDBY_RULES`](super::STANDBY_RULES), and `preparations` the ids and the values of
/// [`PREPARATION`](super::PREPARATION).
pub(crate) fn overview(
    rules: i64,
    members: impl IntoIterator<Item = (i32, i64)>,
    standbys: i64,
    preparations: impl IntoIterator<Item = (i32, i64)>,
) -> String {
    let lines = members.into_iter().map(|(id, newest)| match newest {
        0 => format!("\nmember {id} is not heard"),
        _ => format!("\nmember {id} has rules up to {newest}"),
    });
    let standby = (standbys > 0).then(|| format!("\na standby has rules up to {standbys}"));
    let preparations = preparations.into_iter().map(|(id, thousandths)| {
        format!("\nmember {id} has prepared {} % of its tables for a switch", thousandths / 10)
    });
    let lines: String = lines.chain(standby).chain(preparations).collect();
    format!("rules {rules} are in force{lines}")
}
