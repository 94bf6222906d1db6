//! Auto-delete exchanges whose clients return while their old bindings end.

use super::{bind, close, configurer, declare, on, queue, start, unbind};
use crate::client::{Client, until};
use courant::{ExchangeKind, ExchangeOptions, QueueOptions, Refusal, Session, Topology};
use std::sync::Arc;
use std::time::{Duration, Instant};

async fn declare_auto_delete(session: &mut Session, name: &str) -> Result<(), Refusal> {
    let options =
        ExchangeOptions { auto_delete: true, ..ExchangeOptions::of(ExchangeKind::Direct) };
    session.change(Topology::DeclareExchange(name, options)).await
}

/// Binds a queue to an exchange that has been declared twice.
async fn bind_to_redeclared(session: &mut Session, exchange: &str, queue: &str) {
    declare_auto_delete(session, exchange).await.unwrap();
    bind(session, exchange, queue).await.unwrap();
    declare_auto_delete(session, exchange).await.unwrap();
}

/// Declares an exchange on shard 1, with a binding there that ends with the session.
async fn exchange_with_exclusive_queue(session: &mut Session) -> String {
    let x = on(1, "x");
    let options = QueueOptions { durable: false, exclusive: true, ..QueueOptions::default() };
    let q = session.declare_queue(&on(1, "own"), options).await.unwrap();
    declare_auto_delete(session, &x).await.unwrap();
    bind(session, &x, &q).await.unwrap();
    x
}

