//! The public names of `courant` in 0.3.0.

mod root {
    use courant::{
        ALL_TOPICS, Access, AccessError, AccessOptions, AdminAnswer, AdminRequest, Alarm,
        AmqpExtension, AmqpOverflow, AppliedPolicies, ApplyTo, Backoff, Backpressure, BadValue,
        BindTo, BindingPlace, BindingRule, Broker, BrowsedMessage, Calendar, Cause, ChannelReport,
        Chosen, Claimed, Client, CloseError, Closes, Collection, Component, Components, Confirm,
        ConfirmLevel, Credentials, DEAD_LETTER_HEADERS, DeadGroup, DeadLetters, Delivered,
        Destination, DestinationId, Details, Died, Discard, EmbeddedSession, Entry, EntryPage,
        ExchangeExtras, ExchangeId, ExchangeKind, ExchangeOptions, Find, Finding, Flush,
        FoundQueue, Grant, Handle, Header, HeaderFilter, HeaderMode, Histogram, History, Item,
        Lease, Limits, ListRequest, ListedBinding, ListedExchange, ListedQueue, ListedSession,
        ListedSubscription, Listening, LiveFormat, LiveMessage, Memory, Merged, Message, MessageId,
        MessageState, Metrics, Missed, Name, Note, OpenError, Opened, Operation, Operations,
        Options, Outbox, Outgoing, Outlet, Overflow, Overview, POLICIES, Page, Pattern, Point,
        Policy, PolicyForm, PolicyRule, PolicyValue, Principal, Properties, Published,
        QueueActivity, QueueCounts, QueueId, QueueMetrics, QueueOptions, QueuePolicies, QueueType,
        REPLY_ADDRESS_PREFIX, Rates, Reading, RedriveRequest, Refusal, Refused, Reporter, Resource,
        Retry, RoleOptions, Routed, ScheduleChange, ScheduleMessage, ScheduleReport, Selector,
        Session, SessionId, SessionReport, Settling, Since, SortBy, SqlOptions, Stats,
        StatsSnapshot, StoredTotals, Stuck, SubscribeOptions, Subscribed, Subscription,
        SubscriptionNames, SubscriptionPlace, SubscriptionReport, Tag, Target, Targets, Ticket,
        Topology, Trace, TransactionError, UserOptions, UserReport, Value, Verdict, View, Volume,
        WorkerReport, dead_letter_queue, has_wildcard, subscriber_queue,
    };
    members!(Access: is_empty new with_certificates);
    variants!(
        AccessError: Namespace NoCredential NoSuchRole PasswordHash Pattern RoleTwice TokenHash
        TokenTwice UserName UserTwice
    );
    fields!(AccessOptions: users roles);
    variants!(
        AdminAnswer: Counts Done Explained Listed Messages Moved Named Overview Purged Push
        PushResponse Pushes Redriven Shown Stats
    );
    variants!(
        AdminRequest: Bind Cancel ChangeQueue Check DeclareExchange DeclareNamespace DeclareQueue
        DeclareSubscriber Delete DeletePush EndSchedule Explain ExplainPublishing Fork List
        ListPushes Move Overview PreviewRewind Purge Redrive Rewind RotatePush RunSchedule SetPush
        SetSchedule Show ShowPush Stats TestPush Unbind
    );
    variants!(Alarm: Disk Memory);
    members!(Alarm: ALL as_str);
    members!(
        AmqpExtension: BLIND_COPY_KEY COPY_KEY DELAY_HEADER EXPIRATION HEADERS PROPERTIES PROTOCOL
        TRANSIENT death_reason delay_ms fields of put
    );
    variants!(AmqpOverflow: DropHead RejectPublish RejectPublishDlx Unset);
    fields!(AppliedPolicies: settings policy operator_policy sources ..);
    variants!(ApplyTo: All ClassicQueues Exchanges Queues QuorumQueues Streams);
    members!(ApplyTo: ALL as_str from_word);
    variants!(Backoff: Exponential Fixed);
    variants!(BadValue: Form Range);
    variants!(BindTo: Exchange Queue);
    fields!(BindingPlace: exchange at);
    variants!(BindingRule: Headers Key Weight);
    call!(Broker::open, String, _);
    call!(Broker::push_readings, _, fn(&str) -> bool);
    members!(
        Broker: alarms all_queues attach attach_beside attach_for_request attach_push auto_declare
        certificate_expiry check_push_owner close components database_problem drain end_sessions
        failed finish_deliveries has_credentials in_memory internal_session is_closing is_full
        is_poisoned ledger_hash limits login metrics note_spans_dropped open_disk open_tables
        open_url opened outboxes_bytes partition pause_push persistent principal problems
        push_changes push_client push_definitions push_status queues record_spans session session_as
        set_access set_auto_declare set_certificate_expiry set_limits set_live_wait set_push_sender
        stats users wall_clock_ms workers
    );
    fields!(BrowsedMessage: id state deliveries failed reason ..);
    members!(BrowsedMessage: exchange key payload properties publisher);
    members!(Calendar: describe last local new next upcoming zone);
    variants!(
        Cause: Acked Corrupt Expired Forgotten MaxAttempts Moved NotAllowed Overflow Purged
        QueueDeleted Rejected Retained SessionEnded Unused
    );
    members!(Cause: COUNT as_str from_number);
    fields!(ChannelReport: number consumers unacked published settled ..);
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
    methods!(Component: name namespace notes readings);
    const _: () = {
        fn _call<T: Component + 'static>() {
            let _ = Components::register::<T>;
        }
    };
    members!(Components: all);
    fields!(Confirm: id level queues);
    variants!(ConfirmLevel: Committed Memory Written);
    members!(ConfirmLevel: as_str);
    variants!(Credentials: Certificate None Password Token);
    fields!(DeadGroup: queue from cause error messages oldest_ms newest_ms);
    variants!(DeadLetters: None Own To);
    fields!(Delivered: id handle attempt key payload);
    variants!(Destination: Exchange Queue Topic);
    fields!(Details: applied activity extras policy labels channels ..);
    fields!(Died: queue cause error);
    members!(
        EmbeddedSession: ack declare_queue declare_topic next publish session settle subscribe
        sync_settles
    );
    fields!(Entry: item details ..);
    fields!(EntryPage: entries next ..);
    fields!(ExchangeExtras: durable is_delayed alternate hash_header hash_property ..);
    members!(ExchangeId: DEFAULT);
    variants!(ExchangeKind: Direct Fanout Hash Headers Topic);
    members!(ExchangeKind: as_str from_number from_word);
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
    members!(HeaderMode: as_str from_word);
    members!(Histogram: buckets count sum_us);
    fields!(History: step_ms end_ms points);
    variants!(
        Item: Binding Exchange Message Namespace Policy Queue Schedule Session Subscription Worker
    );
    members!(Lease: NONE);
    fields!(
        Limits: sessions_per_namespace_max sessions_per_user_max queues_per_namespace_max
        exchanges_per_namespace_max bindings_per_namespace_max memory_per_connection_max_bytes
        memory_per_namespace_max_bytes memory_max_bytes disk_free_min_bytes
    );
    fields!(ListRequest: what of after count is_slow died with_internal ..);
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
    methods!(LiveFormat: door encode encode_with_id prefix);
    fields!(LiveMessage: exchange key properties payload);
    fields!(Memory: used_bytes max_bytes);
    type MergedOfByte = Merged<u8>;
    fields!(MergedOfByte: value missing ..);
    call!(MergedOfByte::map, _, fn(u8) -> u8);
    members!(MergedOfByte: complete missing_shards whole);
    fields!(Message: id lease attempt is_suspect exchange key payload is_transient ..);
    members!(Message: checksum has_properties properties publisher);
    fields!(MessageId: shard seq);
    variants!(MessageState: Blocked Delayed Delivered Leaving Ready Retained);
    members!(MessageState: as_str);
    fields!(Metrics: queues connections denials drops confirm_latency time_in_queue ..);
    variants!(Missed: All Once Skip);
    members!(Missed: ALL as_str from_word);
    members!(Name: as_str check new);
    fields!(Note: sentence destination ..);
    call!(Note::new, String);
    call!(Note::about, _, String);
    variants!(
        OpenError: Begin ClusterMember CorruptSnapshot Folder Log NoRuntime Numbers Outdated
        Randomness Record Restore Root Scan Snapshot Start Thread
    );
    fields!(Opened: records messages ready has_snapshot ms term log);
    variants!(Operation: Configure Consume Inspect Publish);
    members!(Operation: ALL as_str);
    members!(Operations: ALL NONE has with);
    fields!(
        Options: cache_bytes_max in_flight_bytes_max outboxes_bytes_max transient_bytes_max
        chunk_bytes_max segment_bytes limits ..
    );
    members!(
        Outbox: client close close_because closed committed drained emptied flush flush_news
        is_closed is_closed_by_admin is_congested notice pressure refusal release reply
    );
    fields!(Outgoing: to properties payload level is_durable);
    methods!(
        Outlet: blocked bytes cancelled channel client closed_by_admin committed deliver flush
        held_bytes refused refused_because reserve send_borrowed unblocked writable
    );
    variants!(Overflow: Block DropOldest Reject);
    members!(Overflow: as_str from_number);
    fields!(
        Overview: started_ms now_ms problems queues connections consumers ready delayed open bytes
        oldest rates dead_letters disk memory stuck
    );
    fields!(Page: items next);
    members!(Pattern: every is_every matches new);
    fields!(Point: published delivered settled waiting bytes);
    fields!(Policy: name form range takes about ..);
    members!(Policy: accepted find get parse reset set text usual);
    variants!(PolicyForm: Bytes Count Milliseconds Text Word YesNo);
    fields!(
        PolicyRule: name pattern apply_to priority is_operator settings alternate
        rabbitmq_definition ..
    );
    members!(PolicyRule: allows check new);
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
    fields!(QueueActivity: published delivered acked rates oldest_ms ..);
    fields!(QueueCounts: ready delayed leased bytes retained retained_bytes subscriptions left);
    members!(QueueId: is_durable);
    fields!(
        QueueMetrics: namespace name counts published delivered acked consumers oldest_age_ms ..
    );
    fields!(
        QueueOptions: durable visibility_ms exclusive auto_delete max_length max_bytes
        max_message_bytes overflow message_ttl_ms expires_ms max_attempts
    );
    members!(QueueOptions: has_limits);
    fields!(
        QueuePolicies: options retry_delay_ms retry_backoff retry_delay_max_ms retry_jitter
        dead_letter dead_letter_key single_active paused max_priority dedup_window_ms retain_ms
        retain_bytes fair_share key_concurrency key_rate key_weights queue_type amqp_overflow
        consumer_timeout_ms ..
    );
    call!(QueuePolicies::from_old_tags, Vec<_>);
    call!(QueuePolicies::from_tags, Vec<_>);
    members!(
        QueuePolicies: chosen contradiction dead_letters decode differing encode folder_version
        follows_rabbitmq is_old is_valid old_tags retains tags
    );
    variants!(QueueType: Classic Native Quorum);
    fields!(Rates: published delivered settled);
    fields!(Reading: name help labels value ..);
    call!(Reading::label, _, _, String);
    members!(Reading: new);
    fields!(RedriveRequest: queue died messages rate is_dry_run waits to ..);
    members!(RedriveRequest: new);
    variants!(
        Refusal: AccessRevoked AlreadyConnected Ambiguous BadBinding BadCredentials BadDeliveryTime
        BadFrame BadHandle BadJson BadName BadOption BadPolicy BadPush BadSchedule BadSize
        BodyNotEnded BodyUnreadable Closing ClusterConflict CommandTimeout ConnectionMemory
        CredentialsRequired CrossShard DeclaredOtherwise DiskFull ExchangeInUse ExchangeInternal
        FrameTooLarge HandshakeTimeout HeadersTooLarge HostNotAllowed IdleTimeout LeaderChanged
        LineTooLong LockedOut LogPoisoned MemoryAlarm MemoryFull MessageTooLarge
        MessageTooLargeForQueue MissingField NamespaceQuota NoLeader NoSuchBinding NoSuchExchange
        NoSuchMessage NoSuchNamespace NoSuchNode NoSuchPush NoSuchQueue NoSuchSchedule
        NoSuchSubscriber NoSuchSubscription NoSuchTopic NotAllowed NotConnected NotDeadLetter
        NotOpen NotSupported NotUtf8 NothingRetained NothingWaiting OriginNotAllowed PolicyConflict
        QueueExclusive QueueExists QueueFull QueueInUse QueueNotEmpty ReservedName ShardUnavailable
        SlowReader SubscriptionExists TakenOver TargetNotAllowed TlsRequired TooManyBindings
        TooManyConnections TooManyDeliveries TooManyExchanges TooManyInFlight TooManyQueues
        TooManyRequests TooManySessions TooManySubscriptions TooManyTargets TooManyUnauthenticated
        UnknownVerb UnknownVersion
    );
    members!(Refusal: ALL closes explain is_shutdown name number remedy retry sentence summary);
    fields!(Refused: refusal sentence);
    members!(Refused: about at namespace_denied);
    members!(Reporter: denial denied dropped);
    variants!(Resource: Exchange Queue Subscriber Topic);
    members!(Resource: name);
    variants!(Retry: Changed Later Never);
    fields!(RoleOptions: name namespace publish consume configure inspect);
    members!(
        Routed: allow_hearing applied_policies binding_labels exchange exchange_difference
        exchange_kind explain_publishing has_exchange inspect inspect_exchange is_missing
        is_topic_pattern may_publish original_of probe_exchange probe_queue queue queue_difference
        queue_policies trace used_up
    );
    fields!(ScheduleChange: cron zone missed paused to ttl_ms message ..);
    members!(ScheduleMessage: payload properties);
    fields!(
        ScheduleReport: name cron about zone missed paused to key ttl_ms next_ms ran_ms problem
        owner ..
    );
    variants!(Selector: Message One UpTo);
    call!(Session::without_offline_sessions, _, &std::iter::Empty<_>, fn(&mut Session));
    members!(
        Session: accept_partial_delivery acknowledge_up_to admin allow_hearing applied_policies
        are_queued arrival_times become_exclusive begin_deliveries bind_labeled binding_labels
        bindings block_when_full bound_queue_rejection browse cancel_messages change channels
        choose_dead_letters claim close close_and_wait close_any_connection close_connection
        close_lost commit commit_ignores_orphans commit_in committed consume_alone
        count_every_return credit dead_letters declare_exchange_with declare_queue
        declare_queue_with declare_subscriber declare_subscriber_with declare_topic delete_policy
        delete_subscriber describe destination destination_and_queue destination_with_keys
        destination_with_targets drop_rejected end_schedule enforce_memory_limit exchange
        exchange_difference exchange_kind exchanges explain_message explain_publishing explain_queue
        find_targets forget forget_destinations fork give_queue_name grant_prefix grant_queues
        has_exchange here history history_of inspect inspect_exchange is_elsewhere is_missing
        is_orphan is_own is_partial is_sharded is_topic_pattern is_unacked join_group
        join_group_queue leave live_dropped may_publish merged_connections merged_find
        merged_history merged_list merged_overview merged_queues merged_stats merged_totals
        move_messages must_pace_settles name_of namespaces note_silent now_ms original_of outbox
        outcomes overview owner pace_settles policies policy_page prefer_retry_delay
        prepare_subscription preview_rewind probe_exchange probe_queue provide publish
        publish_elsewhere publish_locally publish_mqtt published purge queue queue_difference
        queue_history queue_policies queues reached receive redrive reject_when_queue_is_full
        rejection reporter rewind room routed run_schedule schedule_message schedules selector send
        sessions set_credit set_policy set_priority set_schedule settle settle_checked settle_in
        settle_in_with_reason settle_with_reason settles_logged settles_synced shards_for stats
        subscribe subscriptions sync_links sync_settles trace unbind_labeled unsubscribe used_up
        view waits_for_shards waits_for_subscriber workers
    );
    fields!(SessionReport: listed client since_ms lives bytes is_stalled dropped published settled);
    members!(SessionReport: is_slow);
    variants!(Settling: Auto Manual);
    variants!(Since: Beginning Message Time);
    variants!(SortBy: Bytes Delivered Name Oldest Open Published Ready);
    members!(SortBy: ALL);
    fields!(SqlOptions: migrate standby outage_max ..);
    members!(Stats: snapshot);
    fields!(
        StatsSnapshot: published deduplicated dedup_keys_forgotten delivered live_delivered
        live_dropped_slow live_dropped_crowded live_dropped_closed settled rejected
        batches_committed corrupt overflowed attempts_spent expired moved dead_lettered
        dead_letters_lost purged queue_deleted disk_full alarm_refused memory_alarm_since
        disk_alarm_since cpu_us memory_bytes disk_free_bytes silent_closed slow_closed memory_closed
        snapshots segments_removed segments_rewritten pages_loaded chunk_bytes damaged noops
        spans_dropped denied dropped transient_alarm_since ..
    );
    members!(StatsSnapshot: explained iter);
    fields!(StoredTotals: messages bytes ..);
    fields!(Stuck: queue finding);
    fields!(SubscribeOptions: credit credit_bytes settling visibility_ms);
    members!(SubscribeOptions: is_valid);
    variants!(Subscribed: Claim Copies Durable Live Queue Topic);
    methods!(SubscriptionNames: name_of);
    variants!(SubscriptionPlace: Live Lives Queue);
    fields!(SubscriptionReport: name session client_id door listening is_stalled);
    members!(SubscriptionReport: is_slow);
    variants!(Target: Exchange Queue);
    members!(Targets: bytes);
    variants!(
        Topology: Bind ChangeQueue DeclareExchange DeclareNamespace DeclareQueue DeclareQueueWith
        DeleteExchange DeleteQueue Unbind
    );
    fields!(Trace: steps queues lives);
    fields!(TransactionError: place refusal);
    fields!(UserOptions: name password_hash token_hashes roles);
    fields!(UserReport: name roles connections);
    variants!(Value: Bool Bytes Float Int Null Text Time);
    variants!(Verdict: Ack Extend Nack NackFor Reject Snooze);
    members!(View: activity allow_everywhere find operations operations_on_any queue);
    fields!(Volume: log_bytes free_bytes capacity_bytes);
    fields!(WorkerReport: id kind namespace queue done ready);
}

