//! The released public names of `courant_client`.

#[test]
fn courant_client_keeps_its_names() {
    use courant_client::{
        Answer, Bytes, Client, Confirm, ConnectError, Destination, DestinationError,
        EndOfSubscription, Event, Events, Handle, Header, Level, Login, Lost, Message, MessageId,
        Mode, NewMessage, Options, Properties, Property, PublishError, Publisher, PublisherOptions,
        Refusal, ReplyError, RequestError, Retry, Returned, Sent, SettleError, Settled, Subscribe,
        Subscription, Tls, TlsError, Transaction, Unconfirmed, Value, Verdict, WindowSize,
    };
    fields!(Answer: fields items);
    members!(
        Client: ack_all claim close command commit connect events lost publisher settle
        settle_because settle_soon subscribe
    );
    fields!(Confirm: id level queues);
    {
        use ConnectError::{Io, Protocol, Refused, TimedOut, Tls};
    }
    members!(Destination: exchange queue topic with_key);
    {
        use DestinationError::{Form, Key, Name};
    }
    {
        use EndOfSubscription::{Cancelled, Closed, Refused};
    }
    {
        use Event::{
            Blocked, Cancelled, Connected, Disconnected, LiveLost, Missed, PutOff, Refused,
            Unblocked,
        };
    }
    members!(Events: next try_next);
    fields!(Handle: id lease);
    members!(Handle: parse write);
    fields!(Header: name value);
    {
        use Level::{Committed, Memory, Written};
    }
    members!(Level: name parse);
    {
        use Login::{Password, Token};
    }
    {
        use Lost::{Closed, Io, Protocol, Refused, Silent};
    }
    members!(
        Message: ack ack_up_to attempt exchange extend handle id into_payload key may_be_repeated
        nack nack_for payload properties reject snooze
    );
    fields!(MessageId: shard seq);
    members!(MessageId: parse write);
    {
        use Mode::{Durable, Live, Session};
    }
    members!(
        NewMessage: dedup_key delay header level mandatory ordering_key priority time_to_live
        transient urgent with
    );
    members!(Options: login once tls window);
    members!(Properties: EMPTY is_empty iter of_client of_server raw);
    {
        use Property::{
            AppId, ContentEncoding, ContentType, CorrelationId, DedupKey, Delay, DeliverAt, Header,
            OrderingKey, Priority, ReplyTo, TimeToLive, Timestamp, UserId,
        };
    }
    members!(Property: tag write);
    {
        use PublishError::{Closed, Property, Refused, Returned, TooLarge, TooMuchSaid, Unknown};
    }
    members!(Publisher: flush);
    fields!(PublisherOptions: window level is_transient is_mandatory is_sent_again);
    fields!(Refusal: number name sentence retry);
    {
        use ReplyError::{NoChance, NotAsked, TimedOut, Unsent, Unsubscribed};
    }
    {
        use RequestError::{AnswerTooLarge, Closed, Refused, Unknown, Unsayable};
    }
    {
        use Retry::{Changed, Later, Never};
    }
    fields!(Returned: reason payload confirm ..);
    members!(Returned: properties);
    {
        use SettleError::{Closed, Stale};
    }
    fields!(Settled: count refused);
    members!(Subscribe: auto_ack credit credit_bytes mode new priority visibility_ms);
    members!(Subscription: end next next_many number);
    fields!(Tls: ca);
    {
        use TlsError::{Ca, Host, NoRoots, Rustls};
    }
    members!(Transaction: ack new settle);
    fields!(Unconfirmed: number error);
    {
        use Value::{Bool, Bytes, Float, Int, Null, Text, Time};
    }
    {
        use Verdict::{Ack, Extend, Nack, NackFor, Reject, Snooze};
    }
    fields!(WindowSize: messages bytes);
}
