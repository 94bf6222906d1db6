//! Lists every call that another node can send, and applies its rule for a leader change.

#[cfg(test)]
use crate::delivery::link::signature::Signature;
use crate::delivery::link::{Reply, arguments, encode};
use crate::session::Session;
use crate::session::call::{Call, Repeat};
use crate::session::local::ShardSession;
use crate::sharding::partition::Boxed;
use courant_engine::Refusal;
use serde::Deserialize;

/// The encoded reply to a call, or `None` if this node cannot decode its arguments.
type Served<'a> = Boxed<'a, Option<Vec<u8>>>;

macro_rules! registry {
    ($($($path:ident)::+ $(<$lifetime:lifetime>)?,)*) => {
        /// Starts a call. Returns `None` if its name is from a later release.
        pub(super) fn serve<'a>(session: &'a mut Session, name: &str, bytes: &'a [u8]) -> Option<Served<'a>> {
            $(if name == <crate::$($path)::+ $(<$lifetime>)?>::NAME {
                return Some(run::<_, crate::$($path)::+ $(<$lifetime>)?>(session, bytes));
            })*
            None
        }

        #[cfg(test)]
        pub(super) fn signatures() -> Vec<Signature> {
            vec![$(signature::<_, crate::$($path)::+ $(<$lifetime>)?>()),*]
        }
    };
}

/// The part of a link's session that a call runs on.
trait Target: Send {
    fn of(session: &mut Session) -> &mut Self;
}

impl Target for ShardSession {
    fn of(session: &mut Session) -> &mut Self {
        session.local_mut()
    }
}

impl Target for Session {
    fn of(session: &mut Session) -> &mut Self {
        session
    }
}

