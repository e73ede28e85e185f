"""Checks the Helm chart without running a pod.

Lints it, and submits it to a real API server with strict field validation, under the restricted Pod Security
Standard. Then checks which pods get which keys, and that bad values are refused. The definitions of
ServiceMonitor and PrometheusRule are placeholders that accept any field, so those two are only rendered.
"""

import json
import re
from pathlib import Path

from control_plane import (
    CHART,
    CORE,
    ROOT,
    ControlPlane,
    Object,
    arguments,
    control_plane,
    refused,
    run,
    wait_for,
)

DEFAULTS = ("--set=image.repository=anser",)
ALL_OPTIONS = (f"--values={Path(__file__).with_name('all_options.yaml')}",)
# With "-anser", the longest release name that the chart accepts.
LONGEST_NAME = "r" * 38
NO_REPOSITORY_DEFAULTS = ",".join(
    f"backup.{name}=null"
    for name in "keepFor recipients envSecret serviceAccount caConfigMap maxPointAge maxExactPointAge".split()
)


def define_monitoring_resources(plane: ControlPlane) -> None:
    schema = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
    for kind in ("ServiceMonitor", "PrometheusRule"):
        plural, group = f"{kind.lower()}s", "monitoring.coreos.com"
        versions = [{"name": "v1", "served": True, "storage": True, "schema": schema}]
        names = {"kind": kind, "plural": plural}
        spec = {"group": group, "scope": "Namespaced", "names": names, "versions": versions}
        definition = {"metadata": {"name": f"{plural}.{group}"}, "spec": spec}
        plane.request("POST", "/apis/apiextensions.k8s.io/v1/customresourcedefinitions", definition)
    listing = ("kubectl", "get", "servicemonitors,prometheusrules", "--output=json")
    wait_for("the definitions are served", lambda: run(*listing))


def submit(release: str, *values: str) -> list[Object]:
    """The chart's objects, hooks included, as the API server would store them."""
    manifests = run("helm", "template", release, CHART, *values)
    options = ("--server-side", "--dry-run=server", "--validate=strict", "--warnings-as-errors")
    stored = run("kubectl", "apply", *options, "--output=json", "--filename=-", stdin=manifests)
    items: list[Object] = json.loads(stored)["items"]
    return items


def pod_templates(objects: list[Object]) -> dict[str, Object]:
    specs = {item["metadata"]["name"]: item.get("spec", {}) for item in objects}
    specs = {name: spec.get("jobTemplate", {}).get("spec", spec) for name, spec in specs.items()}
    return {name: spec["template"] for name, spec in specs.items() if "template" in spec}


def check_key_exposure(objects: list[Object]) -> None:
    expected = {
        "node": {"node-keys", "node-certs", "client"},
        "install": {"authority", "node-certs"},
        "upgrade": {"authority", "node-certs", "node-keys", "operator"},
        "renewal": {"authority", "node-certs"},
        "join": {"operator"},
        "backup": {"operator"},
        "rollout": set(),
    }
    seen = set()
    for name, template in pod_templates(objects).items():
        component, spec = template["metadata"]["labels"]["app.kubernetes.io/component"], template["spec"]
        seen.add(component)
        secrets = {volume["secret"]["secretName"] for volume in spec["volumes"] if "secret" in volume}
        own = {secret.removeprefix("anser-") for secret in secrets if secret.startswith("anser-")}
        assert own == expected[component], f"{name} mounts {own}"
        assert spec["automountServiceAccountToken"] is False, name
        for container in spec.get("initContainers", []) + spec["containers"]:
            mounts = {mount["name"]: mount for mount in container["volumeMounts"]}
            uses_api = (
                container.get("command") == ["kubectl"] or container.get("args", [""])[0] == "kubernetes"
            )
            assert ("token" in mounts) == uses_api, name
            if component == "node":
                assert mounts["node-keys"]["subPathExpr"] == "$(POD_NAME).key"
    assert seen == set(expected), seen


