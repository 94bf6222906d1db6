//! The released public names of `courant`.

mod courant_access_names {
    use courant::access::{
        Access, AccessError, AccessOptions, Credentials, HashError, NewToken, Revoked, RoleOptions,
        Source, UserOptions, hash_password, new_token,
    };
    members!(Access: is_empty new with_certificates);
    variants!(
        AccessError: Namespace NoCredential NoSuchRole PasswordHash Pattern RoleTwice TokenHash
        TokenTwice UserName UserTwice
    );
    fields!(AccessOptions: users roles);
    variants!(Credentials: Certificate None Password Token);
    variants!(HashError: Algorithm Costs Password Randomness Syntax);
    fields!(NewToken: token hash);
    fields!(Revoked: changed closed);
    fields!(RoleOptions: name namespace publish consume configure inspect);
    variants!(Source: V4 V6);
    fields!(UserOptions: name password_hash token_hashes roles);
}

mod courant_backup_names {
    use courant::backup::{
        Archive, Backup, BackupError, Progress, Restored, Series, Written, restore, restore_from,
    };
    members!(Archive: created_ms disk is_incremental path);
    members!(Backup: after with_config write);
    variants!(BackupError: CutOff DamagedConfig Folder Foreign Incomplete Io Newer NotEmpty);
    fields!(Progress: done of);
    fields!(Restored: created_ms config ..);
    fields!(Series: archives unusable ..);
    fields!(Written: segments bytes earlier damaged ..);
}

mod courant_inspect_names {
    use courant::inspect::{
        Checked, Damage, Damaged, Fault, FolderError, Gap, Inspection, Outcome, QueueSeen,
        RecordSeen, Report, SegmentSeen, SetAside, SnapshotSeen, Span,
    };
    fields!(Checked: segments faults clean torn stopped origins);
    variants!(Damage: Batch Body Checkpoint Head Index Manifest Missing Segment);
    fields!(Damaged: file offset bytes what);
    fields!(Fault: at why frames gaps outcome);
    variants!(FolderError: Foreign Io Locked Newer Outdated);
    fields!(Gap: lane above below);
    members!(Inspection: begin_on bytes records run set_aside set_aside_on);
    variants!(Outcome: Mended Refused Reported Unseen);
    fields!(QueueSeen: name options policies ready bytes oldest lost lost_count unread);
    fields!(RecordSeen: file offset kind lane seq term fields body_bytes body_is_intact);
    fields!(Report: log records messages live_bytes queues snapshot unknown);
    members!(Report: is_whole needs_quarantine queues_of);
    fields!(SegmentSeen: file id generation file_bytes used_bytes is_full lanes);
    fields!(SetAside: files bytes rewritten removed);
    fields!(SnapshotSeen: pages covers);
    fields!(Span: lane first last frames);
}

mod courant_limits_names {
    use courant::limits::{
        BINDINGS_PER_NAMESPACE_MAX, CHUNK_BYTES_MAX, CREDIT_DEFAULT, CREDIT_MAX, LAGGING_BYTES_MAX,
        LIVE_WAIT_MS, MEMORY_PER_CONNECTION_MAX_BYTES, MEMORY_PER_NAMESPACE_MAX_BYTES,
        MESSAGE_BYTES_MAX, NAME_BYTES_MAX, OUTBOX_BYTES_MAX, OUTBOX_BYTES_MIN, OUTBOXES_BYTES_MAX,
        ROUTES_MIN, ROUTES_SHARED_MAX, SESSIONS_MAX, SPANS_MAX, SUBSCRIPTIONS_MAX,
        TRANSIENT_BYTES_MAX, VISIBILITY_MS_DEFAULT, VISIBILITY_MS_MAX, VISIBILITY_MS_MIN,
    };
}

mod courant_memory_names {
    use courant::memory::{
        SHARE_PERCENT, available_bytes, default_or_part, percent_bytes, resident_bytes,
    };
}

mod courant_span_names {
    use courant::span::{Span, Step, TRACEPARENT, TRACESTATE, TraceContext};
    fields!(
        Span: parent id step start_ns end_ns destination namespace message payload_bytes attempt
        door client_id source outcome is_failure reason ..
    );
    variants!(Step: Deliver Publish);
    members!(Step: word);
    fields!(TraceContext: trace_id span_id state ..);
}

