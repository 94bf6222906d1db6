//! Charges the body and the response of the current request to its user's memory.

use super::problem::Problem;
use axum::body::{Body, Bytes, HttpBody as _};
use axum::http::header::CONTENT_LENGTH;
use axum::http::{Response, Version};
use courant::Refusal;
use courant::memory::{Reservation, SMALL_BYTES_MAX, UserMemory};
use courant::tasks;
use http_body_util::{BodyExt as _, StreamBody};
use hyper::body::Frame;
use std::cell::RefCell;
use std::io::{self, Read as _};
use std::time::Duration;
use tokio::sync::mpsc;

/// The bytes that a client may send ahead on an HTTP/2 stream, also while its request waits.
pub(super) const STREAM_WINDOW_BYTES: u32 = 256 << 10;
/// The most bytes of a response that the connection gets at once.
const PIECE_BYTES: usize = 32 << 10;
/// The time after which a response is aborted if its client reads nothing. It exceeds that of an
/// outbox, which logs and counts the slow reader of an event stream.
const WRITE_PATIENCE: Duration = Duration::from_secs(35);

tokio::task_local! {
    static REQUEST: RefCell<(UserMemory, Option<Reservation>, Version)>;
}

/// Runs a request, and releases the memory of its body afterward.
pub(super) fn scope<F: Future>(version: Version, work: F) -> impl Future<Output = F::Output> {
    REQUEST.scope(RefCell::new((UserMemory::default(), None, version)), work)
}

pub(super) fn set_user(user: UserMemory) {
    let _ = REQUEST.try_with(|it| it.borrow_mut().0 = user);
}

pub(super) fn user() -> UserMemory {
    REQUEST.try_with(|it| it.borrow().0.clone()).unwrap_or_default()
}

/// Takes the reservation of the request's body, which [`keep`] puts back.
pub(super) fn take() -> Reservation {
    REQUEST.try_with(|it| it.borrow_mut().1.take()).ok().flatten().unwrap_or_else(|| user().input())
}

pub(super) fn keep(reservation: Reservation) {
    let _ = REQUEST.try_with(|it| it.borrow_mut().1 = Some(reservation));
}

/// Waits until the request's body may take `bytes`.
pub(super) async fn reserve(bytes: usize) -> Result<(), Problem> {
    if bytes > SMALL_BYTES_MAX {
        let mut reservation = take();
        grow(&user(), &mut reservation, bytes).await?;
        keep(reservation);
    }
    Ok(())
}

/// Counts the bytes that a waiting request holds, or that its client may send meanwhile.
pub(super) fn backlog(user: &UserMemory, bytes: usize) -> Result<Reservation, Problem> {
    user.backlog(bytes).ok_or_else(|| {
        let detail = "too many requests of this user are waiting for memory or for a full queue. \
                      Retry with fewer concurrent requests, or raise limits.memory_max_bytes";
        Problem::new(Refusal::TooManyRequests, detail.to_owned())
    })
}

/// Grows a reservation. The window of an HTTP/2 request counts while it waits.
pub(super) async fn grow(
    user: &UserMemory,
    reservation: &mut Reservation,
    bytes: usize,
) -> Result<(), Problem> {
    if reservation.try_grow(bytes) {
        return Ok(());
    }
    // Only gRPC streams run outside a scope.
    let has_window = REQUEST.try_with(|it| it.borrow().2 >= Version::HTTP_2).unwrap_or(true);
    // A request that has been granted memory always finishes.
    let counts = has_window && reservation.bytes() == 0;
    let _window = counts.then(|| backlog(user, STREAM_WINDOW_BYTES as usize)).transpose()?;
    *reservation = Box::pin(std::mem::take(reservation).grown(bytes)).await;
    Ok(())
}

/// Decompresses a request, and grows its reservation with the result.
pub(super) async fn gunzip(
    packed: &[u8],
    bytes_max: usize,
    user: &UserMemory,
    reservation: &mut Reservation,
) -> Result<Bytes, Problem> {
    let mut decoder = flate2::bufread::MultiGzDecoder::new(packed);
    let (mut bytes, mut limit) = (Vec::new(), SMALL_BYTES_MAX / 2);
    while bytes.len() <= bytes_max {
        limit = limit.min(bytes_max + 1);
        grow(user, reservation, packed.len() + limit).await?;
        let more = limit - bytes.len();
        bytes.reserve_exact(more);
        match (&mut decoder).take(more as u64).read_to_end(&mut bytes) {
            Ok(count) if count < more => return Ok(bytes.into()),
            Ok(_) => limit *= 2,
            Err(error) => {
                let detail = format!("cannot decompress the gzip request body: {error}");
                return Err(Problem::bad(detail));
            }
        }
    }
    let detail = format!("the decompressed body exceeds the limit of {bytes_max} bytes");
    Err(Problem::new(Refusal::MessageTooLarge, detail))
}

/// Counts a large response until its client has read it.
pub(super) fn charge_response(mut response: Response<Body>) -> Response<Body> {
    let bytes = response.body().size_hint().exact().and_then(|it| usize::try_from(it).ok());
    let Some(bytes) = bytes.filter(|it| *it > SMALL_BYTES_MAX) else { return response };
    response.headers_mut().insert(CONTENT_LENGTH, bytes.into());
    response.map(|body| charge(body, bytes))
}

/// Like [`charge_response`], for a body of `bytes`.
pub(super) fn charge(body: Body, bytes: usize) -> Body {
    if bytes <= SMALL_BYTES_MAX {
        return body;
    }
    let mut reservation = user().output();
    reservation.set(bytes);
    paced(body, Some(reservation), std::future::pending())
}

/// Passes a body on in copied pieces, and drops it on `abort` or if the client stops reading.
/// This takes a task, because a connection that cannot write neither polls nor drops its body.
pub(super) fn paced(
    mut body: Body,
    reservation: Option<Reservation>,
    abort: impl Future<Output = ()> + Send + 'static,
) -> Body {
    // `None` marks the regular end.
    let (sender, mut receiver) = mpsc::channel(2);
    let copy = async move {
        let _reservation = reservation;
        let send = |frame| sender.send_timeout(frame, WRITE_PATIENCE);
        loop {
            let frame = tokio::select! {
                frame = body.frame() => frame.transpose().ok()?,
                () = sender.closed() => return None,
            };
            let Some(data) = frame.as_ref().and_then(Frame::data_ref) else {
                return send(frame).await.ok().and(send(None).await.ok());
            };
            for piece in data.chunks(PIECE_BYTES) {
                send(Some(Frame::data(Bytes::copy_from_slice(piece)))).await.ok()?;
            }
        }
    };
    tasks::spawn(async move {
        tokio::select! {
            _ = copy => {}
            () = abort => {}
        }
    });
    Body::new(StreamBody::new(futures_util::stream::poll_fn(move |context| {
        let aborted = || io::Error::from(io::ErrorKind::TimedOut);
        receiver.poll_recv(context).map(|frame| frame.ok_or_else(aborted).transpose())
    })))
}
