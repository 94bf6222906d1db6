//! The public names of `courant_protocols` in 0.3.0.

mod root {
    use courant_doors::{
        AmqpOptions, Authorities, Certificate, CertificateError, HttpOptions, InvalidProxy,
        Listening, MqttOptions, NativeOptions, SourceCaps, TrustedProxies,
    };
    fields!(AmqpOptions: address common says_courant);
    members!(Authorities: load);
    members!(Certificate: expires_at load load_asking);
    variants!(
        CertificateError: Authorities Damaged NoCertificate NoKey Order OtherKey Read Signature
        TooLong Unusable
    );
    fields!(
        HttpOptions: address connections_max per_source certificate tls_required hosts origins
        requests_per_second
    );
    members!(Listening: listen_also local_addr set_source_caps set_tls set_trusted_proxies stop);
    fields!(MqttOptions: address common);
    fields!(
        NativeOptions: address connections_max per_source handshake_within ping_every certificate
        tls_required
    );
    fields!(SourceCaps: connections_max unauthenticated_max);
}

mod amqp {
    use courant_doors::amqp::{
        AmqpOptions, STAND_IN, define_policy, is_argument, listen, queue_policies,
    };
    fields!(AmqpOptions: address common says_courant);
}

mod http {
    use courant_doors::http::{
        HttpOptions, ProxyOptions, listen, listen_behind_proxy, listen_beside, router,
    };
    fields!(
        HttpOptions: address connections_max per_source certificate tls_required hosts origins
        requests_per_second
    );
    fields!(ProxyOptions: base_path idle_timeout ..);
}

mod mqtt {
    use courant_doors::mqtt::{MqttOptions, listen};
    fields!(MqttOptions: address common);
}

mod native {
    use courant_doors::native::{Listening, NativeOptions, listen};
    members!(Listening: listen_also local_addr set_source_caps set_tls set_trusted_proxies stop);
    fields!(
        NativeOptions: address connections_max per_source handshake_within ping_every certificate
        tls_required
    );
}

mod otlp {
    use courant_doors::otlp::{Collector, CollectorError, Exporter, OtlpOptions};
    members!(Collector: new);
    variants!(CollectorError: Authorities Endpoint Header);
    members!(Exporter: start stop);
    fields!(OtlpOptions: has_traces metrics_every attributes ..);
}

mod push {
    use courant_doors::push::{Allowlist, InvalidEntry, PushOptions, Pusher};
    members!(Allowlist: parse);
    fields!(PushOptions: allow ca_file own_addresses native ..);
    members!(PushOptions: check new);
    members!(Pusher: begin prepare sender set_allowlist set_tls start stop);
}

mod tls {
    use courant_doors::tls::{Authorities, Certificate, CertificateError, install_provider};
    members!(Authorities: load);
    members!(Certificate: expires_at load load_asking);
    variants!(
        CertificateError: Authorities Damaged NoCertificate NoKey Order OtherKey Read Signature
        TooLong Unusable
    );
}

mod udp {
    use courant_doors::udp::{Networks, PROTOCOL, UdpListener, UdpOptions, listen};
    members!(UdpListener: local_addr stop);
    fields!(UdpOptions: address user namespace from rate ..);
    members!(UdpOptions: LOOPBACK new);
}
