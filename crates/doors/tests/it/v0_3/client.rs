//! The public names of `courant_client` in 0.3.0.

mod root {
    use courant_client::{
        Answer, BufferOptions, BufferStats, BufferedPublisher, Bytes, Client, CodecError, Config,
        ConfigError, Confirm, ConnectError, Data, Destination, DestinationError, EndOfSubscription,
        EnqueueError, Event, Events, Failed, Format, FromJob, Handle, Handler, Header, Job,
        JobError, Json, Level, Listen, ListenError, Login, Lost, Message, MessageId, Mode, MsgPack,
        NewMessage, Options, Properties, Property, PublishError, Publisher, PublisherOptions,
        QueueSettings, Receipt, Refusal, Reject, ReplyError, RequestError, Retry, Returned, Sent,
        SettleError, Settled, Snooze, Subscribe, Subscription, Tls, TlsError, TraceContext,
        Transaction, Unconfirmed, UrlError, Value, Verdict, Webhook, WebhookError, WebhookVerifier,
        WhenFull, WindowSize, Worker, WorkerError, shutdown_signal, verify_webhook,
    };
    fields!(Answer: fields items);
    call!(BufferOptions::on_error, _, fn(Failed));
    members!(BufferOptions: connections max_retries new queue_size rate when_full);
    fields!(BufferStats: pending confirmed dropped failed ..);
    call!(BufferedPublisher::publish, _, _, String);
    members!(BufferedPublisher: close flush stats);
    call!(Client::admin, _, courant_client::admin::Request);
    call!(Client::publish, _, _, String);
    call!(Client::publish_with_receipt, _, _, String);
    call!(Client::send, _, _, String);
    call!(Client::worker_for, _, Vec<_>);
    call!(Client::request, _, _, String, _);
    members!(
        Client: ack_all address bind bindings buffered_publisher change_queue claim close command
        commit connect declare_exchange declare_queue declare_subscriber declare_topic delete events
        exchanges explain listen lost ping publisher purge queue queues settle settle_because
        settle_soon stats subscribe unbind worker
    );
    call!(CodecError::encode, _, String);
    call!(CodecError::decode, _, String);
    fields!(Config: options publisher name topics ..);
    call!(Config::from_file, String);
    members!(Config: listen);
    variants!(ConfigError: Missing Read Syntax Url Value Variable);
    fields!(Confirm: id level queues);
    variants!(ConnectError: Io Protocol Refused TimedOut Tls);
    members!(Destination: exchange name queue topic with_key);
    variants!(DestinationError: Form Key Name);
    variants!(EndOfSubscription: Cancelled Closed Refused);
    variants!(EnqueueError: Full Invalid);
    variants!(
        Event: Blocked Cancelled Connected Disconnected LiveLost Missed PutOff Refused Unblocked
    );
    members!(Events: next try_next);
    fields!(Failed: to message error ..);
    variants!(Format: Binary Json MsgPack);
    methods!(FromJob: from_job);
    fields!(Handle: id lease);
    members!(Handle: parse write);
    methods!(Handler: handle);
    fields!(Header: name value);
    members!(Job: is_cancelled);
    variants!(Level: Committed Memory Written);
    members!(Level: name parse);
    call!(Listen::new, String, String);
    call!(Listen::advertise, _, String);
    members!(Listen: accept_from timeout);
    variants!(ListenError: Bind Connect Register TimedOut);
    variants!(Login: Password Token);
    variants!(Lost: Closed Io Protocol Refused Silent);
    call!(Message::reply, _, String);
    const _: fn() = || _ = Message::json::<u8>;
    const _: fn() = || _ = Message::msgpack::<u8>;
    const _: fn() = || _ = Message::data::<u8>;
    members!(
        Message: ack ack_up_to attempt content_type encode exchange extend handle header id
        into_payload key may_be_repeated nack nack_for payload properties queue reject snooze text
        text_header
    );
    fields!(MessageId: shard seq);
    members!(MessageId: parse write);
    variants!(Mode: Durable Live Session);
    call!(NewMessage::new, String);
    call!(NewMessage::payload, _, String);
    const _: fn() = || _ = NewMessage::json::<u8>;
    const _: fn() = || _ = NewMessage::msgpack::<u8>;
    call!(NewMessage::text, String);
    members!(
        NewMessage: body content_type decode dedup_key delay deliver_at encode header level
        mandatory ordering_key priority properties time_to_live timeout transient urgent with
    );
    call!(Options::new, String);
    call!(Options::from_config, String);
    call!(Options::client_certificate, _, String, String);
    call!(Options::namespace, _, String);
    call!(Options::client_id, _, String);
    members!(
        Options: addresses declare_on_first_use dial_timeout from_env from_url idle_timeout
        leader_timeout login once read_timeout timeout tls window write_timeout
    );
    members!(Properties: EMPTY is_empty iter of_client of_server raw);
    variants!(
        Property: AppId ContentEncoding ContentType CorrelationId DedupKey Delay DeliverAt Header
        OrderingKey Priority ReplyTo TimeToLive Timestamp UserId
    );
    members!(Property: tag write);
    variants!(PublishError: Closed Property Refused Returned TimedOut TooLarge TooMuchSaid Unknown);
    members!(PublishError: is_outcome_unknown);
    call!(Publisher::send, _, String);
    members!(Publisher: flush);
    fields!(PublisherOptions: window level is_transient is_mandatory is_sent_again);
    call!(QueueSettings::set, _, _, String);
    members!(
        QueueSettings: auto_delete consumer_timeout dead_letter dead_letter_key dedup_window durable
        exclusive expires fair_share key_concurrency key_rate key_weights max_attempts max_bytes
        max_length max_message_bytes max_priority message_ttl new overflow paused queue_type retain
        retain_bytes retry_backoff retry_delay retry_delay_max retry_jitter single_active visibility
    );
    fields!(Receipt: id level queues is_duplicate ..);
    fields!(Refusal: number name sentence retry);
    call!(Reject::new, String);
    variants!(ReplyError: NoChance NotAsked TimedOut Unsent Unsubscribed);
    variants!(
        RequestError: AnswerTooLarge Closed KeyNotUtf8 Refused TimedOut UnexpectedAnswer Unknown
        Unsayable
    );
    variants!(Retry: Changed Later Never);
    fields!(Returned: reason payload confirm ..);
    members!(Returned: properties);
    members!(Sent: receipt);
    variants!(SettleError: Closed Stale);
    fields!(Settled: count refused);
    members!(Subscribe: auto_ack credit credit_bytes mode new priority visibility_ms);
    members!(Subscription: end next next_many number);
    fields!(Tls: ca);
    variants!(TlsError: Ca Host NoRoots Rustls);
    call!(TraceContext::new, String, _);
    const _: fn() = || _ = TraceContext::scope::<std::future::Ready<()>>;
    members!(TraceContext: current of traceparent tracestate);
    call!(Transaction::publish, _, _, String);
    members!(Transaction: ack new settle);
    fields!(Unconfirmed: number error);
    variants!(
        UrlError: Address Credentials Delimiter EmptyAddress Encoding Form Namespace OtherProtocol
        Scheme
    );
    variants!(Value: Bool Bytes Float Int Null Text Time);
    variants!(Verdict: Ack Extend Nack NackFor Reject Snooze);
    fields!(Webhook: id timestamp ..);
    variants!(WebhookError: Header Secret Signature Timestamp);
    call!(WebhookVerifier::new, Vec<&str>);
    call!(WebhookVerifier::verify, _, Vec<(&str, &str)>, _);
    call!(WebhookVerifier::verify_at, _, Vec<(&str, &str)>, _, _);
    members!(WebhookVerifier: tolerance);
    variants!(WhenFull: Block DropNew DropOld Fail);
    fields!(WindowSize: messages bytes);
    call!(Worker::subscriber, _, String);
    call!(Worker::until, _, std::future::Ready<()>);
    call!(Worker::run, _, fn(Job) -> std::future::Ready<Result<(), JobError>>);
    members!(Worker: backoff buffer concurrency grace lease timeout);
    variants!(WorkerError: Ended NoSource Subscribe);
}