def check_options(objects: list[Object]) -> None:
    specs = {(item["kind"], item["metadata"]["name"]): item.get("spec", {}) for item in objects}
    (budget,) = (spec for (kind, _), spec in specs.items() if kind == "PodDisruptionBudget")
    for name, nodes, size in (("east", 4, "20Gi"), ("west", 5, "100Gi")):
        spec = specs["StatefulSet", f"anser-{name}"]
        claim = spec["volumeClaimTemplates"][0]["spec"]
        assert (spec["replicas"], claim["resources"]["requests"]["storage"]) == (nodes, size)
        assert claim["storageClassName"] == "fast"
        assert budget["selector"]["matchLabels"].items() <= spec["template"]["metadata"]["labels"].items()
        env = {item["name"]: item.get("value") for item in spec["template"]["spec"]["containers"][0]["env"]}
        settings = ("LIMITS_MEMORY", "LIMITS_MAX_INFLIGHT", "REDIS_KEYSPACES", "REDIS_FLUSH")
        assert [env[f"ANSER_{key}"] for key in settings] == ["1GiB", "1000000", "default,locks", "true"]
    rules, backup_rules = (group["rules"] for group in specs["PrometheusRule", "anser-alerts"]["groups"])
    source = (ROOT / "deploy/prometheus/anser-alerts.yml").read_text()
    assert [rule["alert"] for rule in rules] == re.findall(r"- alert: (\w+)", source)
    assert all('namespace="shop", service="anser-nodes"' in rule["expr"] for rule in rules)
    assert all('namespace="shop", cronjob="anser-backup"' in rule["expr"] for rule in backup_rules)
    assert backup_rules[0]["expr"].endswith(f"> {200 * 3600}")
    assert specs["CronJob", "anser-backup"]["jobTemplate"]["spec"]["activeDeadlineSeconds"] == 90 * 60


def check_update_strategies() -> None:
    """Pods are left to the rollout Deployment exactly if there is one."""
    two = "dataCenters.dc1.nodes=3,dataCenters.dc2.nodes=3"
    for values, has_rollout in (("nodes=3", False), (two, True), (f"{two},image.tag=0.3.0", False)):
        objects = submit("anser", *DEFAULTS, f"--set={values}")
        sets = [item for item in objects if item["kind"] == "StatefulSet"]
        strategies = {item["spec"]["updateStrategy"]["type"] for item in sets}
        assert strategies == {"OnDelete" if has_rollout else "RollingUpdate"}, values
        assert ("anser-rollout" in pod_templates(objects)) == has_rollout, values


def check_quarantine_guard() -> None:
    """The upgrade hook protects quarantined directories if it deletes volumes, and its image can."""
    for values, is_guarded in (
        ("nodes=3", True),
        ("decommission.deleteVolumes=false", False),
        ("image.tag=0.5.0", False),
        ("image.tag=stable", True),
    ):
        templates = pod_templates(submit("anser", *DEFAULTS, f"--set={values}"))
        containers = templates["anser-upgrade"]["spec"]["initContainers"]
        steps = {step["name"]: step["args"] for step in containers}
        variables = [variable["name"] for step in containers for variable in step.get("env", [])]
        assert ("ANSER_KEEP_QUARANTINED" in variables) == is_guarded, values
        # A tag that names no release may be an image of 0.5.0, which must accept the arguments.
        assert "--keep-quarantined" not in steps["decommission"], values
        assert ("--endpoint-delay=1s" in steps["decommission"]) == (values == "image.tag=stable"), values
        assert (steps["decommission"][0] == "kubernetes") == is_guarded, values
        if "delete-volumes" in steps:
            assert any(option.endswith(",!anser/quarantined") for option in steps["delete-volumes"]), values


