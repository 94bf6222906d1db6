//! Merges the pages of all shards.
//!
//! Lists that are sorted by name keep that order. Connections, subscriptions and workers are listed
//! shard by shard. No page reads more than two pages from each shard.

use super::entry::{Entry, EntryPage};
use super::position::{Position, split};
use super::{Merged, merge_by_name};
use crate::admin::list::{Collection, Item, ListRequest, Page, binding_page, read_place};
use crate::admin::request::Resource;
use crate::admin::router::merged::calls::ListPart;
use crate::delivery::partition::Boxed;
use crate::error::Refused;
use crate::session::Session;
use crate::session::call::Call as _;
use crate::session::local::ShardSession;
use courant_engine::partition::ShardSet;
use courant_engine::{BindTo, BindingPlace, Refusal, internal};
use serde::{Deserialize, Serialize};

/// The most items on a page.
const PAGE_MAX: usize = 1000;
/// The items that each shard is first asked for, in addition to twice its share of a page.
const SPARE_ITEMS: usize = 16;

/// A request for one shard's part of a page.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct PartRequest {
    what: Collection,
    of_queue: Option<String>,
    of_exchange: Option<String>,
    /// For bindings, the cursor of the merged list. Otherwise, the shard's own.
    after: Option<String>,
    count: usize,
    with_internal: bool,
    with_details: bool,
}

/// One shard's entries, and its cursor.
pub(crate) type SentPart = (Vec<Entry>, Option<String>);

impl Session {
    /// Returns one page of a list, with the details of its items. Unlike
    /// [`AdminRequest::List`](crate::AdminRequest::List), it also succeeds if a shard does not
    /// respond.
    pub async fn merged_list(
        &mut self,
        wanted: &ListRequest<'_>,
    ) -> Result<Merged<EntryPage>, Refused> {
        let page = self.list_entries(wanted, true).await;
        page.map_err(|refused| self.local().with_details(refused))
    }

    /// Returns one page of a list, or fails if a shard does not respond.
    pub(crate) async fn list_all(&mut self, wanted: &ListRequest<'_>) -> Result<Page, Refused> {
        self.list_entries(wanted, false).await?.complete().map(Page::from)
    }

