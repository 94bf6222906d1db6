//! The released public names of `courant_doors`.

mod courant_doors_amqp_names {
    use courant_doors::amqp::{AmqpOptions, STAND_IN, is_argument, listen, queue_policies};
    fields!(AmqpOptions: address common says_courant);
}

mod courant_doors_http_names {
    use courant_doors::http::{HttpOptions, listen, listen_beside};
    fields!(
        HttpOptions: address connections_max per_source certificate tls_required hosts origins
        requests_per_second
    );
}

mod courant_doors_mqtt_names {
    use courant_doors::mqtt::{MqttOptions, listen};
    fields!(MqttOptions: address common);
}

mod courant_doors_native_names {
    use courant_doors::native::{Listening, NativeOptions, listen};
    members!(Listening: listen_also local_addr set_source_caps set_tls stop);
    fields!(
        NativeOptions: address connections_max per_source handshake_within ping_every certificate
        tls_required
    );
}

mod courant_doors_otlp_names {
    use courant_doors::otlp::{Collector, CollectorError, Exporter, OtlpOptions};
    members!(Collector: new);
    variants!(CollectorError: Authorities Endpoint Header);
    members!(Exporter: start stop);
    fields!(OtlpOptions: has_traces metrics_every attributes ..);
}

mod courant_doors_tls_names {
    use courant_doors::tls::{Authorities, Certificate, CertificateError, install_provider};
    members!(Authorities: load);
    members!(Certificate: load load_asking);
    variants!(
        CertificateError: Authorities Damaged NoCertificate NoKey Order OtherKey Read Signature
        TooLong Unusable
    );
}

mod courant_doors_names {
    use courant_doors::{
        AmqpOptions, Authorities, Certificate, CertificateError, HttpOptions, Listening,
        MqttOptions, NativeOptions, SourceCaps,
    };
    fields!(AmqpOptions: address common says_courant);
    members!(Authorities: load);
    members!(Certificate: load load_asking);
    variants!(
        CertificateError: Authorities Damaged NoCertificate NoKey Order OtherKey Read Signature
        TooLong Unusable
    );
    fields!(
        HttpOptions: address connections_max per_source certificate tls_required hosts origins
        requests_per_second
    );
    members!(Listening: listen_also local_addr set_source_caps set_tls stop);
    fields!(MqttOptions: address common);
    fields!(
        NativeOptions: address connections_max per_source handshake_within ping_every certificate
        tls_required
    );
    fields!(SourceCaps: connections_max unauthenticated_max);
}
