import json

import pytest
from google.protobuf.json_format import ParseDict
from opentelemetry.proto.metrics.v1.metrics_pb2 import MetricsData

from kit.stack.metrics import metric_json, point
from kit.stack.shop import shop_metrics
from zerostate.errors import OtlpDecodeError
from zerostate.stack.otlp.json_codec.metric_json import (
    metrics_from_json,
    metrics_to_json,
)


def test_recorded_requests_survive_a_round_trip():
    for request in shop_metrics()[:5]:
        text = json.dumps(metrics_to_json(request)).encode()
        assert MetricsData.FromString(
            metrics_from_json(text)
        ) == MetricsData.FromString(request)


def test_broken_text_and_common_variants_are_accepted():
    def request(text, temporality, **fields):
        points = [point(0, 1, None, {text: text}, **fields)]
        return metric_json(
            "counter", points, temporality, name=text, resource={"k": text}
        )

    broken = request("cut \ud83d", "delta", as_int="1e3", exemplars={}, flags=None)

    expected = ParseDict(
        json.loads(request("cut \ufffd", 1, asInt=1000)), MetricsData()
    )
    assert MetricsData.FromString(metrics_from_json(broken)) == expected
    assert metrics_from_json(broken.replace(b"\\ud83d", b"\xf0")) == metrics_from_json(
        broken
    )


@pytest.mark.parametrize(
    "fields",
    [
        {"asInt": "0"},
        {"asDouble": 0.5},
        {"asDouble": 0.5, "flags": 1},
        {"asDouble": 0.5, "exemplars": [{"asInt": "1"}]},
        {"asDouble": 0.5, "attributes": [{"key": "a", "value": {"intValue": "1"}}]},
    ],
)
def test_number_point_keeps_all_its_fields(fields):
    text = metric_json("gauge", [point(0, 1) | fields])

    expected = ParseDict(json.loads(text), MetricsData())
    assert MetricsData.FromString(metrics_from_json(text)) == expected


@pytest.mark.parametrize("fields", [{"asInt": "x"}, {"asInt": 2**63}, {"exemplars": 1}])
def test_error_names_the_field(fields):
    with pytest.raises(OtlpDecodeError, match=next(iter(fields))):
        metrics_from_json(metric_json("gauge", [point(0, 1, **fields)]))