mod admin {
    use courant_client::admin::{
        Answer, Applied, Backoff, Binding, Channel, Collection, Consumer, Disk, Exchange,
        ExchangeKind, Finding, List, Memory, Message, Moved, Namespace, NewExchange, NewPolicy,
        NewPush, NewSchedule, NotMoved, Oldest, Ordered, Overflow, Overview, Page, Policy, Push,
        PushResponse, Queue, QueueSample, QueueSettings, QueueType, REQUEST_BYTES_MAX, Rates,
        Redrive, Redriven, RedrivenTo, Request, Rule, Schedule, Session, Settings, Stuck, Worker,
    };
    variants!(
        Answer: Bindings Count Done Exchange Exchanges Findings Messages Moved Named Namespaces
        Overview Partial Policies Push PushResponse Pushes Queue Queues Redriven Schedules Sessions
        Stats Subscriptions Unknown Workers
    );
    fields!(Applied: policy operator_policy settings sources);
    variants!(Backoff: Exponential Fixed);
    fields!(Binding: from to rule);
    fields!(Channel: number consumers unacked published settled);
    variants!(
        Collection: Bindings Exchanges Messages Namespaces Policies Queues Schedules Sessions
        Subscriptions Workers
    );
    fields!(
        Consumer: session to key credit open auto stalled dropped client_id door settled oldest
        sub_id open_bytes credit_bytes
    );
    fields!(Disk: log free capacity);
    fields!(
        Exchange: name kind internal auto_delete alternate bindings policy policy_alternate may
        delayed hash_header hash_property
    );
    variants!(ExchangeKind: Direct Fanout Hash Headers Topic);
    fields!(Finding: sentence command);
    fields!(List: what of after count internal slow offset);
    fields!(Memory: used limit);
    fields!(
        Message: id state until enqueued session deliveries failed reason user client_id exchange
        key bytes message
    );
    fields!(Moved: moved refused);
    fields!(Namespace: name);
    fields!(NewExchange: name kind internal auto_delete alternate);
    fields!(NewPolicy: name pattern operator apply_to priority settings alternate);
    fields!(NewPush: name from url concurrency timeout_ms rate headers paused ..);
    call!(NewPush::new, String);
    fields!(NewSchedule: name cron zone missed paused to key ttl_ms message);
    fields!(NotMoved: id number name);
    fields!(Oldest: queue since);
    type OrderedOfByte = Ordered<u8>;
    members!(OrderedOfByte: get is_empty iter sort);
    variants!(Overflow: Block DropOldest Reject);
    fields!(
        Overview: version started now status problems queues connections consumers ready delayed
        open bytes oldest rates dead_letters disk memory stuck top
    );
    type PageOfByte = Page<u8>;
    fields!(PageOfByte: items next);
    fields!(Policy: name operator pattern apply_to priority settings alternate definition);
    fields!(
        Push: name from url concurrency timeout_ms rate headers paused owner state problem in_flight
        current_concurrency counts responses last_failure rotated secret ..
    );
    fields!(PushResponse: at outcome status duration_ms text ..);
    fields!(
        Queue: name ready delayed open bytes retained retained_bytes subscriptions owner policies
        applied left oldest rates may
    );
    fields!(QueueSample: name ready delayed open bytes subscriptions oldest rates);
    call!(QueueSettings::set, _, _, String);
    members!(
        QueueSettings: auto_delete consumer_timeout dead_letter dead_letter_key dedup_window durable
        exclusive expires fair_share key_concurrency key_rate key_weights max_attempts max_bytes
        max_length max_message_bytes max_priority message_ttl new overflow paused queue_type retain
        retain_bytes retry_backoff retry_delay retry_delay_max retry_jitter single_active visibility
    );
    variants!(QueueType: Classic Native Quorum);
    fields!(Rates: published delivered settled);
    fields!(Redrive: queue cause error from ids rate dry_run wait to);
    fields!(Redriven: messages to worker);
    fields!(RedrivenTo: to messages);
    variants!(
        Request: Bind ChangeQueue DeclareExchange DeclareNamespace DeclareQueue DeclareSubscriber
        DeclareTopic Delete DeletePolicy DeletePush DeleteSchedule Explain Fork List ListPushes Move
        Overview Partial Purge Redrive Remove Rewind RotatePush RunSchedule SetPolicy SetPush
        SetSchedule Show ShowPush Stats TestPush Unbind
    );
    fields!(Rule: key weight headers mode);
    fields!(
        Schedule: name cron about zone missed paused to key ttl_ms next ran problem owner bytes
        message
    );
    fields!(
        Session: id door user source client_id since subscriptions open held_bytes stalled dropped
        published settled channels open_bytes
    );
    fields!(Stuck: queue sentence command);
    fields!(Worker: id kind queue done ready);
}

mod sql {
    use courant_client::sql::{Dialect, Inbox, Outbox, Parameter, SqlError, Statement};
    variants!(Dialect: MySql Postgres Sqlite);
    members!(Inbox: new record record_id table);
    call!(Outbox::publish, _, _, String);
    members!(Outbox: new table);
    variants!(Parameter: Bytes Integer Text);
    variants!(SqlError: Key Message NoQueue Table Unsupported);
    fields!(Statement: sql parameters ..);
}

mod testing {
    use courant_client::testing::TestBroker;
    call!(TestBroker::start_program, String);
    members!(TestBroker: address connect start url);
}
