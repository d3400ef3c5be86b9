//! Starts the threads of a gateway, each with an event loop and a connection to the cluster.

use std::io;
use std::sync::Arc;
use std::thread::{self, JoinHandle};
use std::time::Duration;

use connection::ConnectOptions;
use tokio::runtime::{Builder, Runtime};
use tokio::sync::watch;
use tokio::time::timeout;

use super::{Common, Shared, access, link, server, users};

/// Adds each thread that has started to `threads`. The first one also accepts the connections.
pub(super) fn start(
    common: &Arc<Common>,
    (members, connect): (&str, &ConnectOptions),
    (listener, files): (std::net::TcpListener, access::Files),
    threads: &mut Vec<JoinHandle<()>>,
) -> io::Result<()> {
    let runtimes =
        (0..common.options.threads).map(|_| Builder::new_current_thread().enable_all().build());
    let runtimes = runtimes.collect::<io::Result<Vec<_>>>()?;
    let share = |runtime: &Runtime| {
        let (common, runtime) = (Arc::clone(common), runtime.handle().clone());
        let cluster = watch::Sender::new(link::State::new(members));
        Arc::new(Shared { common, cluster, runtime, load: Arc::default() })
    };
    let all: Vec<_> = runtimes.iter().map(share).collect();
    let first = &all[0];
    let listener = {
        let _entered = first.runtime.enter();
        tokio::net::TcpListener::from_std(listener)?
    };
    first.runtime.spawn(access::reload(Arc::clone(first), files));
    first.runtime.spawn(users::refresh(Arc::clone(first)));
    first.runtime.spawn(server::accept(all.clone(), listener));
    for (runtime, shared) in runtimes.into_iter().zip(all) {
        runtime.spawn(link::keep(Arc::clone(&shared), members.to_string(), connect.clone()));
        threads.push(thread::Builder::new().name("coracle-gateway".into()).spawn(move || {
            runtime.block_on(drain(&shared));
            runtime.shutdown_timeout(Duration::from_secs(1));
        })?);
    }
    Ok(())
}

/// Waits until the gateway ends, and then for the connections of all threads.
async fn drain(shared: &Shared) {
    shared.draining().await;
    let all = u32::try_from(shared.options.max_connections).unwrap_or(u32::MAX);
    let _ = timeout(shared.timeout, shared.connections.acquire_many(all)).await;
}