def check_endpoints() -> None:
    """The Service selects a label exactly if the pods have it and the upgrade hook maintains it."""
    redis = "redis.enabled=true"
    default = "/ready?quorum&min_nodes=3"
    for values, path, delay_s, has_label in (
        ("nodes=3", default, 0, False),
        # The same path, so that scaling restarts no pod.
        ("nodes=2", default, 0, False),
        ("nodes=2,readiness.requireQuorum=true", "/ready?quorum", 0, False),
        (f"{redis},readiness.requireQuorum=false", "/ready", 10, True),
        (f"{redis},redis.service.endpointDelaySeconds=45", default, 45, True),
        (f"{redis},redis.service.endpointDelaySeconds=0", default, 0, False),
        (f"{redis},image.tag=0.4.0", default, 10, False),
        # As with `--reuse-values` from the chart of 0.4.0.
        (f"{redis},redis.service.endpointDelaySeconds=null,readiness=null", default, 10, True),
    ):
        objects = submit("anser", *DEFAULTS, f"--set={values},certificates.external=null")
        templates = pod_templates(objects)
        pod = templates["anser-dc1"]
        (node,) = pod["spec"]["containers"]
        assert node["readinessProbe"]["httpGet"]["path"] == path, values
        assert node.get("lifecycle") == ({"preStop": {"sleep": {"seconds": delay_s}}} if delay_s else None)
        assert pod["spec"]["terminationGracePeriodSeconds"] == 30 + delay_s, values
        steps = {step["name"]: step["args"] for step in templates["anser-upgrade"]["spec"]["initContainers"]}
        selectors = [item["spec"]["selector"] for item in objects if item["kind"] == "Service"]
        rules = [rule for item in objects if item["kind"] == "Role" for rule in item["rules"]]
        uses = (
            "anser/serves-clients" in pod["metadata"]["labels"],
            any("anser/serves-clients" in selector for selector in selectors),
            f"--endpoint-delay={delay_s}s" in steps["decommission"],
            any(rule["resources"] == ["pods"] for rule in rules),
        )
        assert set(uses) == {has_label}, (values, uses)


def check_external_issuer(default: list[Object]) -> None:
    external = "--set=certificates.external.enabled=true,certificates.external.secretSuffix=.issued"
    objects = submit("anser", *DEFAULTS, external, "--set=nodes=1,certificates.clients={web}")
    assert "anser-authority" not in json.dumps(objects)
    templates = pod_templates(objects)
    assert templates["anser-dc1"] == pod_templates(default)["anser-dc1"]
    expected = {f"anser-{name}.issued" for name in ("dc1-0", "operator", "client", "client-web")}
    for name, template in templates.items():
        issued = [volume for volume in template["spec"]["volumes"] if volume["name"] == "issued"]
        secrets = {source["secret"]["name"] for volume in issued for source in volume["projected"]["sources"]}
        is_copier = name in ("anser-install", "anser-upgrade", "anser-renewal")
        assert secrets == (expected if is_copier else set()), name


def check_released_backup_values() -> None:
    """With `--reuse-values`, the defaults of newer values are absent."""
    values = "--set=backup.enabled=true,backup.claim=backups,backup.timeout=null,backup.asOperator=null"
    values += f",backup.repository=null,{NO_REPOSITORY_DEFAULTS}"
    (backup,) = (
        item for item in submit("anser", *DEFAULTS, values) if item["metadata"]["name"] == "anser-backup"
    )
    job = backup["spec"]["jobTemplate"]["spec"]
    assert job["activeDeadlineSeconds"] == 23 * 3600
    assert job["template"]["spec"]["volumes"][0]["secret"]["secretName"] == "anser-client"


def submit_repository(values: str) -> dict[tuple[str, str], Object]:
    """The objects with all options and these values, by kind and name. Includes the pod for restores."""
    items = submit("anser", *ALL_OPTIONS, f"--set={values}")
    objects = {(item["kind"], item["metadata"]["name"].removeprefix("anser-")): item for item in items}
    pod = json.loads(objects["ConfigMap", "config"]["data"]["repository"])
    pod["kind"] = "Pod"
    pod["metadata"]["name"] = "anser-admin"
    options = ("--dry-run=server", "--validate=strict", "--warnings-as-errors")
    run("kubectl", "create", *options, "--filename=-", stdin=json.dumps(pod))
    assert ("CronJob", "backup") not in objects
    return {**objects, ("Pod", "admin"): pod}


def mounts_of(pod: Object) -> dict[str, bool]:
    """Whether each mount point of a pod's only container is writable."""
    (container,) = pod["spec"]["containers"]
    return {mount["mountPath"]: not mount.get("readOnly") for mount in container["volumeMounts"]}