mod courant_names {
    use courant::{
        ALL_TOPICS, Access, AccessError, AccessOptions, AdminAnswer, AdminRequest, Alarm, Backoff,
        BadValue, BindTo, BindingPlace, BindingRule, Broker, BrowsedMessage, Calendar, Cause,
        Chosen, Claimed, Client, CloseError, Closes, Collection, Confirm, Credentials, DeadGroup,
        DeadLetters, Delivered, Destination, DestinationId, Died, EmbeddedSession, ExchangeId,
        ExchangeKind, ExchangeOptions, Find, Finding, Flush, FoundQueue, Grant, Handle, Header,
        HeaderFilter, HeaderMode, History, Item, Lease, Level, Limits, ListRequest, ListedBinding,
        ListedExchange, ListedQueue, ListedSession, ListedSubscription, Listening, LiveFormat,
        LiveMessage, Memory, Message, MessageId, MessageState, Missed, Name, OpenError, Opened,
        Operation, Operations, Options, Outbox, Outgoing, Outlet, Overflow, Overview, POLICIES,
        Page, Pattern, Point, Policy, PolicyForm, PolicyValue, Principal, Properties, Published,
        QueueCounts, QueueId, QueueOptions, QueuePolicies, Rates, Refusal, Refused, Resource,
        Retry, RoleOptions, Room, ScheduleChange, ScheduleReport, Selector, Session, SessionId,
        SessionReport, Settling, Since, SortBy, Stats, StatsSnapshot, Stuck, SubscribeOptions,
        Subscribed, Subscription, SubscriptionNames, SubscriptionPlace, SubscriptionReport, Tag,
        Target, Ticket, Topology, Trace, Undone, UserOptions, UserReport, Value, Verdict, View,
        Volume, WorkerReport, dead_letter_queue, has_wildcard, subscriber_queue,
    };
    members!(Access: is_empty new with_certificates);
    variants!(
        AccessError: Namespace NoCredential NoSuchRole PasswordHash Pattern RoleTwice TokenHash
        TokenTwice UserName UserTwice
    );
    fields!(AccessOptions: users roles);
    variants!(
        AdminAnswer: Counts Done Explained Listed Messages Moved Named Overview Purged Shown Stats
    );
    variants!(
        AdminRequest: Bind Cancel ChangeQueue Check DeclareExchange DeclareNamespace DeclareQueue
        DeclareSubscriber Delete EndSchedule Explain ExplainPublishing Fork List Move Overview Purge
        Rewind RunSchedule SetSchedule Show Stats Unbind
    );
    variants!(Alarm: Disk Memory);
    members!(Alarm: ALL word);
    variants!(Backoff: Exponential Fixed);
    variants!(BadValue: Form Range);
    variants!(BindTo: Exchange Queue);
    fields!(BindingPlace: exchange at);
    variants!(BindingRule: Headers Key Weight);
    members!(
        Broker: alarms all_queues attach attach_beside close drain end_sessions failed
        finish_deliveries has_credentials in_memory is_closing is_full is_poisoned ledger_hash
        limits login note_spans_dropped open_disk opened outboxes_bytes principal problems queues
        record_spans session session_as set_access set_limits set_live_wait stats users workers
    );
    fields!(BrowsedMessage: id state deliveries failed reason ..);
    members!(BrowsedMessage: exchange key payload properties publisher);
    members!(Calendar: describe last local new next upcoming zone);
    variants!(
        Cause: Acked Corrupt Expired Forgotten MaxAttempts Moved NotAllowed Overflow Purged
        QueueDeleted Rejected Retained SessionEnded Unused
    );
    members!(Cause: COUNT from_number word);
    fields!(Chosen: messages to);
    fields!(Claimed: id ..);
    members!(Claimed: message);
    fields!(Client: id door source names);
    variants!(CloseError: Log);
    variants!(Closes: Connection Nothing Session);
    variants!(
        Collection: Bindings Exchanges Messages Namespaces Queues Schedules Sessions Subscriptions
        Workers
    );
    members!(Collection: name);
    fields!(Confirm: id level queues);
    variants!(Credentials: Certificate None Password Token);
    fields!(DeadGroup: queue from cause error messages oldest_ms newest_ms);
    variants!(DeadLetters: None Own To);
    fields!(Delivered: id handle attempt key payload);
    variants!(Destination: Exchange Queue Topic);
    fields!(Died: queue cause error);
    members!(
        EmbeddedSession: ack declare_queue declare_topic next publish session settle subscribe
        sync_settles
    );
    members!(ExchangeId: DEFAULT);
    variants!(ExchangeKind: Direct Fanout Hash Headers Topic);
    members!(ExchangeKind: from_number from_word word);
    fields!(ExchangeOptions: kind is_internal auto_delete alternate);
    members!(ExchangeOptions: of);
    fields!(Find: search sort descending skip count);
    fields!(Finding: sentence command);
    variants!(Flush: Blocked Done Gone);
    fields!(FoundQueue: name counts rates oldest_ms);
    fields!(Grant: namespace pattern operations);
    fields!(Handle: seq lease);
    fields!(Header: name value);
    fields!(HeaderFilter: mode headers);
    members!(HeaderFilter: decode encode matches);
    variants!(HeaderMode: All AllWithX Any AnyWithX);
    members!(HeaderMode: from_word word);
    fields!(History: step_ms end_ms points);
    variants!(Item: Binding Exchange Message Namespace Queue Schedule Session Subscription Worker);
    members!(Lease: NONE);
    variants!(Level: Committed Memory Written);
    members!(Level: word);
    fields!(
        Limits: sessions_per_namespace_max sessions_per_user_max queues_per_namespace_max
        exchanges_per_namespace_max bindings_per_namespace_max memory_per_connection_max_bytes
        memory_per_namespace_max_bytes memory_max_bytes disk_free_min_bytes
    );
    fields!(ListRequest: what of after count is_slow died ..);
    members!(ListRequest: new);
    fields!(ListedBinding: exchange kind key target to);
    fields!(ListedExchange: spec alternate bindings);
    fields!(ListedQueue: options policies counts owner);
    fields!(ListedSession: id user subscriptions open open_bytes is_stalled);
    fields!(
        ListedSubscription: id session queue source settling credit credit_bytes open open_bytes
        open_since_ms settled
    );
    variants!(Listening: Live Queue);
    fields!(LiveMessage: exchange key properties payload);
    fields!(Memory: used_bytes max_bytes);
    fields!(Message: id lease attempt is_suspect exchange key payload is_transient ..);
    members!(Message: has_properties properties publisher);
    fields!(MessageId: shard seq);
    variants!(MessageState: Blocked Delayed Delivered Leaving Ready Retained);
    members!(MessageState: word);
    variants!(Missed: All Once Skip);
    members!(Missed: ALL from_word word);
    members!(Name: as_str check new);
    variants!(
        OpenError: Begin Folder Log NoRuntime Numbers Outdated Randomness Record Restore Root Scan
        Snapshot Start Thread
    );
    fields!(Opened: records messages ready has_snapshot ms term log);
    variants!(Operation: Configure Consume Inspect Publish);
    members!(Operation: ALL word);
    members!(Operations: ALL NONE has with);
    fields!(
        Options: cache_bytes_max in_flight_bytes_max outboxes_bytes_max transient_bytes_max
        chunk_bytes_max segment_bytes limits ..
    );
    members!(
        Outbox: client close closed committed drained emptied flush flush_news is_closed
        is_congested notice pressure refusal reply
    );
    fields!(Outgoing: to properties payload level is_durable);
    variants!(Overflow: Block DropOldest Reject);
    members!(Overflow: from_number word);
    fields!(
        Overview: started_ms now_ms problems queues connections consumers ready delayed open bytes
        oldest rates dead_letters disk memory stuck
    );
    fields!(Page: items next);
    members!(Pattern: every is_every matches new);
    fields!(Point: published delivered settled waiting bytes);
    fields!(Policy: name form range takes about ..);
    members!(Policy: find get parse reset set text usual);
    variants!(PolicyForm: Bytes Count Milliseconds Text Word YesNo);
    variants!(PolicyValue: Number Text);
    fields!(Principal: name grants origin);
    members!(
        Principal: may may_enter may_everywhere may_hear may_make may_with_all may_with_any
        of_client stripped unrestricted
    );
    fields!(
        Properties: content_type content_encoding headers correlation_id reply_to priority
        deadline_ms deliver_at_ms dedup_key ordering_key timestamp_ms app_id user_id trace extension
    );
    members!(Properties: NONE is_empty);
    fields!(Published: id level queues is_unroutable after is_duplicate);
    fields!(QueueCounts: ready delayed leased bytes retained retained_bytes subscriptions left);
    members!(QueueId: is_durable);
    fields!(
        QueueOptions: durable visibility_ms exclusive auto_delete max_length max_bytes
        max_message_bytes overflow message_ttl_ms expires_ms max_attempts
    );
    members!(QueueOptions: has_limits);
    fields!(
        QueuePolicies: options retry_delay_ms retry_backoff retry_delay_max_ms retry_jitter
        dead_letter dead_letter_key single_active paused max_priority dedup_window_ms retain_ms
        retain_bytes fair_share key_concurrency key_rate key_weights ..
    );
    members!(
        QueuePolicies: chosen contradiction dead_letters decode differing encode folder_version
        is_old is_valid old_tags retains tags
    );
    fields!(Rates: published delivered settled);
    variants!(
        Refusal: AccessRevoked AlreadyConnected Ambiguous BadBinding BadCredentials BadDeliveryTime
        BadFrame BadHandle BadJson BadName BadOption BadPolicy BadSchedule BadSize BodyNotEnded
        BodyUnreadable Closing CommandTimeout ConnectionMemory CredentialsRequired DeclaredOtherwise
        DiskFull ExchangeInUse ExchangeInternal FrameTooLarge HandshakeTimeout HeadersTooLarge
        HostNotAllowed IdleTimeout LineTooLong LockedOut LogPoisoned MemoryAlarm MemoryFull
        MessageTooLarge MessageTooLargeForQueue MissingField NamespaceQuota NoSuchBinding
        NoSuchExchange NoSuchMessage NoSuchNamespace NoSuchQueue NoSuchSchedule NoSuchSubscriber
        NoSuchSubscription NoSuchTopic NotAllowed NotConnected NotDeadLetter NotOpen NotSupported
        NotUtf8 NothingRetained NothingWaiting OriginNotAllowed PolicyConflict QueueExclusive
        QueueExists QueueFull QueueInUse QueueNotEmpty ReservedName SlowReader SubscriptionExists
        TakenOver TlsRequired TooManyBindings TooManyConnections TooManyDeliveries TooManyExchanges
        TooManyInFlight TooManyQueues TooManyRequests TooManySessions TooManySubscriptions
        TooManyTargets TooManyUnauthenticated UnknownVerb UnknownVersion
    );
    members!(Refusal: ALL closes explain name number remedy retry sentence);
    fields!(Refused: refusal sentence);
    members!(Refused: about at);
    variants!(Resource: Exchange Queue Subscriber Topic);
    members!(Resource: name);
    variants!(Retry: Changed Later Never);
    fields!(RoleOptions: name namespace publish consume configure inspect);
    fields!(ScheduleChange: cron zone missed paused to ttl_ms message ..);
    fields!(
        ScheduleReport: name cron about zone missed paused to key ttl_ms next_ms ran_ms problem ..
    );
    variants!(Selector: Message One UpTo);
    members!(
        Session: acknowledge_up_to admin begin_deliveries bindings browse cancel_messages change
        choose_dead_letters claim close close_lost commit commit_in committed consume_alone credit
        dead_letters declare_queue declare_queue_with declare_subscriber declare_subscriber_with
        declare_topic delete_subscriber destination destination_and_queue destination_with_keys
        end_schedule exchange exchange_difference exchange_kind exchanges explain_message
        explain_publishing explain_queue forget forget_destinations fork give_name give_queue_name
        history history_of inspect inspect_exchange is_topic_pattern join_group leave look_at_memory
        may_publish move_messages name_of namespaces note_silent now_ms outbox outcomes overview
        prepare_subscription provide publish published purge queue queue_difference queue_policies
        queues reached redrive rewind room run_schedule schedules selector sessions set_credit
        set_priority set_schedule settle settle_in settle_in_saying settle_saying settles_logged
        settles_synced stats subscribe subscriptions sync_settles trace unsubscribe used_up view
        waits_for_subscriber workers
    );
    fields!(
        SessionReport: listed client since_ms lives bytes is_stalled dropped published settled
    );
    members!(SessionReport: is_slow);
    variants!(Settling: Auto Manual);
    variants!(Since: Beginning Message Time);
    variants!(SortBy: Bytes Delivered Name Oldest Open Published Ready);
    members!(SortBy: ALL);
    members!(Stats: snapshot);
    fields!(
        StatsSnapshot: published deduplicated dedup_keys_forgotten delivered live_delivered
        live_dropped_slow live_dropped_crowded live_dropped_closed settled rejected
        batches_committed corrupt overflowed attempts_spent expired moved dead_lettered
        dead_letters_lost purged queue_deleted disk_full alarm_refused memory_alarm_since
        disk_alarm_since cpu_us memory_bytes disk_free_bytes silent_closed slow_closed memory_closed
        snapshots segments_removed segments_rewritten pages_loaded chunk_bytes damaged noops
        spans_dropped ..
    );
    members!(StatsSnapshot: explained iter);
    fields!(Stuck: queue finding);
    fields!(SubscribeOptions: credit credit_bytes settling visibility_ms);
    members!(SubscribeOptions: is_valid);
    variants!(Subscribed: Claim Copies Durable Live Queue Topic);
    variants!(SubscriptionPlace: Live Lives Queue);
    fields!(SubscriptionReport: name session client_id door listening is_stalled);
    members!(SubscriptionReport: is_slow);
    variants!(Target: Exchange Queue);
    variants!(
        Topology: Bind ChangeQueue DeclareExchange DeclareNamespace DeclareQueue DeclareQueueWith
        DeleteExchange DeleteQueue Unbind
    );
    fields!(Trace: steps queues lives);
    fields!(Undone: place refusal);
    fields!(UserOptions: name password_hash token_hashes roles);
    fields!(UserReport: name roles connections);
    variants!(Value: Bool Bytes Float Int Null Text Time);
    variants!(Verdict: Ack Extend Nack NackFor Reject Snooze);
    members!(View: allow_everywhere find operations operations_on_any queue);
    fields!(Volume: log_bytes free_bytes capacity_bytes);
    fields!(WorkerReport: id kind namespace queue done ready);
}
