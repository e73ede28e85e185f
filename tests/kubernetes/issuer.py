"""An external issuer: OpenSSL, with the Secrets and the default key format of cert-manager."""

from pathlib import Path

from control_plane import run

DAYS = 90


class Issuer:
    """An intermediate CA under a root."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        usage = "-addext=keyUsage=keyCertSign"
        self.certify("root", None, usage)
        self.certify("intermediate", "root", usage)

    def certify(self, name: str, signer: str | None, *extensions: str) -> None:
        """Writes NAME.pem, for the existing key if there is one."""
        path = self.directory / name
        if not Path(f"{path}.key").exists():
            run("openssl", "genrsa", "-traditional", "-out", f"{path}.key", "2048")
        signed_by = self.directory / (signer or name)
        signature = ("-CA", f"{signed_by}.pem", "-CAkey", f"{signed_by}.key") if signer else ()
        request = ("-key", f"{path}.key", f"-subj=/CN={name}", f"-days={DAYS}", "-out", f"{path}.pem")
        run("openssl", "req", "-x509", *request, *signature, *extensions)

    def issue(self, kind: str, name: str, secret: str) -> None:
        """Creates or renews the Secret, and keeps the key."""
        self.certify(
            name,
            "intermediate",
            f"-addext=subjectAltName=URI:anser://anser/{kind}/{name},DNS:{name}.anser",
            "-addext=extendedKeyUsage=serverAuth,clientAuth",
            "-addext=basicConstraints=CA:FALSE",
        )
        chain = self.directory / "chain.pem"
        chain.write_text(
            "".join((self.directory / f"{one}.pem").read_text() for one in (name, "intermediate"))
        )
        files = {"tls.crt": chain, "tls.key": self.key(name), "ca.crt": self.directory / "root.pem"}
        options = (f"--from-file={key}={path}" for key, path in files.items())
        create = ("kubectl", "create", "secret", "generic", secret, "--type=kubernetes.io/tls", *options)
        run("kubectl", "apply", "--filename=-", stdin=run(*create, "--dry-run=client", "--output=json"))

    def issue_node(self, name: str) -> None:
        self.issue("node", name, f"{name}-tls")

    def key(self, name: str) -> Path:
        return self.directory / f"{name}.key"
