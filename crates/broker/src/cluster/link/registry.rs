//! Lists every call that another node can send, and applies its rule for a leader change.

use crate::cluster::logins::FetchUsers;
#[cfg(test)]
use crate::delivery::link::signature::Signature;
use crate::delivery::link::{Reply, arguments, encode};
use crate::delivery::partition::Boxed;
use crate::persistent::link_end::LinkEnd;
use crate::session::Session;
use crate::session::call::{Call, Repeat};
use crate::session::local::ShardSession;
use crate::session::router::consume_calls::{BeginDeliveries, Configure};
use crate::session::router::direct::RequestGrants;
use crate::session::router::settle::{Acknowledge, Settle};
use crate::sharding::growth::FetchLayout;
use crate::sharding::topology::table::FetchRoutes;
use courant_engine::Refusal;
use serde::Deserialize;

/// The encoded reply to a call, or `None` if this node cannot decode its arguments.
pub(super) type Served<'a> = Boxed<'a, Option<Vec<u8>>>;

/// Starts a call. Returns `None` if its name is from a later release.
pub(super) fn serve<'a>(
    end: &'a mut LinkEnd,
    name: &'a str,
    bytes: &'a [u8],
) -> Option<Served<'a>> {
    #[cfg(feature = "testing")]
    let shard = end.session.here();
    let served = start(end, name, bytes)?;
    #[cfg(feature = "testing")]
    let served = super::interruption::interruptible(name, shard, served);
    Some(served)
}

/// Returns false for the calls that a new node or publisher needs, and that no session can affect.
pub(super) fn needs_all_homes(name: &str) -> bool {
    let of_nodes = [FetchLayout::NAME, FetchUsers::NAME, FetchRoutes::NAME];
    !of_nodes.contains(&name)
        && ![Configure::NAME, BeginDeliveries::NAME, RequestGrants::NAME].contains(&name)
}

/// Returns true if a leader that has been replaced could answer a call from its old state. A
/// verdict is safe, because the home keeps it until its commit.
pub(super) fn needs_lease(name: &str) -> bool {
    needs_all_homes(name) && ![Acknowledge::NAME, Settle::NAME].contains(&name)
}

macro_rules! registry {
    ($($call:ty,)*) => {
        fn start<'a>(end: &'a mut LinkEnd, name: &str, bytes: &'a [u8]) -> Option<Served<'a>> {
            $(if name == <$call>::NAME {
                return Some(run::<_, $call>(end, bytes));
            })*
            None
        }

        #[cfg(test)]
        pub(super) fn signatures() -> Vec<Signature> {
            vec![$(signature::<_, $call>()),*]
        }

        /// Returns the name of each call with each rule that it can have.
        #[cfg(test)]
        pub(super) fn rules() -> Vec<(&'static str, Repeat)> {
            [$(rules_of::<_, $call>()),*].concat()
        }
    };
}

/// The part of a link's end that a call runs on.
trait Target: Send {
    fn of(end: &mut LinkEnd) -> &mut Self;
}

impl Target for ShardSession {
    fn of(end: &mut LinkEnd) -> &mut Self {
        end.session.local_mut()
    }
}

impl Target for Session {
    fn of(end: &mut LinkEnd) -> &mut Self {
        &mut end.session
    }
}

impl Target for LinkEnd {
    fn of(end: &mut LinkEnd) -> &mut Self {
        end
    }
}