registry! {
    admin::browse::Browse<'_>,
    admin::browse::CancelMessages<'_>,
    admin::definition::DeclareExchangeWith<'_>,
    admin::definition::ReadLabels<'_>,
    admin::definition::WriteLabel<'_>,
    admin::explain::ExplainMessage<'_>,
    admin::explain::ExplainQueue<'_>,
    admin::explain_components::ReadComponentNotes<'_>,
    admin::explain_publishing::FindReach<'_>,
    admin::find::Scan<'_>,
    admin::follow::CancelCopy<'_>,
    admin::follow::EndDelay<'_>,
    admin::follow::Locate<'_>,
    admin::handlers::at_leader::Execute<'_>,
    admin::handlers::at_leader::ListFields<'_>,
    admin::handlers::at_leader::ShowFields<'_>,
    admin::lookups::CountQueue<'_>,
    admin::lookups::InspectExchange<'_>,
    admin::lookups::ProbeExchange<'_>,
    admin::lookups::ProbeQueue<'_>,
    admin::lookups::ReadAppliedSettings<'_>,
    admin::lookups::ReadOwnSettings<'_>,
    admin::lookups::ShowQueue<'_>,
    admin::moving::MoveMessages<'_>,
    admin::purge::Purge<'_>,
    admin::redrive::ChooseDeadLetters<'_>,
    admin::redrive::GroupDeadLetters,
    admin::redrive::ListDeadLetterDestinations,
    admin::rewind::Fork<'_>,
    admin::rewind::PreviewRewind<'_>,
    admin::rewind::Rewind<'_>,
    admin::route_preview::ListRouteListeners<'_>,
    admin::route_preview::TraceRoute<'_>,
    cluster::logins::FetchUsers<'_>,
    persistent::linked::CheckTopics,
    persistent::linked::ContinueReplay<'_>,
    persistent::linked::CountClients,
    persistent::linked::DeleteMqttState,
    persistent::linked::ListTopicKeys<'_>,
    persistent::linked::OpenClient,
    persistent::linked::PublishRetained<'_>,
    persistent::linked::SetMembership<'_>,
    persistent::linked::SetSessionExpiry<'_>,
    persistent::linked::SetWill,
    persistent::linked::StartReplay,
    persistent::linked::TakeSysTurn,
    persistent::records::RemoveRecord<'_>,
    persistent::records::StoreRecords<'_>,
    schedule::calls::EndSchedule<'_>,
    schedule::calls::ReadScheduleMessage<'_>,
    schedule::calls::RunSchedule<'_>,
    schedule::calls::SetSchedule<'_>,
    session::change::ChangeTopology<'_>,
    session::router::commit::CheckCommit<'_>,
    session::router::commit::Commit<'_>,
    session::router::consume::BeginDeliveries,
    session::router::consume::ChangeSubscription,
    session::router::consume::Claim<'_>,
    session::router::consume::Configure,
    session::router::consume::DeliverAsStream,
    session::router::consume::MarkWorker,
    session::router::consume::Receive<'_>,
    session::router::consume::SetArguments<'_>,
    session::router::consume::Subscribe<'_>,
    session::router::settle::Acknowledge<'_>,
    session::router::settle::Settle<'_>,
    session::settle_by_id::AcknowledgeUpTo<'_>,
    session::settle_by_id::AreQueued<'_>,
    session::settle_by_id::SettleIn<'_>,
    session::subscriber::DeclareSubscriber<'_>,
    session::subscriber::DeleteSubscriber<'_>,
    session::subscriber::JoinGroup<'_>,
    sharding::admin::lookups::AllowHearing<'_>,
    sharding::admin::lookups::CompareExchange<'_>,
    sharding::admin::lookups::CompareQueue<'_>,
    sharding::admin::lookups::FindOriginal<'_>,
    sharding::admin::lookups::FindSourceKind<'_>,
    sharding::admin::lookups::FindUsedQuota,
    sharding::admin::lookups::HasExchange<'_>,
    sharding::admin::lookups::HasSubscribers<'_>,
    sharding::admin::lookups::IsMissing<'_>,
    sharding::admin::lookups::ReadNamespaceMetadata,
    sharding::admin::lookups::ShowExchange<'_>,
    sharding::admin::merged::calls::CloseConnection<'_>,
    sharding::admin::merged::calls::CountConnections,
    sharding::admin::merged::calls::CountOutcomes,
    sharding::admin::merged::calls::FindQueues<'_>,
    sharding::admin::merged::calls::ListPart,
    sharding::admin::merged::calls::ReadHistory,
    sharding::admin::merged::calls::ReadLinkUsage,
    sharding::admin::merged::calls::ReadOverview,
    sharding::admin::merged::calls::ReadQueueEntries,
    sharding::admin::merged::calls::ReadQueueHistory<'_>,
    sharding::admin::merged::calls::ReadStats,
    sharding::admin::merged::calls::ReadTotals,
    sharding::admin::pushes::CheckPushQueue<'_>,
    sharding::admin::pushes::ListQueuePushes<'_>,
    sharding::admin::pushes::ServePush<'_>,
    sharding::growth::FetchLayout,
    sharding::growth::StoreLayout,
    sharding::legacy::alternates::CheckAlternate,
    sharding::legacy::owners::ListListeners<'_>,
    sharding::messages::forwarded::AcceptForwarded,
    sharding::messages::keyed::PublishKeyed,
    sharding::messages::keyed::PublishWithModes,
    sharding::messages::receipts::ClearReceipts<'_>,
    sharding::messages::receipts::OpenReceipts<'_>,
    sharding::messages::receipts::PublishRows<'_>,
    sharding::messages::schedules::ProbeDestination,
    sharding::topology::auto_delete::DeleteUnused<'_>,
    sharding::topology::listeners::AddListener<'_>,
    sharding::topology::listeners::AddTopicListener,
    sharding::topology::listeners::DescribeOriginal<'_>,
    sharding::topology::listeners::DropCopy<'_>,
    sharding::topology::listeners::FindOriginalKind<'_>,
    sharding::topology::namespaces::CopyPolicies,
    sharding::topology::namespaces::DeclareNamespace<'_>,
    sharding::topology::namespaces::DeletePolicy<'_>,
    sharding::topology::namespaces::ListPolicies<'_>,
    sharding::topology::namespaces::ListPolicyDigests<'_>,
    sharding::topology::namespaces::ReadNamespace<'_>,
    sharding::topology::namespaces::SetNamespace<'_>,
    sharding::topology::namespaces::SetPolicy,
    sharding::topology::table::FetchRoutes<'_>,
    sharding::topology::table::StoreRoutes,
}

fn run<'a, On: Target + 'a, C: Call<On> + Deserialize<'a> + 'a>(
    session: &'a mut Session,
    bytes: &'a [u8],
) -> Served<'a> {
    Box::pin(async move {
        let call: C = arguments::decode(bytes)?;
        let rule = session.local().may_be_repeated().then(|| call.repeat());
        let reply = match rule {
            Some(Repeat::Fail) => C::Reply::of_error(Refusal::LeaderChanged)?,
            _ => call.run_for_link(On::of(session)).await,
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
    use crate::delivery::link::{decode, sample::samples};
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
