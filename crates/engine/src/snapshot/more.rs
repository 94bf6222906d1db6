//! The final section of a root, from version 5 on: deduplication keys, schedules and definitions.
//!
//! ```text
//!   parts of keys:  1 u8 │ page u64 │ until u64           a full part: its keys stand in a page
//!                or 2 u8 │ keys, as in a page, behind their number u32    the last one
//!   schedules:      namespace u32 │ name │ length of the definition u32 │ definition
//!                   │ record with the message u64 │ its bytes u32 │ done u64 │ ran u64
//!   definitions:    each as in its record. The whole list is omitted if it is empty.
//! ```

use crate::collections::bytes::{Bad, Input, put_count, put_u32, put_u64};
use crate::engine::Engine;
use crate::name::NamespaceId;
use crate::queue::page::{Contents, put_keys, take_keys};
use crate::record::UsedKey;
use crate::setting::definition::Definition;
use crate::snapshot::decode::take_name;
use crate::snapshot::pages::Paging;
use crate::snapshot::root::put_name;
use crate::state::dedup::Part;
use crate::state::durable::DurableState;
use crate::state::schedule::Schedule;
use std::sync::Arc;

const PAGED: u8 = 1;
const INLINE: u8 = 2;
/// The size that a page of keys counts as.
const PAGE_BYTES: u32 = 32 << 10;

/// Returns true if nothing of that is there.
pub(super) fn is_empty(durable: &DurableState) -> bool {
    durable.used_keys.parts.is_empty()
        && durable.schedules.is_empty()
        && durable.definitions().next().is_none()
}

pub(super) fn put(durable: &DurableState, paging: &mut Paging<'_>, out: &mut Vec<u8>) {
    put_count(out, durable.used_keys.parts.len());
    for (place, part) in durable.used_keys.placed_parts() {
        if !part.is_full() && part.page == 0 {
            out.push(INLINE);
            put_count(out, part.keys.len());
            put_keys(out, &part.keys);
            continue;
        }
        let mut page = part.page;
        if page == 0 {
            page = paging.add(Contents::Keys(Arc::clone(&part.keys)));
            paging.fresh_keys.push((place, page));
        }
        paging.all.push((page, PAGE_BYTES));
        out.push(PAGED);
        put_u64(out, page);
        put_u64(out, part.until_ms);
    }
    put_count(out, durable.schedules.len());
    for ((namespace, name), schedule) in &durable.schedules {
        put_u32(out, namespace.0);
        put_name(out, name);
        put_count(out, schedule.definition.len());
        out.extend_from_slice(schedule.definition.as_bytes());
        put_u64(out, schedule.template);
        put_u32(out, schedule.size);
        put_u64(out, schedule.done_ms);
        put_u64(out, schedule.ran_ms);
    }
    let definitions: Vec<_> = durable.definitions().collect();
    if !definitions.is_empty() {
        put_count(out, definitions.len());
        for definition in definitions {
            definition.encode(out);
        }
    }
}

pub(super) fn take(
    input: &mut Input<'_>,
    durable: &mut DurableState,
    pages: &mut Vec<(u64, u32)>,
) -> Result<(), Bad> {
    for _ in 0..input.count(5)? {
        match input.u8()? {
            PAGED => {
                let (page, until_ms) = (input.u64()?, input.u64()?);
                pages.push((page, PAGE_BYTES));
                durable.used_keys.adopt(Part { until_ms, page, ..Part::default() });
            }
            INLINE => {
                let count = input.count(UsedKey::BYTES)?;
                let keys = take_keys(input.take(count * UsedKey::BYTES)?);
                let keys = keys.ok_or(input.bad("invalid deduplication keys"))?;
                durable.used_keys.adopt(Part::new(keys, 0));
            }
            _ => return Err(input.bad("unknown section type")),
        }
    }
    for _ in 0..input.count(37)? {
        let namespace = NamespaceId(input.u32()?);
        let name = take_name(input)?;
        let len = input.count(1)?;
        let definition = std::str::from_utf8(input.take(len)?);
        let definition = definition.map_err(|_| input.bad("invalid schedule"))?.into();
        let (template, size) = (input.u64()?, input.u32()?);
        let (done_ms, ran_ms) = (input.u64()?, input.u64()?);
        let schedule = Schedule { definition, template, size, done_ms, ran_ms };
        let is_known = durable.namespaces.contains_key(&namespace);
        if !is_known || durable.schedules.insert((namespace, name), schedule).is_some() {
            return Err(input.bad("invalid schedule"));
        }
    }
    if input.left() == 0 {
        return Ok(());
    }
    for _ in 0..input.count(9)?.max(1) {
        if !durable.define(&Definition::take(input)?) {
            return Err(input.bad("invalid definition"));
        }
    }
    durable.policies.changed.clear();
    for id in durable.exchanges.keys().copied().collect::<Vec<_>>() {
        durable.name_alternate(id);
    }
    Ok(())
}

impl Engine {
    /// Returns the deduplication key pages that a restored engine must load first.
    pub fn key_pages(&self) -> Vec<u64> {
        let parts = self.durable.used_keys.parts.iter();
        parts.filter(|part| part.keys.is_empty()).map(|part| part.page).collect()
    }

    /// Loads a deduplication key page. Returns false if it is invalid.
    pub fn install_keys(&mut self, page: u64, bytes: &[u8]) -> bool {
        let Some(keys) = take_keys(bytes).filter(|keys| !keys.is_empty()) else { return false };
        self.durable.used_keys.fill(page, keys)
    }

    /// Continues without the keys whose pages are missing.
    pub fn forget_missing_keys(&mut self) {
        self.durable.used_keys.forget_missing();
    }
}