mod access {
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

mod backup {
    use courant::backup::{
        Archive, Backup, BackupError, Progress, Restored, Series, ShardLabel, Started, Written,
        restore, restore_from, skip_ids, skip_ids_of_shard,
    };
    call!(Archive::open, String);
    members!(Archive: created_ms disk is_incremental path shard);
    call!(Backup::of, String, _);
    members!(Backup: after start with_config with_shard write);
    variants!(BackupError: CutOff DamagedConfig Folder Foreign Incomplete Io Newer NotEmpty);
    fields!(Progress: done of);
    fields!(Restored: created_ms config ..);
    fields!(Series: archives unusable ..);
    call!(Series::read, String);
    fields!(ShardLabel: number count cluster ..);
    members!(ShardLabel: new read with_cluster);
    members!(Started: write);
    fields!(Written: segments bytes earlier damaged ..);
}

mod cluster {
    use courant::cluster::{
        ClusterState, ClusterStatus, NodeRole, NodeStatus, PlacementStatus, ReplicaStatus,
        ShardStatus,
    };
    variants!(ClusterState: Degraded Forming Healthy NoLeader NoMajority Standalone);
    members!(ClusterState: as_str);
    fields!(
        ClusterStatus: state id node leader term nodes problems leader_changes repairs shards
        placement ..
    );
    variants!(NodeRole: Follower Joining Leader Peer);
    members!(NodeRole: as_str);
    fields!(
        NodeStatus: address id role online version applied_index lag clock_skew_ms users_differ
        disk_low repairing ..
    );
    fields!(PlacementStatus: replicas balanced moving replica_moves ..);
    fields!(ReplicaStatus: address role online applied_index lag repairing ..);
    fields!(ShardStatus: shard state leader term replicas ..);
}

mod copy {
    use courant::copy::{Copied, CopyError, Location, copy, copy_restored};
    fields!(Copied: records bytes state_hash ..);
    variants!(CopyError: Source Target);
    variants!(Location: Directory Tables);
    members!(Location: name url);
}

mod inspect {
    use courant::inspect::{
        Checked, Damage, Damaged, Fault, FolderError, Gap, Inspection, Outcome, QueueDetails,
        QueueSeen, RecordSeen, Report, SegmentSeen, SetAside, SnapshotSeen, Span,
    };
    fields!(Checked: segments faults clean torn stopped origins);
    variants!(Damage: Batch Body Checkpoint Head Index Manifest Missing Segment);
    fields!(Damaged: file offset bytes what);
    fields!(Fault: at why frames gaps outcome);
    variants!(FolderError: Foreign Io Locked Newer Outdated);
    fields!(Gap: lane above below);
    call!(Inspection::begin, String);
    members!(
        Inspection: begin_on bytes queue_details records run set_aside set_aside_on state_hash
    );
    variants!(Outcome: Mended Refused Reported Unseen);
    fields!(QueueDetails: namespace delayed ..);
    fields!(QueueSeen: name options policies ready bytes oldest lost lost_count unread);
    fields!(RecordSeen: file offset kind lane seq term fields body_bytes body_is_intact);
    fields!(Report: log records messages live_bytes queues snapshot unknown);
    members!(Report: is_whole last_seq needs_quarantine queues_of);
    fields!(SegmentSeen: file id generation file_bytes used_bytes is_full lanes);
    fields!(SetAside: files bytes rewritten removed);
    fields!(SnapshotSeen: pages covers);
    fields!(Span: lane first last frames);
}

mod limits {
    use courant::limits::{
        BINDINGS_PER_NAMESPACE_MAX, CHUNK_BYTES_MAX, CREDIT_DEFAULT, CREDIT_MAX, LAGGING_BYTES_MAX,
        LIVE_WAIT_MS, MEMORY_PER_CONNECTION_MAX_BYTES, MEMORY_PER_NAMESPACE_MAX_BYTES,
        MESSAGE_BYTES_MAX, NAME_BYTES_MAX, OUTBOX_BYTES_MAX, OUTBOX_BYTES_MIN, OUTBOXES_BYTES_MAX,
        RECEIVE_BYTES_MAX, ROUTES_MIN, ROUTES_SHARED_MAX, SESSIONS_MAX, SPANS_MAX,
        SUBSCRIPTIONS_MAX, TRANSIENT_BYTES_MAX, VISIBILITY_MS_DEFAULT, VISIBILITY_MS_MAX,
        VISIBILITY_MS_MIN,
    };
}

mod memory {
    use courant::memory::{
        SHARE_PERCENT, available_bytes, default_or_part, percent_bytes, resident_bytes,
    };
}

mod persistent {
    use courant::persistent::{
        ClientIdGuard, ClientIds, ClientState, DeadlineClock, DeliveryLog, FOREVER, FilterOptions,
        Groups, MessageCopy, MqttExtension, Persistent, Progress, RECEIPTS, Receipts, Reconnect,
        Retain, Retained, RetainedMessage, SentDelivery, SessionLimits, SessionTotals,
        ShardReceipts, StoredDelivery, StoredWill, WillId, Wills, group_queue, group_settings,
        is_internal, short_key,
    };
    members!(ClientIdGuard: hold leave_will tell_will);
    members!(ClientIds: connected forget_will take);
    members!(
        ClientState: delete delivery_log differs_from_unacked forwarding_key is_persistent
        is_resumed note_received note_released note_unreleased open queue remove_delivery
        save_unacked set_expiry state_queue subscribe subscriptions take_deliveries take_forwarding
        take_replaced_filters take_unreleased unsubscribe
    );
    members!(DeadlineClock: now_ms);
    members!(DeliveryLog: append outbox set_prefetch sync);
    fields!(FilterOptions: qos no_local as_published id);
    members!(Groups: join leave);
    members!(MessageCopy: of payload place properties read);
    fields!(MqttExtension: flags packet_id subscription_id topic);
    members!(
        MqttExtension: FOR_SUBSCRIPTION PROTOCOL QOS_0 QOS_2 RETAIN STORED TEXT encode has qos read
    );
    members!(
        Persistent: client_ids clock groups limit_session_expiry receipts retained session_limits
        session_totals set_session_limits take_client_id wills writer_for
    );
    variants!(Progress: Copied Queued Released);
    members!(Receipts: clear confirm_ownership exists on_all_shards publish read);
    variants!(Reconnect: Clean Resumed);
    fields!(Retain: topic properties);
    members!(Retained: count freeze get publish topics version);
    members!(RetainedMessage: payload properties topic version);
    fields!(SentDelivery: packet_id seq qos retain ids shared);
    fields!(SessionLimits: expiry_max_s max_length ..);
    fields!(SessionTotals: persistent messages bytes ..);
    members!(ShardReceipts: clear is_empty publish);
    fields!(StoredDelivery: sent record progress);
    fields!(StoredWill: client_id user delay_s packet);
    members!(Wills: add recover remove);
}

mod push {
    use courant::push::{
        CONCURRENCY_DEFAULT, CONCURRENCY_MAX, HEADERS_BYTES_MAX, HEADERS_MAX, PushChange,
        PushCounts, PushDefinition, PushOutcome, PushReport, PushResponse, PushSender, PushState,
        PushStatus, RATE_MAX, RESPONSE_TEXT_BYTES_MAX, RESPONSES_MAX, ROTATION_MS, Secret,
        SenderFuture, TIMEOUT_MS_DEFAULT, TIMEOUT_MS_MAX, TIMEOUT_MS_MIN, URL_BYTES_MAX,
    };
    fields!(PushChange: queue url concurrency timeout_ms rate headers paused ..);
    members!(PushCounts: of);
    fields!(
        PushDefinition: id namespace name owner client_id queue url concurrency timeout rate headers
        paused pause_reason secret previous_secret rotated_ms ..
    );
    members!(PushDefinition: is_dial_back secrets);
    variants!(PushOutcome: Delivered Failed Gone Rejected Throttled Unreachable);
    members!(PushOutcome: ALL as_str);
    fields!(
        PushReport: name queue url concurrency timeout_ms rate headers paused owner state problem
        in_flight current_concurrency counts responses last_failure rotated_ms secret ..
    );
    fields!(PushResponse: outcome at_ms status duration_ms text ..);
    members!(PushResponse: new);
    methods!(PushSender: check test);
    variants!(
        PushState: Active Denied NoQueue Paused Starting Stopped Throttled Unauthorized Unreachable
    );
    members!(PushState: ALL as_str);
    members!(PushStatus: record set_load set_state);
    members!(Secret: key parse reveal);
}

mod span {
    use courant::span::{Span, Step, TRACEPARENT, TRACESTATE, TraceContext};
    fields!(
        Span: parent id step start_ns end_ns destination namespace message payload_bytes attempt
        door client_id source outcome is_failure reason ..
    );
    variants!(Step: Deliver Publish);
    members!(Step: as_str);
    fields!(TraceContext: trace_id span_id state ..);
}

mod tables {
    use courant::tables::{BLOB_BYTES_MAX, NO_TABLES, NUMBER_MAX, Owner, Row, Tables, TablesError};
    fields!(Owner: owner epoch counter version state);
    fields!(Row: number heads bodies);
    members!(Row: key);
    methods!(
        Tables: commit create heads keep name owner owner_is_gone prepare read release remove renew
        take
    );
    variants!(TablesError: Failed Fenced Unavailable);
}
