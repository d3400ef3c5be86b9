//! `POST /requests`: many commands with their idempotency keys, which are executed in order.
//!
//! ```text
//! each line of the request:  KEY COMMAND
//! each line of the response: STATUS ANSWER
//! ```

use std::io::Write as _;

use futures_util::{StreamExt as _, stream};
use hyper::body::Bytes;
use tokio::time::Instant;

use super::Shared;
use super::access::Caller;
use super::calls::{Kind, Room};
use super::problem::Problem;

const COMMANDS_MAX: usize = 1024;
const KEY_LENGTH_MAX: usize = 255;

/// A key and its command.
type Line<'a> = (&'a [u8], &'a [u8]);

impl Shared {
    /// `room` is that of the body, and then of the response. After an error, nothing was sent.
    pub(super) async fn call_all(
        &self,
        (caller, room): (&Caller, Room),
        body: Vec<u8>,
    ) -> Result<Bytes, Problem> {
        let (began, mut memory) = (Instant::now(), room.into_memory());
        let lines = parse(&body, COMMANDS_MAX.min(self.options.max_in_flight))?;
        if !self.link(began + self.timeout).await?.traits.is_typed {
            return Err(Problem::new(501, "/requests needs a typed service: use /socket"));
        }
        // Either all commands find room or none, so that no later one overtakes a refused one.
        let rooms = lines.iter().map(|(_, command)| self.find_room(caller, command.len()));
        let rooms = rooms.collect::<Result<Vec<_>, _>>()?;
        let mut calls = Vec::with_capacity(lines.len());
        for ((key, command), room) in lines.into_iter().zip(rooms) {
            calls.push(match calls.last() {
                None => {
                    Ok(self.start((caller, room), Kind::Request(key, None), command, began).await?)
                }
                Some(Ok(_)) => {
                    self.start((caller, room), Kind::Request(key, None), command, began).await
                }
                Some(Err(_)) => Err(Problem::new(503, "an earlier command could not be sent")),
            });
        }
        drop(body);
        let finish = |call: Result<_, _>| async move { self.finish(call?).await };
        let mut results = stream::iter(calls).map(finish).buffered(COMMANDS_MAX).boxed();
        let mut text = Vec::new();
        while let Some(result) = results.next().await {
            let kept = result.and_then(|(answer, _lease)| {
                let room = memory.grow_to(text.len() + answer.len());
                room.map(|()| answer).map_err(Problem::of_dropped_answer)
            });
            let (status, answer) =
                kept.map_or_else(|it| (it.status, it.json().into()), |it| (200, it));
            self.metrics.on_response(status);
            let _ = write!(text, "{status} ");
            text.extend_from_slice(answer.trim_ascii_end());
            text.push(b'\n');
        }
        Ok(memory.attach(text))
    }
}

fn parse(body: &[u8], count_max: usize) -> Result<Vec<Line<'_>>, Problem> {
    let lines = (1..).zip(body.split(|it| *it == b'\n').map(<[u8]>::trim_ascii));
    let mut all = Vec::new();
    for (number, line) in lines.filter(|(_, it)| !it.is_empty()) {
        let (key, command) =
            line.split_at(line.iter().take_while(|it| it.is_ascii_graphic()).count());
        let command = command.trim_ascii_start();
        // A binary codec begins with a control character, and its answer would break the lines.
        let is_json = command.first().is_some_and(u8::is_ascii_graphic);
        if !is_json || !(1..=KEY_LENGTH_MAX).contains(&key.len()) {
            let rule = format!("a key of 1 to {KEY_LENGTH_MAX} ASCII characters, a space and JSON");
            return Err(Problem::new(400, format!("line {number}: expected {rule}")));
        } else if all.len() == count_max {
            return Err(Problem::new(
                413,
                format!("line {number}: expected at most {count_max} commands"),
            ));
        }
        all.push((key, command));
    }
    if all.is_empty() { Err(Problem::new(400, "expected at least one command")) } else { Ok(all) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_are_read_as_people_write_them_and_a_wrong_one_is_named() {
        let lines = parse(b"a {\"x\": 1}\r\n\n  b\t 7", 2).ok().unwrap();
        assert_eq!(lines, [(&b"a"[..], &b"{\"x\": 1}"[..]), (b"b", b"7")]);
        let long = format!("a 1\n{} 1", "k".repeat(256));
        for (body, status) in [
            ("a 1\n{}", 400),
            ("a 1\nb \x01", 400),
            ("a 1\n\u{fc} 1", 400),
            (&long, 400),
            ("a 1\nb 2", 413),
        ] {
            let problem = parse(body.as_bytes(), 1).err().unwrap();
            assert!(problem.status == status && problem.detail.starts_with("line 2: "), "{body}");
        }
    }
}
