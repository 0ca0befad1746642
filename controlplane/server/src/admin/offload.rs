//! Keeps request handlers off the runtime's workers, which serve xDS. A handler may pass over all services.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;

use axum::Router;
use axum::extract::{Request, State};
use axum::middleware::{self, Next};
use axum::response::Response;
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::sync::Mutex;
use tokio::task::block_in_place;

/// Offloads the routes that `router` has so far. Reads take turns, so that together they use at most one core. Writes
/// may be urgent, and do not wait for them.
pub(super) fn routes<S: Clone + Send + Sync + 'static>(router: Router<S>) -> Router<S> {
    router.route_layer(middleware::from_fn_with_state(Arc::default(), handle))
}

async fn handle(State(reads): State<Arc<Mutex<()>>>, request: Request, next: Next) -> Response {
    let turns = request.method().is_safe().then_some(&*reads);
    offload(turns, next.run(request)).await
}

/// Runs `future` while another thread takes over the worker's tasks. It holds one of the `turns` only while it computes,
/// so a long poll delays no other request.
pub(super) async fn offload<F: Future>(turns: Option<&Mutex<()>>, future: F) -> F::Output {
    // A program that embeds the control plane may have no other thread.
    if Handle::current().runtime_flavor() != RuntimeFlavor::MultiThread {
        return future.await;
    }
    let mut future = pin!(future);
    loop {
        let turn = match turns {
            Some(turns) => Some(turns.lock().await),
            None => None,
        };
        let polled = poll_fn(|context| Poll::Ready(block_in_place(|| future.as_mut().poll(context)))).await;
        drop(turn);
        match polled {
            Poll::Ready(output) => return output,
            // `future` has this task's waker.
            Poll::Pending => futures::pending!(),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;
    use std::time::Duration;

    use tokio::sync::oneshot;

    use super::*;

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn a_handler_leaves_the_only_worker_free_and_has_its_turn_only_while_it_computes() {
        let turns = Arc::new(Mutex::new(()));
        let (handler_turns, (answer, answered)) = (turns.clone(), oneshot::channel());
        let handler = async move {
            assert!(handler_turns.try_lock().is_err());
            let (ran, has_run) = mpsc::channel();
            tokio::spawn(async move {
                ran.send(()).unwrap();
                let _turn = handler_turns.lock().await;
                answer.send(7).unwrap();
            });
            has_run.recv_timeout(Duration::from_secs(30)).expect("another task runs meanwhile");
            answered.await.unwrap()
        };
        let handled = tokio::spawn(async move { offload(Some(&turns), handler).await });
        assert_eq!(tokio::time::timeout(Duration::from_secs(60), handled).await.unwrap().unwrap(), 7);
    }
}
