//! The limits of the client. The relations between them are checked at compile time.

use std::time::Duration;

use courant_wire::BATCH_MAX;
use courant_wire::limits::MS_MAX;

/// The capacity of the command channel to the connection task.
pub(crate) const COMMANDS_MAX: usize = 1024;
/// The maximum number of commands that the task takes from the channel at once.
pub(crate) const COMMAND_BATCH_MAX: usize = 256;
/// The maximum number of commands, claims and subscribe requests awaiting a response.
pub(crate) const REQUESTS_MAX: usize = 1024;
/// The maximum number of polls for results that another request can have to wait for.
pub(crate) const RESULT_POLLS_MAX: usize = 4;
/// The number of unwritten bytes at which the task stops encoding more frames.
pub(crate) const OUT_BYTES_MAX: usize = 256 * 1024;
/// The maximum number of messages in a frame.
pub(crate) const FRAME_MESSAGES_MAX: usize = 1024;
/// The maximum size of a frame that has more than one message.
pub(crate) const FRAME_BYTES_MAX: usize = 64 * 1024;
/// The maximum size of the SETTLE frames waiting for the connection task.
pub(crate) const SETTLES_BYTES_MAX: usize = 1024 * 1024;
/// Reads up to this size are copied, so that a message does not keep the whole read buffer alive.
pub(crate) const COPIED_BYTES_MAX: usize = 8 * 1024;
/// The buffer space reserved for each read.
pub(crate) const READ_BYTES: usize = 64 * 1024;
/// The maximum total size of the ITEM replies to one command.
pub(crate) const ITEM_BYTES_MAX: usize = 16 * 1024 * 1024;
/// The maximum number of messages in a claim.
pub(crate) const CLAIM_MAX: u16 = 1024;
/// The maximum number of accepted connections that a listening client tries at a time.
pub(crate) const LOGINS_MAX: usize = 32;
/// The number of events that a receiver may lag behind.
pub(crate) const EVENTS_MAX: usize = 256;
/// The maximum number of unread messages in a live subscription.
pub(crate) const LIVE_MAX: usize = 8192;
/// The maximum size of those unread messages. A single larger message is still accepted.
pub(crate) const LIVE_BYTES_MAX: usize = 32 * 1024 * 1024;
/// The default prefetch limit of a subscription, in payload bytes.
pub(crate) const CREDIT_BYTES: u64 = 32 * 1024 * 1024;
/// The maximum number of sent and unconfirmed messages of a buffered publisher.
pub(crate) const BUFFER_IN_FLIGHT_MAX: usize = 8192;
/// The largest prefetch limit that the broker accepts.
pub(crate) const PREFETCH_MAX: u32 = 65_535;
/// The number of bytes of a reason that the broker stores.
pub(crate) const REASON_BYTES_MAX: usize = 512;
/// The size limit of the `stack` in the details of a failure.
pub(crate) const STACK_BYTES_MAX: usize = 4000;

/// The shortest read timeout.
pub(crate) const READ_WITHIN_MIN: Duration = Duration::from_millis(30);
/// The number of ticks without input after which the connection is closed. A PING is sent halfway.
pub(crate) const SILENT_TICKS_MAX: u32 = 15;
/// The shortest read timeout with which a client looks for a frozen node, in a third of that time.
pub(crate) const WATCHED_READ_MIN: Duration = Duration::from_secs(30);
/// The delay before messages rejected by a resource alarm are resent, unless the broker has sent
/// BLOCKED and will announce the end of the alarm itself.
pub(crate) const AGAIN_AFTER: Duration = Duration::from_secs(1);
/// The timeout for authenticating. A cluster node waits up to 5 seconds for a leader first.
pub(crate) const LOGIN_WITHIN: Duration = Duration::from_secs(10);
/// The time after which the next address is tried while the previous attempt continues.
pub(crate) const NEXT_ADDRESS_AFTER: Duration = Duration::from_secs(2);
/// The initial reconnect delay, which doubles after each attempt.
pub(crate) const PAUSE_MIN: Duration = Duration::from_millis(50);
/// The maximum reconnect delay.
pub(crate) const PAUSE_MAX: Duration = Duration::from_secs(5);
/// The maximum reconnect delay with several addresses, where outages are normally short.
pub(crate) const CLUSTER_PAUSE_MAX: Duration = Duration::from_millis(500);
/// The shortest idle timeout that the broker accepts.
pub(crate) const IDLE_MIN: Duration = Duration::from_secs(1);
/// The shortest lease that the broker accepts.
pub(crate) const LEASE_MIN: Duration = Duration::from_millis(100);
/// The longest lease and idle timeout that the broker accepts.
pub(crate) const LEASE_MAX: Duration = Duration::from_hours(12);
/// How long a worker that is shutting down waits for the broker, or for canceled handlers.
pub(crate) const SHUTDOWN_STEP_WITHIN: Duration = Duration::from_secs(3);
/// How far a rate limit may fall behind its schedule and still catch up.
pub(crate) const RATE_SLACK: Duration = Duration::from_millis(10);

/// Converts a duration to milliseconds, up to the maximum that the protocol allows.
pub(crate) fn milliseconds(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(MS_MAX).min(MS_MAX)
}

const _: () = {
    assert!(FRAME_MESSAGES_MAX <= BATCH_MAX);
    assert!(COMMAND_BATCH_MAX <= COMMANDS_MAX && COMMAND_BATCH_MAX <= BATCH_MAX);
    assert!(FRAME_BYTES_MAX <= OUT_BYTES_MAX);
    assert!(STACK_BYTES_MAX <= courant_wire::admin::STACK_BYTES_MAX);
};