def check_bucket_repository() -> None:
    objects = submit_repository(
        "backup.repository=s3://vault/shop,backup.keepFor=14d,backup.recipients={age1a,age1b},"
        "backup.envSecret=bucket,backup.serviceAccount=vault,backup.caConfigMap=ca,"
        "backup.maxPointAge=1h,backup.maxExactPointAge=3h"
    )
    deployment = objects["Deployment", "backup-writer"]["spec"]
    assert (deployment["replicas"], deployment["strategy"]["type"]) == (1, "Recreate")
    writer = deployment["template"]
    service = objects["Service", "backup-writer"]
    (port,) = service["spec"]["ports"]
    assert writer["spec"]["containers"][0]["args"] == [
        *("backup", "--repository=s3://vault/shop", "--follow"),
        *(f"--metrics-listen=0.0.0.0:{port['targetPort']}", "--profile=/operator/operator.toml"),
        *("--keep-for=14d", "--recipient=age1a", "--recipient=age1b", "--consistency", "all"),
    ]
    # Neither pod depends on the claim, whose files stay restorable. Only a restore gets the secret key.
    assert mounts_of(writer) == {"/etc/ssl/certs": False, "/operator": False}
    assert mounts_of(objects["Pod", "admin"]) == {**mounts_of(writer), "/identity": False, "/tmp": True}
    assert "restore" in objects["ConfigMap", "config"]["data"]
    for pod in (writer, objects["Pod", "admin"]):
        assert pod["spec"]["serviceAccountName"] == "vault"
        assert pod["spec"]["containers"][0]["envFrom"] == [{"secretRef": {"name": "bucket"}}]

    monitor = objects["ServiceMonitor", "backup-writer"]["spec"]
    assert service["spec"]["selector"].items() <= writer["metadata"]["labels"].items()
    assert monitor["selector"]["matchLabels"].items() <= service["metadata"]["labels"].items()
    (endpoint,) = monitor["endpoints"]
    assert endpoint["port"] == port["name"]
    job = endpoint["relabelings"][0]["replacement"]
    _, group = objects["PrometheusRule", "alerts"]["spec"]["groups"]
    rules = {rule["alert"]: rule["expr"] for rule in group["rules"]}
    scope = f'job="{job}", namespace="shop", service="anser-backup-writer"'
    assert all(scope in expression for expression in rules.values())
    assert rules["AnserRestorePointTooOld"].endswith("> 3600")
    assert rules["AnserExactPointTooOld"].endswith("> 10800")


def check_directory_repository() -> None:
    """As with `--reuse-values` from the chart of 0.5.0."""
    values = f"backup.repository=/backups/shop,backup.asOperator=false,{NO_REPOSITORY_DEFAULTS}"
    writer = submit_repository(values)["Deployment", "backup-writer"]["spec"]["template"]
    assert mounts_of(writer) == {"/client": False, "/backups": True}
    assert "--keep-for" not in json.dumps(writer)
    # A new cluster restores from a repository without writing to it.
    objects = submit_repository(f"{values},backup.enabled=false")
    assert not any(name == "backup-writer" for _, name in objects)
    assert mounts_of(objects["Pod", "admin"])["/backups"] is False


def check_refusals(plane: ControlPlane) -> None:
    for release, values, reason in (
        ("anser", "image.repository=", "set image.repository"),
        ("anser", "nodes=0", "nodes"),
        ("anser", "replicas=5", "replicas"),
        ("anser", "dataCenters.East.nodes=3", "East"),
        ("anser", "settings.tls.key=/other.key", "tls"),
        ("anser", "backup.enabled=true", "set backup.claim"),
        ("anser", "backup.repository=/backups/shop", "set backup.claim"),
        ("anser", "backup.repository=/backups/../shop,backup.claim=backups", "repository"),
        ("anser", "backup.repository=gs://vault,backup.claim=backups", "repository"),
        ("anser", "backup.repository=s3://vault,image.tag=0.5.0", "0.6.0 or later"),
        ("anser", "backup.repository=s3://vault,backup.recipients={AGE-SECRET-KEY-1A}", "public keys"),
        ("anser", "backup.recipients={age1a}", "not encrypted"),
        ("anser", "backup.keepFor=0d", "keepFor"),
        ("anser", "backup.timeout=1d", "timeout"),
        ("anser", "prometheusRule.enabled=true", "needs serviceMonitor.enabled"),
        ("anser", "certificates.external.enabled=true,image.tag=0.4.0", "0.5.0 or later"),
        ("anser", "certificates.external.enabled=true,certificates.clients={operator}", "is reserved"),
        (LONGEST_NAME + "r", "nodes=3", "at most 44 characters"),
        (LONGEST_NAME, "dataCenters.12345678.nodes=3", "more than 52 characters"),
    ):
        with refused(reason):
            run("helm", "template", release, CHART, *DEFAULTS, f"--set={values}")
    # Shows that the Pod Security Standard is in force.
    with refused("PodSecurity"):
        submit("anser", *DEFAULTS, "--set=podSecurityContext.runAsNonRoot=false")

    install = ("helm", "install", "anser", CHART, *DEFAULTS, "--dry-run=server")
    labels = {"anser/dc": "dc1", "app.kubernetes.io/instance": "anser"}
    spec = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
    claim = {"metadata": {"name": "data-anser-dc1-3", "labels": labels}, "spec": spec}
    plane.request("POST", f"{CORE}/persistentvolumeclaims", claim)
    with refused("belongs to no node"):
        run(*install)
    with refused("restore the Secret anser-authority"):
        run(*install, "--set=nodes=4")
    with refused("anser-node-keys is missing"):
        run("helm", "template", "anser", CHART, *DEFAULTS, "--is-upgrade", "--dry-run=server")