registry! {
    crate::admin::browse::Browse<'_>,
    crate::admin::browse::CancelMessages<'_>,
    crate::admin::connections::CloseConnection<'_>,
    crate::admin::definition::DeclareExchangeWith<'_>,
    crate::admin::definition::ReadLabels<'_>,
    crate::admin::definition::WriteLabel<'_>,
    crate::admin::explain::ExplainMessage<'_>,
    crate::admin::explain::ExplainQueue<'_>,
    crate::admin::router::components::ReadComponentNotes<'_>,
    crate::admin::explain_elsewhere::FindElsewhere,
    crate::admin::explain_publishing::FindReach<'_>,
    crate::admin::find::Scan<'_>,
    crate::admin::follow::CancelCopy<'_>,
    crate::admin::follow::EndDelay<'_>,
    crate::admin::follow::Locate<'_>,
    crate::admin::handlers::router::Execute<'_>,
    crate::admin::job_keys::FindKey<'_>,
    crate::admin::job_keys::ReleaseKey,
    crate::admin::handlers::router::ListFields<'_>,
    crate::admin::handlers::router::ShowFields<'_>,
    crate::admin::lookups::CountQueue<'_>,
    crate::admin::lookups::InspectExchange<'_>,
    crate::admin::lookups::ProbeExchange<'_>,
    crate::admin::lookups::ProbeQueue<'_>,
    crate::admin::lookups::ReadAppliedSettings<'_>,
    crate::admin::lookups::ReadOwnSettings<'_>,
    crate::admin::lookups::ShowQueue<'_>,
    crate::admin::router::merged::calls::CountConnections,
    crate::admin::router::merged::calls::CountOutcomes,
    crate::admin::router::merged::calls::FindQueues<'_>,
    crate::admin::router::merged::calls::ListPart,
    crate::admin::router::merged::calls::ReadHistory,
    crate::admin::router::merged::calls::ReadLinkUsage,
    crate::admin::router::merged::calls::ReadOverview,
    crate::admin::router::merged::calls::ReadQueueEntries,
    crate::admin::router::merged::calls::ReadQueueHistory<'_>,
    crate::admin::router::merged::calls::ReadStats,
    crate::admin::memory::ReadMemory,
    crate::admin::router::merged::calls::ReadTotals,
    crate::admin::moving::MoveMessages<'_>,
    crate::admin::purge::Purge<'_>,
    crate::admin::router::pushes::CheckPushQueue<'_>,
    crate::admin::router::pushes::ListQueuePushes<'_>,
    crate::admin::router::pushes::ServePush<'_>,
    crate::admin::redrive::ChooseDeadLetters<'_>,
    crate::admin::redrive::GroupDeadLetters,
    crate::admin::redrive::ListDeadLetterDestinations,
    crate::admin::rewind::Fork<'_>,
    crate::admin::rewind::PreviewRewind<'_>,
    crate::admin::rewind::Rewind<'_>,
    crate::admin::route_preview::ListRouteListeners<'_>,
    crate::admin::route_preview::TraceRoute<'_>,
    crate::admin::router::lookups::AllowHearing<'_>,
    crate::admin::router::lookups::CompareExchange<'_>,
    crate::admin::router::lookups::CompareQueue<'_>,
    crate::admin::router::lookups::FindOriginal<'_>,
    crate::admin::router::lookups::FindSourceKind<'_>,
    crate::admin::router::lookups::FindUsedQuota,
    crate::admin::router::lookups::HasExchange<'_>,
    crate::admin::router::lookups::HasSubscribers<'_>,
    crate::admin::router::lookups::IsMissing<'_>,
    crate::admin::router::lookups::ReadNamespaceMetadata,
    crate::admin::router::lookups::ShowExchange<'_>,
    crate::cluster::logins::FetchUsers<'_>,
    crate::persistent::link_end::CheckTopics,
    crate::persistent::link_end::ContinueReplay<'_>,
    crate::persistent::link_end::CountClients,
    crate::persistent::link_end::OpenClient,
    crate::persistent::link_end::SetMembership<'_>,
    crate::persistent::link_end::SetWill,
    crate::persistent::link_end::StartReplay,
    crate::persistent::link_end::TakeSysTurn,
    crate::persistent::linked::DeleteMqttState,
    crate::persistent::linked::ListTopicKeys<'_>,
    crate::persistent::linked::SetSessionExpiry<'_>,
    crate::persistent::link_retained::PublishRetained<'_>,
    crate::persistent::link_retained::PublishRun<'_>,
    crate::persistent::records::RemoveRecord<'_>,
    crate::persistent::records::StoreRecords<'_>,
    crate::schedule::sharding::ProbeDestination,
    crate::schedule::calls::EndSchedule<'_>,
    crate::schedule::calls::ReadScheduleMessage<'_>,
    crate::schedule::calls::RunSchedule<'_>,
    crate::schedule::calls::SetSchedule<'_>,
    crate::session::change::ChangeTopology<'_>,
    crate::session::event_stream::FindEvents<'_>,
    crate::session::event_stream::NoteEvents<'_>,
    crate::session::router::commit::CheckCommit<'_>,
    crate::session::router::commit::CheckCommitIn<'_>,
    crate::session::router::commit::Commit<'_>,
    crate::session::router::commit::FindRecipients<'_>,
    crate::session::router::consume_calls::BeginDeliveries,
    crate::session::router::consume_calls::ChangeSubscription,
    crate::session::router::consume_calls::Claim<'_>,
    crate::session::router::consume_calls::Configure,
    crate::session::router::consume_calls::DeliverAsStream,
    crate::session::router::consume_calls::MarkWorker,
    crate::session::router::consume_calls::Receive<'_>,
    crate::session::router::consume_calls::SetArguments<'_>,
    crate::session::router::consume_calls::Subscribe<'_>,
    crate::session::router::direct::RequestGrants<'_>,
    crate::session::router::settle::Acknowledge<'_>,
    crate::session::router::settle::Settle<'_>,
    crate::session::settle_by_id::AcknowledgeUpTo<'_>,
    crate::session::settle_by_id::AreQueued<'_>,
    crate::session::settle_by_id::SettleIn<'_>,
    crate::session::subscriber::DeclareSubscriber<'_>,
    crate::session::subscriber::DeleteSubscriber<'_>,
    crate::session::subscriber::JoinGroup<'_>,
    crate::sharding::growth::FetchLayout,
    crate::sharding::growth::StoreLayout,
    crate::sharding::messages::forwarded::AcceptForwarded,
    crate::sharding::messages::keyed::PublishKeyed,
    crate::sharding::messages::keyed::PublishWithModes,
    crate::sharding::messages::receipts::ClearReceipts<'_>,
    crate::sharding::messages::receipts::OpenReceipts<'_>,
    crate::sharding::messages::receipts::PublishRows<'_>,
    crate::sharding::topology::auto_delete::DeleteUnused<'_>,
    crate::sharding::topology::listeners::AddListener<'_>,
    crate::sharding::topology::listeners::AddTopicListener,
    crate::sharding::topology::listeners::DescribeOriginal<'_>,
    crate::sharding::topology::listeners::DropCopy<'_>,
    crate::sharding::topology::listeners::FindOriginalKind<'_>,
    crate::sharding::topology::namespaces::CopyPolicies,
    crate::sharding::topology::namespaces::DeclareNamespace<'_>,
    crate::sharding::topology::namespaces::DeletePolicy<'_>,
    crate::sharding::topology::namespaces::ListPolicies<'_>,
    crate::sharding::topology::namespaces::ListPolicyDigests<'_>,
    crate::sharding::topology::namespaces::ReadNamespace<'_>,
    crate::sharding::topology::namespaces::SetNamespace<'_>,
    crate::sharding::topology::namespaces::SetPolicy,
    crate::sharding::topology::released::CheckAlternate,
    crate::sharding::topology::released::ListListeners<'_>,
    crate::sharding::topology::table::FetchRoutes<'_>,
    crate::sharding::topology::table::StoreRoutes,
}

