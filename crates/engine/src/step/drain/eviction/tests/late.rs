//! Tests for responses that arrive after the pod is gone, counting evictions across attempts, and pods that
//! the user skips.

use super::*;

#[tokio::test(start_paused = true)]
async fn releases_pdb_when_pod_disappears_before_response() {
    for response in [Ok(Eviction::Accepted), Ok(Eviction::Gone), Err(budget_full_error())] {
        let reserved = Reservations::default();
        let mut fixture = Fixture::with_options(
            DrainOptions::default(),
            vec![pod("a"), pod("b")],
            vec![budget("web", 1)],
            reserved.clone(),
        );

        let now = Instant::now();
        let sent = fixture.take_ready(16, now);
        assert_eq!(names(&sent), ["a"]);

        fixture.apply(Delta::Remove(pod("a")));
        assert!(fixture.take_ready(16, now).is_empty(), "the response has not arrived yet");
        assert!(matches!(fixture.respond(&sent[0], response, now), DrainAction::Continue));
        assert_eq!(reserved.purpose(&budget("web", 1).key), None, "no eviction is in flight");

        fixture.ledger.apply(Delta::Upsert(BudgetRow { disrupted: vec!["a".into()], ..budget("web", 1) }));
        assert_eq!(names(&fixture.take_ready(16, now)), ["b"]);
    }
}

#[tokio::test(start_paused = true)]
async fn counts_each_moved_pod_once() {
    let mut fixture = Fixture::new(vec![pod("a"), pod("b")], Vec::new());
    let now = Instant::now();
    let sent = fixture.take_ready(16, now);
    fixture.respond(&sent[0], Ok(Eviction::Accepted), now);
    assert_eq!(std::mem::take(&mut fixture.drain.newly_moved), ["uid-a"], "evicted but not removed yet");
    fixture.apply(Delta::Remove(pod("b")));
    assert_eq!(
        (std::mem::take(&mut fixture.drain.newly_moved), fixture.drain.removed_count()),
        (vec!["uid-b".to_owned()], 1)
    );
}

#[tokio::test(start_paused = true)]
async fn previously_evicted_pod_counts_only_once_gone() {
    let previously_moved = BTreeSet::from(["uid-a".to_owned(), "uid-z".to_owned()]);
    let mut fixture = Fixture::new(Vec::new(), Vec::new());
    fixture.drain = NodeDrain::new("w1".into(), DrainOptions::default(), previously_moved);
    assert_eq!(fixture.drain.removed_count(), 2);
    fixture.drain.mark_present("uid-a");
    fixture.apply(Delta::Reset(vec![PodRow { deleting: Some(pitstop_backend::clock::now()), ..pod("a") }]));
    assert_eq!(fixture.drain.removed_count(), 1, "it still stops");
    fixture.apply(Delta::Remove(pod("a")));
    assert_eq!(fixture.drain.removed_count(), 2);
}

#[tokio::test(start_paused = true)]
async fn skipped_pod_is_not_counted_as_staying() {
    let reserved = Reservations::default();
    let key = pod("a").key;
    let mut fixture = Fixture::with_options(
        DrainOptions::default(),
        vec![pod("a")],
        vec![budget("web", 0)],
        reserved.clone(),
    );
    assert!(fixture.take_ready(16, Instant::now()).is_empty());

    let skip_request = tokio::spawn({
        let reserved = reserved.clone();
        let key = key.clone();
        async move { reserved.request_skip(&key, Duration::from_secs(10)).await }
    });

    tokio::task::yield_now().await;
    assert_eq!(fixture.drain.pending_skips(&reserved), std::slice::from_ref(&key));

    fixture.drain.skip_pod(&key);
    reserved.acknowledge_skip(&key);
    assert!(skip_request.await.expect("an answer"), "a drain handled the request");
    assert!(fixture.drain.is_done());
    assert_eq!((fixture.drain.staying_count(), fixture.drain.skipped_pods().count()), (0, 1));
    assert!(!reserved.is_skip_requested(&key), "it was for this drain alone");
    assert!(!reserved.request_skip(&key, Duration::from_secs(10)).await, "no drain handles the request");
    assert!(!reserved.is_skip_requested(&key), "the request is discarded");
}
