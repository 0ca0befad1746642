//! The verifier against a scripted API server. The `kube` suite has the real one.

use std::sync::atomic::Ordering::Relaxed;

use futures::future::join_all;

use super::fixtures::ApiServer;
use super::*;

async fn start() -> (Arc<ApiServer>, Arc<Verifier>) {
    let server = ApiServer::new();
    let verifier = Arc::new(Verifier::new(server.client(), "portolan".to_owned()));
    tokio::spawn(verifier.clone().maintain());
    sleep(Duration::from_secs(1)).await;
    (server, verifier)
}

async fn refusal(verifier: &Arc<Verifier>, token: &str) -> String {
    verifier.verify(token).await.unwrap_err().to_string()
}

#[tokio::test(start_paused = true)]
async fn a_token_is_reviewed_once_a_minute_and_each_refusal_names_its_cause() {
    let (server, verifier) = start().await;
    let token = server.issue("portolan", 3600);
    let account = verifier.verify(&token).await.unwrap();
    assert_eq!((&*account.namespace, &*account.name, account.node.as_deref()), ("shop", "cart", Some("worker")));
    assert_eq!(verifier.verify(&token).await, Ok(account));
    assert!(refusal(&verifier, "password").await.contains("not a JSON Web Token"));
    assert!(refusal(&verifier, &server.issue("vault", 3600)).await.contains("`audience: portolan`"));
    assert_eq!(server.reviews.load(Relaxed), 1);

    server.valid.lock().clear();
    sleep(FRESH).await;
    assert!(refusal(&verifier, &token).await.contains("refused: invalid bearer token"));
    server.status.store(403, Relaxed);
    assert!(refusal(&verifier, &server.issue("portolan", 600)).await.contains("create tokenreviews in RBAC"));
}

#[tokio::test(start_paused = true)]
async fn real_tokens_work_while_the_api_server_is_down_and_no_others() {
    let (server, verifier) = start().await;
    let revoked = server.issue("portolan", 3600);
    server.valid.lock().clear();
    verifier.verify(&revoked).await.unwrap_err();
    let verified = server.issue("portolan", 3601);
    verifier.verify(&verified).await.unwrap();

    server.status.store(503, Relaxed);
    sleep(10 * FRESH).await;
    verifier.verify(&verified).await.unwrap();
    verifier.verify(&server.issue("portolan", 3602)).await.expect("it is new, but its signature is valid");
    assert!(refusal(&verifier, &revoked).await.contains("invalid bearer token"));
    assert!(refusal(&verifier, &ApiServer::new().issue("portolan", 3600)).await.contains("API server is unreachable"));
    let expired = server.issue("portolan", -600);
    assert!(refusal(&verifier, &expired).await.contains("it expired at"));
    verifier.state.lock().contact = Some(Timestamp::now() - Duration::from_secs(900));
    verifier.verify(&expired).await.expect("it expired during the outage");
}

#[tokio::test(start_paused = true)]
async fn a_slow_api_server_delays_no_client_beyond_the_limit() {
    let (server, verifier) = start().await;
    let revoked = server.issue("portolan", 3000);
    server.valid.lock().clear();
    verifier.verify(&revoked).await.unwrap_err();
    sleep(FRESH).await;
    server.delay.store(1, Relaxed);
    let (forger, started) = (ApiServer::new(), Instant::now());
    let mut tokens: Vec<_> = (0..400).map(|n| server.issue("portolan", 3600 + n)).collect();
    tokens.extend((0..100).map(|n| forger.issue("portolan", 3600 + n)));
    tokens.extend([revoked, server.issue("portolan", -600)]);
    let calls = tokens.into_iter().map(|token| {
        let verifier = verifier.clone();
        tokio::spawn(async move { verifier.verify(&token).await })
    });
    let results: Vec<_> = join_all(calls).await.into_iter().map(Result::unwrap).collect();
    assert_eq!(started.elapsed(), PATIENCE);
    assert!(results[..400].iter().all(Result::is_ok) && results[400..].iter().all(Result::is_err));
    assert!(matches!(
        results[499..],
        [Err(TokenError::Unverifiable(_)), Err(TokenError::Invalid(_)), Err(TokenError::Invalid(_))]
    ));
    sleep(Duration::from_secs(2)).await;
    assert!(verifier.state.lock().pending.is_empty(), "abandoned reviews leave the queue");
}

#[tokio::test(start_paused = true)]
async fn concurrent_clients_share_one_review_even_if_the_first_leaves() {
    let (server, verifier) = start().await;
    server.delay.store(2, Relaxed);
    let token = server.issue("portolan", 3600);
    let first = timeout(Duration::from_secs(1), verifier.verify(&token));
    let (first, others) = tokio::join!(first, join_all((0..10).map(|_| verifier.verify(&token))));
    assert!(first.is_err() && others.iter().all(Result::is_ok));
    assert_eq!(server.reviews.load(Relaxed), 1);
}

#[tokio::test(start_paused = true)]
async fn a_queue_of_forged_tokens_does_not_get_a_revoked_one_accepted() {
    let (server, verifier) = start().await;
    server.delay.store(2, Relaxed);
    let (revoked, forger) = (server.issue("portolan", 3600), ApiServer::new());
    server.valid.lock().clear();
    let forged: Vec<_> = (0..100).map(|n| forger.issue("portolan", 3600 + n)).collect();
    join_all(forged.iter().map(|token| verifier.verify(token))).await;
    assert!(refusal(&verifier, &revoked).await.contains("invalid bearer token"));
}

#[tokio::test(start_paused = true)]
async fn an_api_server_that_hangs_is_not_waited_for_again_at_once() {
    let (server, verifier) = start().await;
    server.delay.store(600, Relaxed);
    verifier.verify(&server.issue("portolan", 3600)).await.unwrap();
    sleep(Duration::from_secs(1)).await;
    let started = Instant::now();
    verifier.verify(&server.issue("portolan", 3601)).await.unwrap();
    assert_eq!(started.elapsed(), Duration::ZERO);
}