fn run<'a, On: Target + 'a, C: Call<On> + Deserialize<'a> + 'a>(
    end: &'a mut LinkEnd,
    bytes: &'a [u8],
) -> Served<'a> {
    Box::pin(async move {
        let (rule, reply) = loop {
            let call: C = arguments::decode(bytes)?;
            let rule = end.session.local().may_be_repeated().then(|| call.repeat());
            let changes_routes = call.changes_routes();
            let reply = match rule {
                Some(Repeat::Fail) => C::Reply::of_error(Refusal::LeaderChanged)?,
                _ => call.run_for_link(On::of(end)).await,
            };
            if changes_routes {
                end.session.local().shard.revoke_changed_grants().await;
            }
            // The lock may be that of the client's own earlier connection, on a node that is lost.
            let is_locked =
                matches!(reply.error(), Some(Refusal::QueueExclusive | Refusal::QueueInUse));
            if !is_locked || !Box::pin(end.session.local().shard.await_silent_homes()).await {
                break (rule, reply);
            }
        };
        if rule == Some(Repeat::MissingIsDone) && reply.error().is_some_and(Refusal::is_missing) {
            return encode(&Ok::<(), Refusal>(()));
        }
        encode(&reply)
    })
}

/// Describes a call for its fixture, and checks that its reply suits its rule.
#[cfg(test)]
fn signature<On: Target, C: Call<On> + Deserialize<'static>>() -> Signature {
    use crate::delivery::link::decode;
    use crate::delivery::link::sample::samples;
    let can_fail = C::Reply::of_error(Refusal::LeaderChanged).is_some();
    for call in samples::<C>().unwrap() {
        let suits = match call.repeat() {
            Repeat::Fail => can_fail,
            Repeat::MissingIsDone if can_fail => {
                decode::<C::Reply>(&encode(&Ok::<(), Refusal>(())).unwrap()).is_some()
            }
            _ => true,
        };
        assert!(suits, "the reply of {} cannot express {:?}", C::NAME, call.repeat());
    }
    Signature::call::<C, C::Reply>(C::NAME)
}

#[cfg(test)]
fn rules_of<On: Target, C: Call<On> + Deserialize<'static>>() -> Vec<(&'static str, Repeat)> {
    let samples = crate::delivery::link::sample::samples::<C>().unwrap();
    samples.iter().map(|call| (C::NAME, call.repeat())).collect()
}
