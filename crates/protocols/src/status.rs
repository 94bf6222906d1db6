//! The status of every error in HTTP, gRPC, AMQP and MQTT. A new error does not compile until it
//! has a row here. The native protocols send its number and name.

use courant::Refusal;
use courant_wire::mqtt::reason::{
    ADMINISTRATIVE, BANNED, BUSY, CREDENTIALS, KEEP_ALIVE, MALFORMED, NOT_AUTHORIZED, QUOTA,
    SHUTTING_DOWN, TAKEN_OVER, TOO_LARGE, TOPIC, UNAVAILABLE, UNSPECIFIED,
};

/// How the protocols report an error.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Status {
    pub(crate) http: u16,
    pub(crate) grpc: tonic::Code,
    /// The AMQP reply code.
    pub(crate) amqp: u16,
    pub(crate) amqp_ends: Ends,
    /// The MQTT 5 reason code.
    pub(crate) mqtt: u8,
}

/// What an error closes in AMQP.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Ends {
    Channel,
    Connection,
}

macro_rules! statuses {
    ($($refusal:ident $http:literal $grpc:ident $amqp:literal $ends:ident $mqtt:ident;)*) => {
        impl Status {
            pub(crate) fn of(refusal: Refusal) -> Self {
                match refusal {
                    $(Refusal::$refusal => Self {
                        http: $http,
                        grpc: tonic::Code::$grpc,
                        amqp: $amqp,
                        amqp_ends: Ends::$ends,
                        mqtt: $mqtt,
                    },)*
                }
            }
        }
    };
}

