//! The roles that use a [`ClusterConnection`] as programs do.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::future::poll_fn;
use std::path::Path;
use std::pin::{Pin, pin};
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll, Wake, Waker};
use std::time::Duration;

use connection::{DriverChoice, PendingAnswer, block_on};
use coracle::{ClusterConnection, ConnectOptions, ConnectionError};
use runtime::Nanos;

use super::schedule::Schedule;
use super::{Options, print_result, warm_up};
use crate::Failure;
use crate::latency;

/// How long the last answers of a run may take.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(30);

/// The options only name places. The driver is the default one, except that the benchmark removes
/// its files after a kill.
pub(super) fn connect_options(options: &Options) -> Result<ConnectOptions, Failure> {
    let places = ConnectOptions::new()
        .base_port(options.number("base-port")?)
        .driver(DriverChoice::EmbeddedIn(options.text("dir")?.into()));
    Ok(options.text("coracle.key.file").into_iter().fold(places, ConnectOptions::key_file))
}

fn connect(options: &Options) -> Result<ClusterConnection, Failure> {
    Ok(ClusterConnection::connect_with(options.text("hosts")?, connect_options(options)?)?)
}

/// Keeps connections open that send nothing.
pub(super) fn idle_connections(options: &Options) -> Result<(), Failure> {
    os::process::raise_open_file_limit();
    let connections = (0..options.number::<u32>("connections")?).map(|_| connect(options));
    let _connections = connections.collect::<Result<Vec<_>, _>>()?;
    super::serve(&[])
}

/// Measures rate and latencies while each task makes one request after the other.
pub(super) fn requests(options: &Options) -> Result<(), Failure> {
    let (connection, message) = (connect(options)?, options.message()?);
    let (tasks, samples) = (options.number("tasks")?, options.number("samples")?);
    let run = |span: Nanos| {
        let times = RefCell::new(Vec::with_capacity(samples));
        let recorder = Recorder { end: os::clock::now_mono() + span, times, is_over: false.into() };
        recorder.run(&connection, &message, tasks).map(|()| recorder.times.into_inner())
    };
    warm_up(options, |span| Ok(run(span)?.len() as u64))?;
    println!("MEASURING");
    let start = os::clock::now_mono();
    let times = run(options.duration("measure-ms")?)?;
    let span = os::clock::now_mono() - start;
    latency::write(Path::new(options.text("out")?), &times)?;
    print_result(times.len() as u64, (times.len() * message.len()) as u64, span);
    // The parent has yet to read the CPU time of this process's threads.
    super::serve(&[])
}

/// Measures latencies while one thread starts requests at a fixed rate, and awaits their answers.
pub(super) fn requests_at_rate(options: &Options) -> Result<(), Failure> {
    let (connection, message, rate) =
        (connect(options)?, options.message()?, options.number("rate")?);
    let run = |span: Nanos| {
        let (start, mut pending) =
            (os::clock::now_mono(), VecDeque::<(Nanos, PendingAnswer)>::new());
        let (mut schedule, mut times) =
            (Schedule::new(start, span, rate), latency::preallocated_histogram()?);
        loop {
            let now = os::clock::now_mono();
            let wait = schedule
                .next_due()
                .map(|it| Duration::from_nanos((it - now).0.max(0).cast_unsigned()));
            if let Some((due, answer)) = pending.front_mut()
                && let Some(answer) = block_on(Pin::new(answer), wait.unwrap_or(ANSWER_TIMEOUT))
            {
                check_echo(&answer?, &message)?;
                times.saturating_record((os::clock::now_mono() - *due).0.unsigned_abs());
                pending.pop_front();
            } else if let Some(due) = schedule.next_due() {
                os::thread::sleep(due - os::clock::now_mono());
                pending.push_back((due, connection.start_request(&message)?));
                schedule.advance();
            } else if pending.is_empty() {
                return Ok::<_, Failure>((times, span.max(now - start)));
            } else {
                return Err("no more answers arrive".into());
            }
        }
    };
    warm_up(options, |span| Ok(run(span)?.0.len()))?;
    println!("MEASURING");
    let (times, span) = run(options.duration("measure-ms")?)?;
    latency::write_counts(Path::new(options.text("out")?), &times)?;
    print_result(times.len(), times.len() * message.len() as u64, span);
    super::serve(&[])
}

