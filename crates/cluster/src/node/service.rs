//! Answers the RPCs of other nodes.

use super::core::{Core, Member};
use super::{forward, members, repair, status, upkeep};
use crate::net::channel::only;
use crate::net::messages::{Append, Appended, Ballot, Install, Method, Number, Transfer};
use crate::net::server::{Call, Response, Responses, Service, reject};
use crate::net::wire::Target;
use crate::raft::record;
use crate::raft::types::Types;
use futures_util::StreamExt as _;
use futures_util::future::BoxFuture;
use openraft::Snapshot;
use openraft::raft::{AppendEntriesRequest, TransferLeaderRequest, VoteRequest};
use std::fmt::Display;
use std::sync::Arc;
use tonic::{Status, Streaming};

/// A node that is known to be a member.
#[derive(Clone)]
struct Joined(Arc<Core>);

impl Joined {
    fn member(&self) -> Result<&Member, Status> {
        self.0.member().ok_or_else(not_it)
    }
}

fn not_it() -> Status {
    Status::unavailable("another member now has this address")
}

fn stopped(cause: impl Display) -> Status {
    Status::unavailable(cause.to_string())
}

impl Service for Core {
    fn serve(self: Arc<Self>, call: Call) -> BoxFuture<'static, Response> {
        let Target { cluster, node } = call.target;
        let is_target = self.member().is_some_and(|member| {
            member.cluster == cluster && (member.id == node || call.method == Method::Join)
        });
        let (core, method) = (Joined(self), call.method);
        match method {
            Method::Hello => call.unary(move |(): ()| async move { Ok(status::hello(&core.0)) }),
            _ if !is_target => reject(not_it()),
            Method::Append => call.stream(move |requests| async move { core.append(requests) }),
            Method::Heartbeat => call.unary(move |request| core.heartbeat(request)),
            Method::Vote | Method::PreVote => call.unary(move |ballot| core.vote(method, ballot)),
            Method::TransferLeader => call.unary(move |request| core.transfer(request)),
            Method::Install => call.unary(move |request| core.install(request)),
            Method::Join => call.unary(move |join| async move {
                Ok(Number { value: members::add(&core.0, core.member()?, join).await? })
            }),
            Method::Snapshot => call.stream(move |request: Streaming<Number>| async move {
                repair::upload(core.member()?, only(request).await?.value).await
            }),
            Method::ReadBody => call.unary(move |seq: Number| async move {
                repair::serve_body(core.member()?, seq.value).await
            }),
            Method::Barrier => call.unary(move |(): ()| async move {
                Ok(Number { value: upkeep::confirmed(&core.0, core.member()?)? })
            }),
            Method::Lead => call.unary(move |id: Number| async move {
                members::lead(&core.0, core.member()?, id.value).await
            }),
            Method::Remove => call.unary(move |id: Number| async move {
                members::remove(&core.0, core.member()?, id.value).await
            }),
            Method::Forward => {
                call.stream(move |requests| async move { forward::accept(&core.0, requests).await })
            }
        }
    }
}

impl Joined {
    /// Passes entries to Raft. The stream ends at entries for which the disk has no space, because
    /// Raft would otherwise wait for it and stop answering heartbeats.
    fn append(&self, requests: Streaming<Append>) -> Result<Responses<Appended>, Status> {
        let member = self.member()?;
        let (log, machine) = (member.log.clone(), Arc::clone(&member.machine));
        let fits = move |request: &Append| {
            let batches = request.entries.iter().filter_map(|entry| entry.batch.as_ref());
            let bytes = batches.map(bytes::Bytes::len).sum();
            bytes == 0 || !machine.is_stalled() && log.has_room(bytes)
        };
        let requests = requests.scan((), move |(), request| {
            std::future::ready(request.ok().filter(&fits).map(AppendEntriesRequest::<Types>::from))
        });
        let responses = member.raft.stream_append(requests);
        Ok(responses.map(|result| result.map(|it| Appended::of(&it)).map_err(stopped)).boxed())
    }

    async fn heartbeat(self, request: Append) -> Result<Appended, Status> {
        let request = AppendEntriesRequest::<Types>::from(request);
        let previous = request.prev_log_id;
        let response = self.member()?.raft.append_entries(request).await.map_err(stopped)?;
        Ok(Appended::of(&response.into_stream_result(previous, previous)))
    }

    async fn vote(self, method: Method, ballot: Ballot) -> Result<Ballot, Status> {
        let request = VoteRequest {
            vote: ballot.vote.into(),
            last_log_id: ballot.last.map(Into::into),
            leadership_transfer: ballot.is_transfer,
        };
        let raft = &self.member()?.raft;
        let response = if method == Method::Vote {
            raft.vote(request).await
        } else {
            raft.pre_vote(request).await
        };
        let response = response.map_err(stopped)?;
        let (vote, last) = (response.vote.into(), response.last_log_id.map(Into::into));
        Ok(Ballot { vote, last, is_transfer: false, is_granted: response.vote_granted })
    }

    async fn transfer(self, Transfer { from, to, last }: Transfer) -> Result<(), Status> {
        let request = TransferLeaderRequest::new(from.into(), to, last.map(Into::into));
        self.member()?.raft.handle_transfer_leader(request).await.map_err(stopped)?.map_err(stopped)
    }

    /// Fetches the leader's files and installs them as a Raft snapshot.
    async fn install(self, request: Install) -> Result<record::Vote, Status> {
        let (member, vote) = (self.member()?, crate::raft::types::Vote::from(request.vote));
        let target = Target { cluster: member.cluster, node: vote.leader_id.node_id };
        let leader = self.0.channels.to(&request.source, target);
        let _copying = member.machine.copying.lock().await;
        let copy = repair::download(&self.0, &leader, request.checkpoint.count()).await;
        let snapshot =
            Snapshot { meta: request.checkpoint.meta(), snapshot: Some(copy.map_err(stopped)?) };
        let response = member.raft.install_full_snapshot(vote, snapshot).await.map_err(stopped)?;
        Ok(response.vote.into())
    }
}