// The columns are the error, HTTP, gRPC, AMQP, what AMQP closes, and MQTT. An error that cannot
// occur over AMQP, or that closes the connection anyway, has 320 (CONNECTION_FORCED).
statuses! {
    LineTooLong             400 InvalidArgument    320 Connection UNSPECIFIED;
    UnknownVerb             404 Unimplemented      320 Connection UNSPECIFIED;
    MissingField            400 InvalidArgument    320 Connection UNSPECIFIED;
    BadOption               400 InvalidArgument    406 Channel    UNSPECIFIED;
    BadSize                 400 InvalidArgument    320 Connection UNSPECIFIED;
    BodyNotEnded            400 InvalidArgument    320 Connection UNSPECIFIED;
    BadJson                 400 InvalidArgument    320 Connection UNSPECIFIED;
    BadHandle               400 InvalidArgument    320 Connection UNSPECIFIED;
    NotConnected            400 InvalidArgument    320 Connection UNSPECIFIED;
    AlreadyConnected        400 InvalidArgument    320 Connection UNSPECIFIED;
    UnknownVersion          400 InvalidArgument    320 Connection UNSPECIFIED;
    HandshakeTimeout        408 DeadlineExceeded   320 Connection KEEP_ALIVE;
    IdleTimeout             408 DeadlineExceeded   320 Connection KEEP_ALIVE;
    NotSupported            400 Unimplemented      540 Connection UNSPECIFIED;
    HeadersTooLarge         431 ResourceExhausted  406 Channel    UNSPECIFIED;
    CommandTimeout          408 DeadlineExceeded   320 Connection KEEP_ALIVE;
    NotUtf8                 400 InvalidArgument    406 Channel    UNSPECIFIED;
    BadFrame                400 Internal           320 Connection MALFORMED;
    FrameTooLarge           413 ResourceExhausted  320 Connection TOO_LARGE;
    BadName                 400 InvalidArgument    406 Channel    TOPIC;
    NoSuchQueue             404 NotFound           404 Channel    TOPIC;
    NoSuchTopic             404 NotFound           404 Channel    UNSPECIFIED;
    NoSuchExchange          404 NotFound           404 Channel    UNSPECIFIED;
    NoSuchNamespace         404 NotFound           530 Connection ADMINISTRATIVE;
    DeclaredOtherwise       409 AlreadyExists      406 Channel    UNSPECIFIED;
    QueueNotEmpty           409 FailedPrecondition 406 Channel    UNSPECIFIED;
    QueueInUse              409 FailedPrecondition 406 Channel    UNSPECIFIED;
    BadPolicy               400 InvalidArgument    406 Channel    UNSPECIFIED;
    NoSuchBinding           404 NotFound           404 Channel    UNSPECIFIED;
    ReservedName            403 PermissionDenied   403 Channel    NOT_AUTHORIZED;
    QueueExclusive          409 FailedPrecondition 405 Channel    UNSPECIFIED;
    BadBinding              409 FailedPrecondition 406 Channel    TOPIC;
    ExchangeInUse           409 FailedPrecondition 406 Channel    UNSPECIFIED;
    ExchangeInternal        409 FailedPrecondition 403 Channel    UNSPECIFIED;
    NoSuchSubscriber        404 NotFound           404 Channel    UNSPECIFIED;
    NoSuchMessage           404 NotFound           404 Channel    UNSPECIFIED;
    NotDeadLetter           409 FailedPrecondition 406 Channel    UNSPECIFIED;
    PolicyConflict          409 FailedPrecondition 406 Channel    UNSPECIFIED;
    NoSuchSchedule          404 NotFound           320 Connection UNSPECIFIED;
    BadSchedule             400 InvalidArgument    320 Connection UNSPECIFIED;
    NothingRetained         409 FailedPrecondition 320 Connection UNSPECIFIED;
    QueueExists             409 AlreadyExists      320 Connection UNSPECIFIED;
    NoSuchPush              404 NotFound           320 Connection UNSPECIFIED;
    BadPush                 400 InvalidArgument    320 Connection UNSPECIFIED;
    NoSuchUser              404 NotFound           320 Connection UNSPECIFIED;
    NoSuchRole              404 NotFound           320 Connection UNSPECIFIED;
    NoSuchToken             404 NotFound           320 Connection UNSPECIFIED;
    AccessConflict          409 FailedPrecondition 320 Connection UNSPECIFIED;
    NotAllowed              403 PermissionDenied   403 Channel    NOT_AUTHORIZED;
    BadCredentials          401 Unauthenticated    403 Connection CREDENTIALS;
    LockedOut               429 ResourceExhausted  403 Connection BANNED;
    CredentialsRequired     401 Unauthenticated    403 Connection NOT_AUTHORIZED;
    AccessRevoked           401 Unauthenticated    403 Connection NOT_AUTHORIZED;
    TlsRequired             426 FailedPrecondition 320 Connection NOT_AUTHORIZED;
    HostNotAllowed          421 PermissionDenied   403 Channel    UNSPECIFIED;
    OriginNotAllowed        403 PermissionDenied   403 Channel    UNSPECIFIED;
    TakenOver               400 InvalidArgument    320 Connection TAKEN_OVER;
    TargetNotAllowed        403 PermissionDenied   320 Connection UNSPECIFIED;
    LoginUnavailable        503 Unavailable        320 Connection UNAVAILABLE;
    PermissionsChanged      503 Unavailable        320 Connection ADMINISTRATIVE;
    MessageTooLarge         413 ResourceExhausted  406 Channel    TOO_LARGE;
    TooManyTargets          409 FailedPrecondition 406 Channel    UNSPECIFIED;
    NothingWaiting          404 NotFound           404 Channel    UNSPECIFIED;
    QueueFull               409 ResourceExhausted  406 Channel    QUOTA;
    MessageTooLargeForQueue 413 ResourceExhausted  406 Channel    TOO_LARGE;
    BadDeliveryTime         400 InvalidArgument    406 Channel    UNSPECIFIED;
    NoSuchSubscription      404 NotFound           406 Channel    ADMINISTRATIVE;
    SubscriptionExists      409 FailedPrecondition 530 Connection UNSPECIFIED;
    NotOpen                 409 Aborted            406 Channel    UNSPECIFIED;
    Ambiguous               409 FailedPrecondition 406 Channel    UNSPECIFIED;
    TooManyConnections      429 ResourceExhausted  320 Connection BUSY;
    TooManySubscriptions    429 ResourceExhausted  506 Channel    QUOTA;
    TooManyQueues           409 ResourceExhausted  506 Channel    QUOTA;
    TooManyDeliveries       429 ResourceExhausted  506 Channel    UNSPECIFIED;
    TooManyInFlight         429 ResourceExhausted  506 Channel    UNSPECIFIED;
    TooManyExchanges        409 ResourceExhausted  506 Channel    UNSPECIFIED;
    TooManyBindings         409 ResourceExhausted  506 Channel    QUOTA;
    SlowReader              429 ResourceExhausted  320 Connection QUOTA;
    MemoryFull              503 ResourceExhausted  506 Channel    QUOTA;
    TooManySessions         429 ResourceExhausted  320 Connection BUSY;
    TooManyUnauthenticated  429 ResourceExhausted  320 Connection BUSY;
    ConnectionMemory        503 ResourceExhausted  320 Connection QUOTA;
    NamespaceQuota          409 ResourceExhausted  506 Channel    QUOTA;
    MemoryAlarm             503 ResourceExhausted  506 Channel    QUOTA;
    TooManyRequests         429 ResourceExhausted  320 Connection UNSPECIFIED;
    LogPoisoned             503 Unavailable        506 Channel    UNSPECIFIED;
    Closing                 503 Unavailable        320 Connection SHUTTING_DOWN;
    BodyUnreadable          503 Unavailable        506 Channel    UNSPECIFIED;
    DiskFull                507 ResourceExhausted  506 Channel    QUOTA;
    NoLeader                503 Unavailable        320 Connection UNAVAILABLE;
    LeaderChanged           503 Unavailable        320 Connection SHUTTING_DOWN;
    NoSuchNode              404 NotFound           320 Connection UNSPECIFIED;
    ClusterConflict         409 FailedPrecondition 320 Connection UNSPECIFIED;
    CrossShard              409 FailedPrecondition 406 Channel    UNSPECIFIED;
    ShardUnavailable        503 Unavailable        320 Connection UNSPECIFIED;
    ShardsChanging          503 Unavailable        320 Connection UNSPECIFIED;
}
