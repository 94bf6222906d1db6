"""A collector for the tests: takes OTLP over HTTP, read with OpenTelemetry's own schema.

Prints its port, then a line of JSON for each span and each point of a metric that it took.
"""

import argparse
import gzip
import json
import ssl
from collections.abc import Iterable, Iterator
from http.server import BaseHTTPRequestHandler, HTTPServer

from opentelemetry.proto.collector.metrics.v1.metrics_service_pb2 import (
    ExportMetricsServiceRequest,
)
from opentelemetry.proto.collector.trace.v1.trace_service_pb2 import (
    ExportTraceServiceRequest,
)
from opentelemetry.proto.common.v1.common_pb2 import KeyValue

Line = dict[str, object]


def flat(attributes: Iterable[KeyValue]) -> Line:
    return {
        it.key: it.value.string_value or it.value.bool_value or it.value.int_value
        for it in attributes
    }


def spans(body: bytes) -> Iterator[Line]:
    for group in ExportTraceServiceRequest.FromString(body).resource_spans:
        for span in group.scope_spans[0].spans:
            yield {
                "name": span.name,
                "id": span.span_id.hex(),
                "parent": f"00-{span.trace_id.hex()}-{span.parent_span_id.hex()}-01",
                "state": span.trace_state,
                "start": span.start_time_unix_nano,
                "end": span.end_time_unix_nano,
                "failed": span.status.code == span.status.STATUS_CODE_ERROR,
                **flat([*group.resource.attributes, *span.attributes]),
            }


def points(body: bytes) -> Iterator[Line]:
    for group in ExportMetricsServiceRequest.FromString(body).resource_metrics:
        for metric in group.scope_metrics[0].metrics:
            for point in [*metric.sum.data_points, *metric.gauge.data_points]:
                yield {
                    "name": metric.name,
                    "unit": metric.unit,
                    "counter": metric.sum.is_monotonic,
                    "value": point.as_double or point.as_int,
                    **flat([*group.resource.attributes, *point.attributes]),
                }
            # A histogram becomes the series that Prometheus would make of it.
            for histogram in metric.histogram.data_points:
                assert len(histogram.bucket_counts) == len(histogram.explicit_bounds) + 1
                series = [("bucket", count) for count in histogram.bucket_counts]
                for suffix, value in [*series, ("sum", histogram.sum), ("count", histogram.count)]:
                    yield {"name": f"{metric.name}_{suffix}", "counter": False, "value": value}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("statuses", nargs="*", type=int, help="its first answers")
    parser.add_argument("--tls", help="a file with a certificate and its key")
    options = parser.parse_args()

    class Handler(BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            body = self.rfile.read(int(self.headers["content-length"]))
            if self.headers["content-encoding"] == "gzip":
                body = gzip.decompress(body)
            status = options.statuses.pop(0) if options.statuses else 200
            if self.headers["content-type"] != "application/x-protobuf":
                status = 415
            if status == 200:
                read = {"/v1/traces": spans, "/v1/metrics": points}[self.path]
                for line in read(body):
                    line["authorization"] = self.headers["authorization"]
                    print(json.dumps(line), flush=True)
            self.send_response_only(status)
            self.send_header("content-length", "0")
            self.end_headers()

    server = HTTPServer(("127.0.0.1", 0), Handler)
    if options.tls:
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(options.tls)
        server.socket = context.wrap_socket(server.socket, server_side=True)
    print(server.server_port, flush=True)
    server.serve_forever()


if __name__ == "__main__":
    main()
