//! Finds the handler of a remote method.

use crate::delivery::link::Handler;
use crate::session::Session;

type Serve = fn(&str) -> Option<Handler<Session>>;

macro_rules! files {
    ($($($serve:ident)::+,)*) => {
        const FILES: &[Serve] = &[$($($serve)::+),*];

        #[cfg(test)]
        pub(super) fn signatures() -> Vec<crate::delivery::link::signature::Signature> {
            [$($($serve)::+::signatures()),*].into_iter().flatten().collect()
        }
    };
}

// The `serve` function of each file that defines remote methods.
files![
    crate::admin::browse::serve,
    crate::admin::definition::serve,
    crate::admin::explain::serve,
    crate::admin::explain_components::serve,
    crate::admin::explain_publishing::serve,
    crate::admin::find::serve,
    crate::admin::follow::serve,
    crate::admin::handlers::at_leader::serve,
    crate::admin::lookups::serve,
    crate::sharding::admin::merged::calls::serve,
    crate::admin::moving::serve,
    crate::admin::purge::serve,
    crate::sharding::admin::pushes::serve,
    crate::admin::redrive::serve,
    crate::admin::rewind::serve,
    crate::admin::route_preview::serve,
    crate::sharding::admin::lookups::serve,
    crate::sharding::topology::namespaces::serve,
    crate::cluster::logins::serve,
    crate::persistent::linked::serve,
    crate::persistent::records::serve,
    crate::sharding::messages::receipts::serve,
    crate::sharding::messages::schedules::serve,
    crate::sharding::growth::serve,
    crate::sharding::topology::listeners::serve,
    crate::sharding::topology::auto_delete::serve,
    crate::sharding::topology::change::serve,
    crate::sharding::topology::table::serve,
    crate::sharding::messages::forwarded::serve,
    crate::sharding::messages::keyed::serve,
    crate::session::linked::commit::serve,
    crate::session::linked::consume::serve,
    crate::sharding::legacy::alternates::serve,
    crate::sharding::legacy::owners::serve,
    crate::session::linked::settle::serve,
    crate::session::subscriber::serve,
];

pub(super) fn handler(name: &str) -> Option<Handler<Session>> {
    FILES.iter().find_map(|serve| serve(name))
}
