"""The scenarios of renewed, lost and externally issued certificates."""

import urllib.request

from control_plane import CHART, DEADLINE_S, refused, run, wait_for
from issuer import Issuer
from load import load, verify_rows
from operations import remove_as_dead, replace_volume
from release import FIRST, Release

FOURTH = "anser-dc1-3"


def own_authority(release: Release) -> None:
    """Renewal under load, and lost Secrets, also under a tool such as Argo CD."""
    release.helm("install", "--set=nodes=4", "--wait")
    release.settle(dc1=4)
    with load(release):
        check_renewal(release)
    check_lost_secrets(release)
    verify_rows(release)
    check_rendered_hooks(release)


def check_renewal(release: Release) -> None:
    def expiries() -> list[float]:
        found = []
        for _, pod in sorted(release.node_pods().items()):
            with urllib.request.urlopen(
                f"http://{pod['status']['podIP']}:7401/metrics", timeout=DEADLINE_S
            ) as page:
                lines = page.read().decode().splitlines()
            found.append(
                next(float(line.split()[1]) for line in lines if line.startswith("anser_certificate_expiry"))
            )
        return found

    before = expiries()
    keys = release.secret("node-keys")
    client = release.secret("client-web")
    release.complete(release.run_cron_job("renewal"))
    wait_for("the nodes have new certificates", lambda: all(map(float.__gt__, expiries(), before)))
    assert release.secret("node-keys") == keys and release.secret("client-web") != client
    release.passed("renewal CronJob: the running nodes loaded new certificates")


def check_lost_secrets(release: Release) -> None:
    keys = release.secret("node-keys")
    run("kubectl", "delete", "secret", "anser-node-keys", "anser-node-certs", "anser-operator")
    with refused("anser-node-keys is missing"):
        release.helm("upgrade", "--set=nodes=3")
    with refused("anser-upgrade"):
        release.helm("rollback", "1")
    assert '"anser-node-keys" not found' in release.log("anser-upgrade")
    with refused("another operation"):
        release.helm("upgrade", "--set=nodes=4")
    run("kubectl", "delete", "secret", "--selector=owner=helm,name=anser,status=pending-rollback")
    release.helm("upgrade", "--set=nodes=4")
    release.settle(dc1=4)
    assert release.secret("node-keys") == keys
    release.passed("lost Secrets: fewer nodes are refused; an upgrade with the same nodes recreates them")


def run_install_hook(release: Release, values: str) -> bool:
    """Argo CD renders the chart without access to the cluster, and runs the install hook in every sync."""
    manifests = run("helm", "template", "anser", CHART, *release.values, values)
    run("kubectl", "delete", "job", "anser-install", "--ignore-not-found", "--cascade=foreground")
    selector = "--selector=app.kubernetes.io/component in (hooks,install)"
    run("kubectl", "apply", selector, "--filename=-", stdin=manifests)
    state = ("kubectl", "get", "job/anser-install", "--output=jsonpath={.status.conditions[*].type}")
    wait_for("the hook has ended", lambda: {"Complete", "Failed"} & set(run(*state).split()))
    return "Complete" in run(*state)


def check_rendered_hooks(release: Release) -> None:
    release.helm("uninstall")
    ca_key = release.secret("authority")["ca.key"]
    assert run_install_hook(release, "--set=nodes=4") and release.secret("authority")["ca.key"] == ca_key
    secrets = release.api.objects("secrets")
    for name, secret in secrets.items():
        options = secret["metadata"]["annotations"]["argocd.argoproj.io/sync-options"]
        assert options == "Prune=false,Delete=false", name
    run("kubectl", "delete", "secrets", *secrets)
    assert not run_install_hook(release, "--set=nodes=4") and not release.api.objects("secrets")
    assert "restore the Secret anser-authority" in release.log("anser-install")
    release.passed("helm template: the install hook keeps the CA, and creates none for existing volumes")


def external_issuer(release: Release) -> None:
    """Installation, renewal, changed keys and scaling with the Secrets of an issuer such as cert-manager."""
    issuer = Issuer(release.directory)

    def issue_all() -> None:
        issuer.issue("operator", "operator", "anser-operator-tls")
        issuer.issue("client", "client", "anser-client-tls")
        issuer.issue("client", "web", "anser-client-web-tls")
        for index in range(4):
            issuer.issue_node(f"anser-dc1-{index}")

    issue_all()
    release.values.append("--set=certificates.external.enabled=true")
    release.helm("install", "--set=nodes=4", "--wait")
    members = release.settle(dc1=4)
    assert "anser-authority" not in release.api.objects("secrets")
    release.passed("helm install --wait: 4 members with RSA certificates of an intermediate CA")
    with load(release):
        issue_all()
        check_renewal(release)
    check_changed_key(release, issuer)

    remove_as_dead(release, FOURTH)
    issuer.key(FOURTH).unlink()
    issuer.issue_node(FOURTH)
    release.helm("upgrade", "--set=nodes=4")
    replace_volume(FOURTH)
    assert release.settle(dc1=4)[FOURTH]["node"] != members[FOURTH]["node"]
    release.passed("a removed node returned with a new key")

    run("kubectl", "delete", "secret", "anser-node-keys", "anser-node-certs")
    assert not run_install_hook(release, "--set=nodes=3")
    assert "belongs to no listed node" in release.log("anser-install")
    assert run_install_hook(release, "--set=nodes=4")
    release.passed("lost Secrets under helm template: fewer nodes are refused; the same nodes recreate them")

    release.helm("upgrade", "--set=nodes=3", "--wait")
    release.settle(dc1=3)
    release.passed("helm upgrade --wait: 3 members")
    verify_rows(release)


def check_changed_key(release: Release, issuer: Issuer) -> None:
    key = issuer.key(FIRST).read_bytes()
    certificates = release.secret("node-certs")
    issuer.key(FIRST).unlink()
    issuer.issue_node(FIRST)
    job = release.run_cron_job("renewal")
    wait_for("the renewal fails", lambda: "rotationPolicy: Never" in release.log(job.removeprefix("job/")))
    run("kubectl", "delete", job)
    with refused("pre-upgrade"):
        release.helm("upgrade", "--set=nodes=4")
    assert "rotationPolicy: Never" in release.log("anser-upgrade")
    assert release.secret("node-certs") == certificates and release.secret("node-keys")[f"{FIRST}.key"] == key
    issuer.key(FIRST).write_bytes(key)
    issuer.issue_node(FIRST)
    release.passed("a member's new key is refused by the CronJob and by an upgrade, and reaches no node")
