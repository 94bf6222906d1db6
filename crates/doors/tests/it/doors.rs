//! The released public names of `courant_doors`.

#[test]
fn courant_doors_amqp_keeps_its_names() {
    use courant_doors::amqp::{AmqpOptions, STAND_IN, is_argument, listen, queue_policies};
    fields!(AmqpOptions: address common says_courant);
}

#[test]
fn courant_doors_http_keeps_its_names() {
    use courant_doors::http::{HttpOptions, listen, listen_beside};
    fields!(
        HttpOptions: address connections_max per_source certificate tls_required hosts origins
        requests_per_second
    );
}

#[test]
fn courant_doors_mqtt_keeps_its_names() {
    use courant_doors::mqtt::{MqttOptions, listen};
    fields!(MqttOptions: address common);
}

#[test]
fn courant_doors_native_keeps_its_names() {
    use courant_doors::native::{Listening, NativeOptions, listen};
    members!(Listening: listen_also local_addr set_source_caps set_tls stop);
    fields!(
        NativeOptions: address connections_max per_source handshake_within ping_every certificate
        tls_required
    );
}

#[test]
fn courant_doors_otlp_keeps_its_names() {
    use courant_doors::otlp::{Collector, CollectorError, Exporter, OtlpOptions};
    members!(Collector: new);
    {
        use CollectorError::{Authorities, Endpoint, Header};
    }
    members!(Exporter: start stop);
    fields!(OtlpOptions: has_traces metrics_every attributes ..);
}

#[test]
fn courant_doors_tls_keeps_its_names() {
    use courant_doors::tls::{Authorities, Certificate, CertificateError, install_provider};
    members!(Authorities: load);
    members!(Certificate: load load_asking);
    {
        use CertificateError::{
            Authorities, Damaged, NoCertificate, NoKey, Order, OtherKey, Read, Signature, TooLong,
            Unusable,
        };
    }
}

#[test]
fn courant_doors_keeps_its_names() {
    use courant_doors::{
        AmqpOptions, Authorities, Certificate, CertificateError, HttpOptions, Listening,
        MqttOptions, NativeOptions, SourceCaps,
    };
    fields!(AmqpOptions: address common says_courant);
    members!(Authorities: load);
    members!(Certificate: load load_asking);
    {
        use CertificateError::{
            Authorities, Damaged, NoCertificate, NoKey, Order, OtherKey, Read, Signature, TooLong,
            Unusable,
        };
    }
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