fn check_echo(answer: &[u8], message: &[u8]) -> Result<(), ConnectionError> {
    let wrong = || ConnectionError::Failed("an answer is not the echo".to_string());
    (answer == message).then_some(()).ok_or_else(wrong)
}

/// Collects the times of one run, which ends early if `times` is full.
struct Recorder {
    end: Nanos,
    times: RefCell<Vec<i64>>,
    is_over: Cell<bool>,
}

impl Recorder {
    fn run(
        &self,
        cluster: &ClusterConnection,
        message: &[u8],
        tasks: usize,
    ) -> Result<(), Failure> {
        let mut sent_at = os::clock::now_mono();
        while tasks == 1 && !self.is_over.get() {
            sent_at = self.on_answer(&cluster.request(message)?, message, sent_at)?;
        }
        let task = || async {
            let mut sent_at = os::clock::now_mono();
            while !self.is_over.get() {
                sent_at =
                    self.on_answer(&cluster.request_async(message).await?, message, sent_at)?;
            }
            Ok(())
        };
        run_until(self.end, tasks, task)
    }

    /// Returns the present time.
    fn on_answer(
        &self,
        answer: &[u8],
        message: &[u8],
        sent_at: Nanos,
    ) -> Result<Nanos, ConnectionError> {
        check_echo(answer, message)?;
        let (now, mut times) = (os::clock::now_mono(), self.times.borrow_mut());
        times.push((now - sent_at).0);
        self.is_over.set(self.is_over.get() || now >= self.end || times.len() == times.capacity());
        Ok(now)
    }
}

/// The indexes of the tasks that were woken, and the waker of the future that runs them.
type Woken = Mutex<(Vec<usize>, Option<Waker>)>;

struct TaskWaker(usize, Arc<Woken>);

impl Wake for TaskWaker {
    fn wake(self: Arc<Self>) {
        let mut woken = self.1.lock().unwrap_or_else(PoisonError::into_inner);
        woken.0.push(self.0);
        let waker = woken.1.take();
        drop(woken);
        waker.into_iter().for_each(Waker::wake);
    }
}

/// Runs so many tasks on this thread. They should end by themselves at `end`.
pub(super) fn run_until<F>(end: Nanos, count: usize, task: impl Fn() -> F) -> Result<(), Failure>
where
    F: Future<Output = Result<(), Failure>>,
{
    let all = run_all((0..count).map(|_| Box::pin(task())).collect());
    let left = (end - os::clock::now_mono()).0.max(0).cast_unsigned();
    let result = block_on(pin!(all), Duration::from_nanos(left) + ANSWER_TIMEOUT);
    result.ok_or("no more answers arrive")?
}

/// Polls each task when it is woken, as a runtime with one thread does, until one fails or all end.
async fn run_all<F>(tasks: Vec<Pin<Box<F>>>) -> Result<(), Failure>
where
    F: Future<Output = Result<(), Failure>>,
{
    let woken = Arc::new(Woken::new(((0..tasks.len()).collect(), None)));
    let with_waker =
        |(index, task)| Some((task, Waker::from(Arc::new(TaskWaker(index, Arc::clone(&woken))))));
    let mut tasks: Vec<_> = tasks.into_iter().enumerate().map(with_waker).collect();
    let (mut left, mut ready) = (tasks.len(), Vec::new());
    poll_fn(|context| {
        while left > 0 {
            let mut woken = woken.lock().unwrap_or_else(PoisonError::into_inner);
            if woken.0.is_empty() {
                woken.1 = Some(context.waker().clone());
                return Poll::Pending;
            }
            std::mem::swap(&mut ready, &mut woken.0);
            drop(woken);
            for index in ready.drain(..) {
                let Some((task, waker)) = &mut tasks[index] else { continue };
                if task.as_mut().poll(&mut Context::from_waker(waker))?.is_ready() {
                    (tasks[index], left) = (None, left - 1);
                }
            }
        }
        Poll::Ready(Ok(()))
    })
    .await
}
