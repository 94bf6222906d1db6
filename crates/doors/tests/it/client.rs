//! The released public names of `courant_client`.

mod courant_client_names {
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
    variants!(ConnectError: Io Protocol Refused TimedOut Tls);
    members!(Destination: exchange queue topic with_key);
    variants!(DestinationError: Form Key Name);
    variants!(EndOfSubscription: Cancelled Closed Refused);
    variants!(
        Event: Blocked Cancelled Connected Disconnected LiveLost Missed PutOff Refused Unblocked
    );
    members!(Events: next try_next);
    fields!(Handle: id lease);
    members!(Handle: parse write);
    fields!(Header: name value);
    variants!(Level: Committed Memory Written);
    members!(Level: name parse);
    variants!(Login: Password Token);
    variants!(Lost: Closed Io Protocol Refused Silent);
    members!(
        Message: ack ack_up_to attempt exchange extend handle id into_payload key may_be_repeated
        nack nack_for payload properties reject snooze
    );
    fields!(MessageId: shard seq);
    members!(MessageId: parse write);
    variants!(Mode: Durable Live Session);
    members!(
        NewMessage: dedup_key delay header level mandatory ordering_key priority time_to_live
        transient urgent with
    );
    members!(Options: login once tls window);
    members!(Properties: EMPTY is_empty iter of_client of_server raw);
    variants!(
        Property: AppId ContentEncoding ContentType CorrelationId DedupKey Delay DeliverAt Header
        OrderingKey Priority ReplyTo TimeToLive Timestamp UserId
    );
    members!(Property: tag write);
    variants!(PublishError: Closed Property Refused Returned TooLarge TooMuchSaid Unknown);
    members!(Publisher: flush);
    fields!(PublisherOptions: window level is_transient is_mandatory is_sent_again);
    fields!(Refusal: number name sentence retry);
    variants!(ReplyError: NoChance NotAsked TimedOut Unsent Unsubscribed);
    variants!(RequestError: AnswerTooLarge Closed Refused Unknown Unsayable);
    variants!(Retry: Changed Later Never);
    fields!(Returned: reason payload confirm ..);
    members!(Returned: properties);
    variants!(SettleError: Closed Stale);
    fields!(Settled: count refused);
    members!(Subscribe: auto_ack credit credit_bytes mode new priority visibility_ms);
    members!(Subscription: end next next_many number);
    fields!(Tls: ca);
    variants!(TlsError: Ca Host NoRoots Rustls);
    members!(Transaction: ack new settle);
    fields!(Unconfirmed: number error);
    variants!(Value: Bool Bytes Float Int Null Text Time);
    variants!(Verdict: Ack Extend Nack NackFor Reject Snooze);
    fields!(WindowSize: messages bytes);
}