def check_claim_permissions(plane: ControlPlane) -> None:
    """The hooks may patch volume claims only in an upgrade that drops a node, cannot know, or is told so."""
    labels = {"anser/dc": "dc1", "app.kubernetes.io/instance": "shrinking"}
    spec = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
    claim = {"metadata": {"name": "data-shrinking-anser-dc1-3", "labels": labels}, "spec": spec}
    plane.request("POST", f"{CORE}/persistentvolumeclaims", claim)
    plane.request("POST", f"{CORE}/secrets", {"metadata": {"name": "shrinking-anser-node-keys"}})
    online = ("--is-upgrade", "--dry-run=server")
    for nodes, options, may_patch in (
        (4, online, False),
        (3, online, True),
        (4, (), True),
        (4, (*online, "--set=decommission.patchClaims=true"), True),
        (4, ("--set=decommission.patchClaims=false",), False),
    ):
        objects = submit("shrinking", *DEFAULTS, f"--set=nodes={nodes}", *options)
        rules = [rule for item in objects for rule in item.get("rules") or []]
        (verbs,) = [rule["verbs"] for rule in rules if "persistentvolumeclaims" in rule["resources"]]
        assert ("patch" in verbs) == may_patch, verbs


def main() -> None:
    with control_plane(arguments(__doc__).parse_args().tools) as plane:
        for values in (DEFAULTS, ALL_OPTIONS):
            run("helm", "lint", "--strict", CHART, *values)
        print("helm lint passes with the default values and with all options")
        define_monitoring_resources(plane)
        small, full = submit("anser", *DEFAULTS), submit("anser", *ALL_OPTIONS)
        submit(LONGEST_NAME, *ALL_OPTIONS, "--set=dataCenters.1234567.nodes=3")
        print(f"the API server accepts {len(small)} objects by default, and {len(full)} with all options")
        check_key_exposure(full)
        check_options(full)
        large = submit("anser", *DEFAULTS, "--set=nodes=5,dataCenters.dc1.nodes=1,dataCenters.dc2.nodes=3")
        assert pod_templates(small)["anser-dc1"] == pod_templates(large)["anser-dc1"], "scaling restarts pods"
        print("keys and tokens reach only the pods that need them, and scaling restarts no pod")
        check_update_strategies()
        check_quarantine_guard()
        check_claim_permissions(plane)
        check_released_backup_values()
        print("several data centres get a rollout, and backups a deadline")
        for account in ("default", "vault"):
            plane.request("POST", f"{CORE}/serviceaccounts", {"metadata": {"name": account}})
        check_bucket_repository()
        check_directory_repository()
        print("a repository gets one monitored writer instead of the CronJob, and a pod for restores")
        check_endpoints()
        check_external_issuer(small)
        print("probes, delays and the Service follow the values, and only Jobs mount an issuer's Secrets")
        check_refusals(plane)
        print("bad values, and kept volumes that do not match them, are refused")


if __name__ == "__main__":
    main()
