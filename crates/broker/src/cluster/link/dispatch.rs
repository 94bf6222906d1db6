//! Finds the handler of a remote method.

use crate::delivery::link::Handler;
use crate::session::Session;

type Serve = fn(&str) -> Option<Handler<Session>>;

/// The `serve` function of each file that defines remote methods.
const FILES: &[Serve] = &[
    crate::admin::browse::serve,
    crate::admin::definition::serve,
    crate::admin::explain::serve,
    crate::admin::explain_components::serve,
    crate::admin::explain_publishing::serve,
    crate::admin::find::serve,
    crate::admin::follow::serve,
    crate::admin::handlers::at_leader::serve,
    crate::admin::lookups::serve,
    crate::admin::merged::calls::serve,
    crate::admin::moving::serve,
    crate::admin::purge::serve,
    crate::admin::push_shards::serve,
    crate::admin::redrive::serve,
    crate::admin::rewind::serve,
    crate::admin::route_preview::serve,
    crate::admin::routed::serve,
    crate::admin::shared::serve,
    crate::cluster::logins::serve,
    crate::persistent::linked::serve,
    crate::persistent::records::serve,
    crate::persistent::shard_receipts::serve,
    crate::schedule::shards::serve,
    crate::session::change::layout::serve,
    crate::session::change::listeners::serve,
    crate::session::change::routed::serve,
    crate::session::change::routing_table::serve,
    crate::session::forwarded::serve,
    crate::session::keyed::serve,
    crate::session::linked::commit::serve,
    crate::session::linked::consume::serve,
    crate::session::linked::owners::serve,
    crate::session::linked::settle::serve,
    crate::session::subscriber::serve,
];

pub(super) fn handler(name: &str) -> Option<Handler<Session>> {
    FILES.iter().find_map(|serve| serve(name))
}