async fn after<T>(millis: u64, work: impl Future<Output = T>) -> T {
    tokio::time::sleep(Duration::from_millis(millis)).await;
    work.await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_exchange_that_is_declared_again_outlasts_its_last_binding_briefly() {
    let (brokers, [mut home, owner, _]) = start();
    let (x, q) = (on(1, "x"), queue(&mut home, 2).await);
    bind_to_redeclared(&mut home, &x, &q).await;
    // After the loss of a node, the report can follow the declaration by seconds.
    let unbound = after(400, async { Instant::now() }).await;
    unbind(&mut home, &x, &q).await.unwrap();
    until("the auto-delete exchange is gone", || !owner.has_exchange(&x)).await;
    assert!(unbound.elapsed().as_millis() >= 400);
    close(brokers).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_change_does_not_wait_for_the_deletion_of_another_exchange() {
    let (brokers, [mut leaving, mut returning, _]) = start();
    let (x, other, q) = (on(1, "x"), on(1, "other"), queue(&mut leaving, 2).await);
    declare(&mut leaving, &other, ExchangeKind::Direct).await.unwrap();
    // A busy machine can miss the grace period.
    for attempt in 1..=10 {
        bind_to_redeclared(&mut leaving, &x, &q).await;
        let set_up = async {
            bind(&mut returning, &other, &q).await.unwrap();
            unbind(&mut returning, &other, &q).await.unwrap();
            bind(&mut returning, &x, &q).await
        };
        let (unbound, bound) = tokio::join!(unbind(&mut leaving, &x, &q), after(50, set_up));
        unbound.unwrap();
        if bound.is_ok() {
            break;
        }
        assert!(attempt < 10, "{bound:?}");
    }
    close(brokers).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_declaration_during_the_grace_period_keeps_the_exchange() {
    let (brokers, [mut leaving, mut owner, _]) = start();
    let (x, q) = (on(1, "x"), queue(&mut leaving, 2).await);
    // On a busy machine, the declaration can precede the grace period.
    for attempt in 1..=10 {
        bind_to_redeclared(&mut leaving, &x, &q).await;
        let declared = after(200, declare_auto_delete(&mut owner, &x));
        assert_eq!(tokio::join!(unbind(&mut leaving, &x, &q), declared), (Ok(()), Ok(())));
        if owner.has_exchange(&x) {
            break;
        }
        assert!(attempt < 10, "the exchange is gone");
    }
    close(brokers).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_denied_declaration_or_one_of_another_exchange_gives_no_grace_period() {
    let (brokers, [mut home, owner, _]) = start();
    let (x, other, q) = (on(1, "x"), on(1, "other"), queue(&mut home, 2).await);
    let mut limited = Client::of(&brokers[1], "/", &Arc::new(configurer(&q))).unwrap().session;
    // On a busy machine, the deletion itself can take as long as the grace period.
    for attempt in 1..=10 {
        declare_auto_delete(&mut home, &x).await.unwrap();
        bind(&mut home, &x, &q).await.unwrap();
        bind_to_redeclared(&mut home, &other, &q).await;
        assert_eq!(declare_auto_delete(&mut limited, &x).await, Err(Refusal::NotAllowed));
        let unbound = Instant::now();
        unbind(&mut home, &x, &q).await.unwrap();
        until("the auto-delete exchange is gone", || !owner.has_exchange(&x)).await;
        if unbound.elapsed().as_millis() < 400 {
            break;
        }
        assert!(attempt < 10, "the deletion was postponed");
    }
    close(brokers).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_last_binding_of_a_deleted_exchange_does_not_delete_its_successor() {
    let (brokers, [mut returning, mut leaving, _]) = start();
    let owner = Client::new(&brokers[1]).session;
    let x = exchange_with_exclusive_queue(&mut leaving).await;
    // This requests no report, so the next one has both the old binding and the new exchange.
    leaving.close();
    until("the auto-delete exchange is gone", || !owner.has_exchange(&x)).await;
    declare_auto_delete(&mut returning, &x).await.unwrap();
    assert!(after(200, async { owner.has_exchange(&x) }).await);
    close(brokers).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_exchange_that_ends_while_its_declaration_waits_is_created_again() {
    let (brokers, [mut bystander, mut leaving, _]) = start();
    let (mut returning, other) = (Client::new(&brokers[1]).session, on(1, "other"));
    let x = exchange_with_exclusive_queue(&mut leaving).await;
    // The next report waits at least 1.5 seconds for this broker's lease, and delays later ones.
    brokers[2].close().await.unwrap();
    let overlap = async {
        until("the other exchange exists", || returning.has_exchange(&other)).await;
        let declared = async {
            declare_auto_delete(&mut returning, &x).await.unwrap();
            assert!(returning.has_exchange(&x));
        };
        tokio::join!(declared, after(100, async { leaving.close() }));
    };
    tokio::join!(declare(&mut bystander, &other, ExchangeKind::Direct), overlap).0.unwrap();
    close(brokers[..2].to_vec()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_declaration_does_not_wait_for_a_backlog_of_deletions() {
    let (brokers, [_, mut owner, mut leaving]) = start();
    let other = on(1, "other");
    let unused: Vec<_> = (0..300).map(|it| format!("{other}/{it}")).collect();
    let remaining = |owner: &Session| unused.iter().filter(|it| owner.has_exchange(it)).count();
    declare_auto_delete(&mut owner, &other).await.unwrap();
    // On a busy machine, the deletions can end before the declaration begins.
    for attempt in 1..=5 {
        let q = queue(&mut leaving, 2).await;
        for x in &unused {
            declare_auto_delete(&mut owner, x).await.unwrap();
            bind(&mut leaving, x, &q).await.unwrap();
        }
        let declared = async {
            until("the deletions have begun", || remaining(&owner) < unused.len() - 10).await;
            declare_auto_delete(&mut owner, &other).await.unwrap();
            remaining(&owner)
        };
        let delete = Topology::DeleteQueue { name: &q, if_unused: false, if_empty: false };
        let (deleted, overtaken) = tokio::join!(leaving.change(delete), declared);
        deleted.unwrap();
        until("the unused exchanges are gone", || remaining(&owner) == 0).await;
        if overtaken > unused.len() / 4 {
            break;
        }
        assert!(attempt < 5, "the declaration waited for most deletions");
    }
    close(brokers).await;
}
