"""The identities of users, tenants, services and processes."""

import pytest

from zerostate.trace_analysis.reading import service_names
from zerostate.trace_analysis.reading.identities import (
    Identified,
    contains_identity,
    identities_by_trace,
    is_identity,
)
from zerostate.trace_analysis.reading.origin import Origin
from zerostate.trace_analysis.reading.tables.conventions import TENANT, USER


@pytest.mark.parametrize(
    "text",
    [
        *("", "-", "NULL", "<nil>", "None", "undefined", "(unknown)", "N/A"),
        *("anonymous", "AnonymousUser", "anon", "guest", "unauthenticated"),
        *("0", "-1", "00000000-0000-0000-0000-000000000000"),
        *("[redacted]", "[Filtered]", "masked", "hidden", "scrubbed", " ****\t"),
    ],
)
def test_placeholder_or_mask_is_no_identity(text):
    assert not is_identity(text)
    assert is_identity(f"{text}X")


@pytest.mark.parametrize(
    ("text", "identity", "is_found"),
    [
        ("/users/JOANNA", "Anna", True),
        ("/users/joann", "ann", False),
        ("/users/ann_1", "ann", True),
        ("/a/a+b%40c", "a+b@c", True),
        ("?name=Ann+Lee", "ann lee", True),
        ("/users/bob", "anna", False),
    ],
)
def test_short_identity_is_found_only_as_a_word(text, identity, is_found):
    assert contains_identity(text, [identity]) is is_found


def test_trace_has_the_only_identity_of_its_first_service():
    spans = [
        Identified(1, 2, "api", {"id": "robot"}),
        Identified(1, 1, "web", {"id": "ann", "mail": "a@b"}),
        Identified(1, 0, "proxy", {"id": "anonymous"}),
        Identified(2, 0, "web", {"id": "bob"}),
        Identified(2, 1, "web", {"id": "eve"}),
        Identified(3, 0, "api", {"id": "bob"}),
    ]

    assert identities_by_trace(spans, ["mail", "id"]) == ("id", {1: "ann", 3: "bob"})


@pytest.mark.parametrize(
    ("keys", "spellings"),
    [
        (USER, "user.id enduser.id user.hash enduser.pseudo.id usr.id user_id userId"),
        (USER, "app.user.id user.name user.email"),
        (TENANT, "tenant.id tenant_id tenantId app.tenant.id tenant.name tenant"),
        (TENANT, "organization.id organization_id organisation.id org.id org_id"),
        (TENANT, "customer.id customer_id customerId account.id account_id accountId"),
        (TENANT, "workspace.id workspace_id"),
    ],
)
def test_each_spelling_identifies_a_trace(keys, spellings):
    for key in spellings.split():
        spans = [Identified(1, 0, "web", {key: "ann"})]

        assert identities_by_trace(spans, keys) == (key, {1: "ann"})


@pytest.mark.parametrize(
    ("resource", "fields"),
    [
        ({"service.namespace": "shop"}, {"namespace": "shop", "service": "shop/api"}),
        ({"service.namespace": 7, "deployment.environment": 7}, {}),
        ({"service.namespace": "shop", "peer.id": "B"}, {"namespace": "shop", "peer": "B", "service": "B/api"}),
        ({"deployment.environment.name": "a", "deployment.environment": "b"}, {"environment": "a"}),
        ({"deployment.environment": "b"}, {"environment": "b"}),
        ({"service.version": 2, "vcs.repository.ref.revision": "r"}, {"version": "2", "revision": "r"}),
        ({"vcs.ref.head.revision": "r"}, {"version": "r", "revision": "r"}),
        ({"service.instance.id": "i"}, {"instance": "i", "process": "i"}),
        ({"k8s.pod.name": "p", "container.id": "c"}, {"instance": "p", "process": "c"}),
        ({"process.pid": 7, "host.name": "h"}, {"process": "7", "host": "h"}),
        ({"k8s.node.name": "n", "host.name": "h"}, {"host": "n"}),
        ({"cloud.availability_zone": "z"}, {"zone": "z"}),
        ({"vcs.repository.url.full": "u"}, {"repository": "u"}),
        ({"telemetry.sdk.language": "go"}, {"language": "go"}),
        ({"zerostate.reported.by": "B"}, {"reporter": "B"}),
        ({"k8s.namespace.name": "k"}, {"kubernetes_namespace": "k"}),
    ],
)  # fmt: skip
def test_origin_is_read_from_the_resource(resource, fields):
    assert Origin.of("api", resource) == Origin("api", "api", *[""] * 9)._replace(
        **fields
    )


def test_display_name_has_a_namespace_only_if_names_collide():
    services = [("api", "a"), ("api", ""), ("web", "a"), ("web", "a")]

    assert service_names.service_names(services) == {
        ("api", "a"): "a/api",
        ("api", ""): "/api",
        ("web", "a"): "web",
    }


@pytest.mark.parametrize(
    ("spelling", "is_selected"),
    [("", True), ("api", True), ("a/api", True), ("/api", False), ("b/api", False)],
)
def test_filter_selects_a_service_by_its_plain_or_qualified_name(spelling, is_selected):
    assert service_names.selects(spelling, "api", "a") is is_selected


@pytest.mark.parametrize(
    ("spelling", "stored", "is_denoted"),
    [
        ("api", "api", True),
        ("api", "a/api", True),
        ("/api", "api", True),
        ("/api", "a/api", False),
        ("api", "mysql://db/api", False),
    ],
)
def test_plain_name_denotes_a_service_in_any_namespace(spelling, stored, is_denoted):
    assert service_names.denotes(spelling, stored) is is_denoted


def test_conditions_select_every_reading_of_a_name():
    name, namespace = "resource.service.name", "resource.service.namespace"

    assert service_names.spelling_condition("é/b") == (
        f'({name} = "é/b" || ({name} = "b" && {namespace} = "é"))'
    )
    assert service_names.service_condition("b", "") == (
        f'{name} = "b" && ({namespace} = "" || {namespace} = nil)'
    )


def test_environment_condition_accepts_both_keys():
    key = "resource.deployment.environment"

    assert (
        service_names.environment_condition("a") == f'({key}.name = "a" || {key} = "a")'
    )
    assert service_names.environment_condition("") == ""