    fn list_entries<'a>(
        &'a mut self,
        wanted: &'a ListRequest<'a>,
        with_details: bool,
    ) -> Boxed<'a, Result<Merged<EntryPage>, Refused>> {
        Box::pin(async move {
            let alias = self.session_queue(wanted.of).await;
            let of = alias.as_deref().map(Resource::Queue).or(wanted.of);
            let wanted = &ListRequest { of, ..*wanted };
            if wanted.what == Collection::Messages {
                return Ok(Merged::whole(self.list_messages(wanted).await?.into()));
            }
            wanted.check()?;
            let page = if self.router.has_links() {
                Box::pin(self.list_shards(wanted, with_details)).await
            } else if with_details {
                self.local()
                    .list(wanted)
                    .and_then(|page| self.local().entries(page))
                    .map(Merged::whole)
            } else {
                self.local().list(wanted).map(|page| Merged::whole(page.into()))
            };
            page.map_err(|refusal| wanted.error(refusal))
        })
    }

    /// Returns the queue of an MQTT session that a list names by its former name, `mqtt/ID`.
    pub(crate) async fn session_queue(&mut self, of: Option<Resource<'_>>) -> Option<String> {
        let Some(Resource::Queue(name)) = of else { return None };
        let queue = format!("{}{}", internal::SESSION, name.strip_prefix("mqtt/")?);
        let is_missing = self.routed().queue(name).await == Err(Refusal::NoSuchQueue);
        (is_missing && self.routed().queue(&queue).await.is_ok()).then_some(queue)
    }

    async fn list_shards(
        &mut self,
        wanted: &ListRequest<'_>,
        with_details: bool,
    ) -> Result<Merged<EntryPage>, Refusal> {
        let what = wanted.what;
        let has_filter = matches!(what, Collection::Bindings | Collection::Subscriptions);
        let (of_queue, of_exchange) = match wanted.of.filter(|_| has_filter).map(Resource::bind_to)
        {
            Some(BindTo::Queue(name)) => (Some(name.to_owned()), None),
            Some(BindTo::Exchange(name)) => (None, Some(name.to_owned())),
            None => (None, None),
        };
        let shards = match &of_queue {
            Some(name) => ShardSet::of(self.owner(name)),
            // A namespace is created there last, so it then exists on every shard.
            None if what == Collection::Namespaces => ShardSet::of(0),
            None => self.shards(),
        };
        let (after, with_internal) = (wanted.after.map(str::to_owned), wanted.with_internal);
        let count = wanted.count.clamp(1, PAGE_MAX);
        let part =
            PartRequest { what, of_queue, of_exchange, after, count, with_internal, with_details };
        if !matches!(what, Collection::Sessions | Collection::Subscriptions | Collection::Workers) {
            return self.list_by_name(shards, part).await;
        }
        let mut page = self.list_by_shard(shards, part).await?;
        if what == Collection::Sessions {
            self.add_link_usage(&mut page).await;
        }
        page.value.entries.retain(|entry| match &entry.item {
            Item::Session(report) => !wanted.is_slow || report.is_slow(),
            Item::Subscription(report) => !wanted.is_slow || report.is_slow(),
            _ => true,
        });
        Ok(page)
    }

    /// Asks each shard for about its share of the page. If the names are spread unevenly, a second
    /// round fills the page.
    async fn list_by_name(
        &mut self,
        shards: ShardSet,
        mut part: PartRequest,
    ) -> Result<Merged<EntryPage>, Refusal> {
        let (what, count) = (part.what, part.count);
        let mut page = Merged::whole(EntryPage::default());
        for share in [2 * count / shards.len().max(1) + SPARE_ITEMS, count] {
            let left = count - page.value.entries.len();
            part.count = share.min(left);
            let responsive = ShardSet(shards.0 & !page.missing.0);
            let parts = self.parts(responsive, &part).await?;
            let parts = page.absorb(parts);
            let sorted = parts.into_iter().map(|(shard, EntryPage { entries, next })| {
                let keyed = |it: Entry| Some((Position::of(&it.item, shard)?, (shard, it)));
                let next = next.and_then(|cursor| Position::after(what, shard, cursor));
                (entries.into_iter().filter_map(keyed).collect::<Vec<_>>(), next)
            });
            let (mut all, next) = merge_by_name(sorted.collect(), usize::MAX);
            if what == Collection::Exchanges {
                all = self.without_copies(all);
            }
            let (all, next) = merge_by_name(vec![(all, next)], left);
            page.value.entries.extend(all.into_iter().map(|(_, (_, entry))| entry));
            page.value.next = next.map(Position::cursor);
            if page.value.next.is_none() || page.value.entries.len() >= count {
                break;
            }
            part.after.clone_from(&page.value.next);
        }
        Ok(page)
    }

    /// Reduces sorted exchanges to their originals, which then count the bindings of all shards.
    fn without_copies(&self, all: Vec<(Position, (u16, Entry))>) -> Vec<(Position, (u16, Entry))> {
        let (mut kept, mut all) = (Vec::new(), all.into_iter().peekable());
        while let Some((position, first)) = all.next() {
            let rest = std::iter::from_fn(|| all.next_if(|(other, _)| *other == position));
            let (mut original, mut bindings) = (None, 0);
            for (shard, entry) in std::iter::once(first).chain(rest.map(|(_, it)| it)) {
                let Item::Exchange(name, exchange) = &entry.item else { continue };
                bindings += exchange.bindings;
                if self.owner(name) == shard {
                    original = Some((shard, entry));
                }
            }
            if let Some((_, Entry { item: Item::Exchange(_, exchange), .. })) = &mut original {
                exchange.bindings = bindings;
            }
            kept.extend(original.map(|original| (position, original)));
        }
        kept
    }

    /// Appends the pages of consecutive shards while they fit. The cursor has the next shard, and
    /// its own cursor if it has been listed in part.
    async fn list_by_shard(
        &mut self,
        shards: ShardSet,
        mut part: PartRequest,
    ) -> Result<Merged<EntryPage>, Refusal> {
        let cursor = part.after.take();
        let (first, after) = cursor.as_deref().map_or(Some((0, "")), split).unzip();
        let first = first.filter(|it| cursor.is_none() || shards.has(*it));
        let first = first.ok_or(Refusal::BadOption)?;
        let rest = ShardSet(shards.0 & !ShardSet::all(first).0);
        let mut page = EntryPage::default();
        part.after = after.filter(|after| !after.is_empty()).map(str::to_owned);
        let asked = if part.after.is_some() {
            page.next = rest.iter().nth(1).map(|shard| format!("{shard}:"));
            ShardSet::of(first)
        } else {
            rest
        };
        Ok(self.parts(asked, &part).await?.map(|parts| {
            for (shard, EntryPage { entries, next }) in parts {
                if !page.entries.is_empty() && page.entries.len() + entries.len() > part.count {
                    page.next = Some(format!("{shard}:"));
                    break;
                }
                page.entries.extend(entries);
                if let Some(after) = next {
                    page.next = Some(format!("{shard}:{after}"));
                    break;
                }
            }
            page
        }))
    }

    /// Returns the page of each of these shards. Only its owner knows whether an exchange exists.
    async fn parts(
        &mut self,
        shards: ShardSet,
        part: &PartRequest,
    ) -> Result<Merged<Vec<(u16, EntryPage)>>, Refusal> {
        let received = |(entries, next): SentPart| EntryPage { entries, next };
        if let Some(queue) = &part.of_queue {
            // As in any request about one name, the session's own link reports a denial.
            let owner = self.owner(queue);
            let sent = self.router.call_on(owner, ListPart { part: part.clone() }).await??;
            return Ok(Merged::whole(vec![(owner, received(sent))]));
        }
        let own = match shards.has(self.here()).then(|| self.local().list_part(part)) {
            Some(Err(refusal)) if refusal != Refusal::NoSuchExchange => return Err(refusal),
            own => own.map(|page| (self.here(), page)),
        };
        let others =
            self.router.gather_from(shards, ListPart { part: part.clone() }.request()).await;
        let others = others.into_iter().map(|(shard, it)| (shard, it.map(|it| it.map(received))));
        let mut pages = Merged::whole(Vec::new());
        let owner = part.of_exchange.as_ref().map(|it| self.owner(it));
        for (shard, result) in pages.absorb(Merged::of(own, others)) {
            match result {
                Ok(page) => pages.value.push((shard, page)),
                Err(Refusal::NoSuchExchange) if owner != Some(shard) => {}
                Err(it @ (Refusal::NoSuchExchange | Refusal::BadOption | Refusal::NotAllowed)) => {
                    return Err(it);
                }
                Err(cause) => pages.note(shard, cause),
            }
        }
        Ok(pages)
    }
}

