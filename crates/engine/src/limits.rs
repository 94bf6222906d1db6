//! All limits of the engine, with assertions for the relations between them.

/// Longest name of a namespace, exchange, queue, topic or routing key, in bytes.
pub const NAME_BYTES_MAX: usize = 255;
/// The longest MQTT topic, and the longest pattern of a topic exchange, in bytes.
pub const TOPIC_BYTES_MAX: usize = 65_535;
/// The most levels of a topic pattern, which limits the depth of the index.
pub const TOPIC_LEVELS_MAX: usize = 256;
/// Entries of one chunk of a queue. The crate's own tests, the model among them, make do with few,
/// so that short queues have many chunks.
pub const CHUNK_ENTRIES: usize = if cfg!(test) { 128 } else { 4096 };
/// Most messages one step of the engine may touch before it gives the shard back.
pub const STEP_MESSAGES_MAX: usize = 1024;
/// Bytes that one step hands over, give or take a message, so that a slow client is noticed in
/// time.
pub const STEP_BYTES_MAX: u64 = 64 << 10;
/// Deliveries one subscription gets before it is the next one's turn.
pub const TURN_MESSAGES_MAX: u32 = 8;
/// Most open deliveries of one subscription.
pub const CREDIT_MAX: u32 = 65_535;
/// Open deliveries of one subscription when it does not say.
pub const CREDIT_DEFAULT: u32 = 256;
/// How long a delivery may stay unsettled before it goes back, when the queue does not say.
pub const VISIBILITY_MS_DEFAULT: u64 = 300_000;
/// Longest visibility deadline, and the longest extension: 12 hours.
pub const VISIBILITY_MS_MAX: u64 = 12 * 3_600_000;
/// Shortest visibility deadline.
pub const VISIBILITY_MS_MIN: u64 = 100;
/// Largest body plus properties of one message, in bytes.
pub const MESSAGE_BYTES_MAX: u32 = 16 * 1024 * 1024 + 128 * 1024;
/// Open deliveries of one shard: the lease number has 24 bits for the slot.
pub const LEASES_MAX: u32 = (1 << 24) - 1;
/// Sequence numbers that one reservation covers.
pub const SEQ_BLOCK: u64 = 1 << 32;
/// Queues that one message may be routed to.
pub const TARGETS_MAX: usize = 65_535;
/// Exchanges that one message may come through.
pub const ROUTE_EXCHANGES_MAX: usize = 1024;
/// Subscriptions of one session.
pub const SUBSCRIPTIONS_MAX: usize = 1024;
/// Queues in one shard.
pub const QUEUES_MAX: usize = 1_000_000;
/// Exchanges in one shard.
pub const EXCHANGES_MAX: usize = 1_000_000;
/// Bindings of one exchange.
pub const BINDINGS_MAX: usize = 1_000_000;
/// Most messages that a queue may be limited to.
pub const QUEUE_LENGTH_MAX: u64 = 1 << 40;
/// Most bytes that a queue may be limited to.
pub const QUEUE_BYTES_MAX: u64 = 1 << 50;
/// Longest time to live of a message, and of a queue that nobody uses: 100 years.
pub const TTL_MS_MAX: u64 = 100 * 365 * 86_400_000;
/// Shortest time after which a queue that nobody uses goes.
pub const UNUSED_MS_MIN: u64 = 100;
/// Most failed attempts that a queue may allow.
pub const MAX_ATTEMPTS_MAX: u16 = u16::MAX - 1;

const _: () = assert!(CHUNK_ENTRIES.is_multiple_of(64));
const _: () = assert!(CREDIT_DEFAULT <= CREDIT_MAX);
const _: () = assert!(CREDIT_MAX < LEASES_MAX);
const _: () = assert!(VISIBILITY_MS_MIN < VISIBILITY_MS_DEFAULT);
const _: () = assert!(VISIBILITY_MS_DEFAULT < VISIBILITY_MS_MAX);
const _: () = assert!((TURN_MESSAGES_MAX as usize) < STEP_MESSAGES_MAX);

/// Names, bindings or slots that one page looks at.
pub(crate) const LOOKED_AT_MAX: usize = 1000;

/// The most messages by which the output of jobs may exceed a queue's `max_length`.
pub const OVERDRAFT_MESSAGES_MAX: u64 = 10_000;
/// The most bytes by which the output of jobs may exceed a queue's `max_bytes`.
pub const OVERDRAFT_BYTES_MAX: u64 = 64 << 20;
/// The highest priority.
pub const PRIORITY_MAX: u8 = u8::MAX;
/// The default of a queue's `max_priority`, and the highest priority before format 7.
pub const PRIORITY_DEFAULT_MAX: u8 = 31;
/// The most policies of one namespace.
pub const POLICIES_MAX: usize = 1000;
/// The most push subscriptions of one namespace.
pub const PUSHES_PER_NAMESPACE_MAX: usize = 1000;
/// The most push subscriptions of all namespaces together.
pub const PUSHES_MAX: usize = 10_000;
/// The longest pattern of a policy, in bytes.
pub const POLICY_PATTERN_BYTES_MAX: usize = 4096;
/// The estimated memory that the compiled pattern of a new policy may use.
pub const POLICY_COMPILED_BYTES_MAX: usize = 4 << 20;
/// A namespace accepts no more policies once their compiled patterns use this much memory.
pub const POLICIES_COMPILED_BYTES_MAX: usize = 64 << 20;
/// The longest JSON of the arguments of a queue or an exchange, or the metadata of a namespace.
pub const ARGUMENTS_BYTES_MAX: usize = 60_000;
/// The most labels of one binding.
pub const BINDING_LABELS_MAX: usize = 1000;

/// The name of the limit that all namespaces share, in the result of [`crate::Engine::used_up`].
pub const TOPOLOGY_MEMORY: &str = "memory for queues, exchanges and bindings";