impl ShardSession {
    /// Returns this shard's part of a page.
    pub(super) fn list_part(&self, part: &PartRequest) -> Result<EntryPage, Refusal> {
        let of_queue = part.of_queue.as_deref().map(Resource::Queue);
        let of = of_queue.or(part.of_exchange.as_deref().map(Resource::Exchange));
        let (after, count, with_internal) = (part.after.as_deref(), part.count, part.with_internal);
        let wanted = ListRequest { of, after, count, with_internal, ..ListRequest::new(part.what) };
        let page = match (part.what, after) {
            (Collection::Bindings, Some(cursor)) => self.bindings_after(of, cursor, count)?,
            _ => self.list(&wanted)?,
        };
        let mut page = if part.with_details { self.entries(page)? } else { page.into() };
        self.make_ids_unique(&mut page.entries);
        Ok(page)
    }

    /// Lists the bindings of this shard that follow a cursor of the merged list.
    fn bindings_after(
        &self,
        of: Option<Resource<'_>>,
        cursor: &str,
        count: usize,
    ) -> Result<Page, Refusal> {
        let (shard, place) = split(cursor).ok_or(Refusal::BadOption)?;
        let BindingPlace { exchange, at } = read_place(place).ok_or(Refusal::BadOption)?;
        let place = BindingPlace { exchange, at: at.filter(|_| shard == self.here()) };
        let (of, start) = (of.map(Resource::bind_to), (Some(&place), self.here() > shard));
        self.bindings_from(of, start, count).map(binding_page)
    }
}
