#!/usr/bin/env bash
if [[ ${1:-} = --help || ${1:-} = -h ]]; then
    cat <<'EOF'
usage: tests/packages/run.sh BINARY

Packages a binary, and tests the tarball, the Debian package and the image. It follows the deployment guide, and
checks upgrade and removal, in a clean Debian with systemd. It also runs lintian and the Compose file.

It needs root or sudo, Docker with Compose, and the Debian packages in tools.txt. DEBIAN_SUITE chooses the release
to install in. The default is bookworm (Debian 12), or trixie if this machine has a newer C library than bookworm.

These have not run: ARM64, the Dockerfile's compile stage, and the official images of Prometheus and Grafana.
EOF
    exit 0
fi

here=$(realpath "$(dirname "$0")")
# shellcheck source=tests/packages/checks.sh
source "$here/checks.sh"

binary=$(realpath -e "${1:?usage: tests/packages/run.sh BINARY}")
cd "$here/../.."
image=anser-packages:$$
work=$(mktemp -d)
trap 'rm -rf "$work"; docker rmi "$image" > /dev/null 2>&1 || true' EXIT

as_root() { if [ "$(id -u)" = 0 ]; then "$@"; else sudo "$@"; fi; }

default_suite() {
    local glibc
    glibc=$(getconf GNU_LIBC_VERSION)
    if dpkg --compare-versions "${glibc#glibc }" le 2.36; then echo bookworm; else echo trixie; fi
}

step "two revisions are packaged"
quietly deploy/package.sh --binary "$binary" --out "$work/first" --image "$image"
quietly deploy/package.sh --binary "$binary" --out "$work/second" --revision 2

step "the checksums cover every file, and verify"
(
    cd "$work/first"
    sha256sum --check --strict SHA256SUMS
    prints 3 wc -l < SHA256SUMS
)

step "the tarball and the Debian package hold the binary"
tar --extract --to-stdout --file "$work"/first/anser-[0-9]*.tar.gz --wildcards '*/bin/anser' | cmp - "$binary"
dpkg-deb --fsys-tarfile "$work"/first/*.deb | tar --extract --to-stdout ./usr/bin/anser | cmp - "$binary"

step "lintian has no error or warning"
lintian --allow-root --profile debian --fail-on error,warning "$work"/first/*.deb

as_root "$here/debian.sh" "$work" "${DEBIAN_SUITE:-$(default_suite)}"

step "the saved image loads"
quietly docker rmi "$image"
quietly docker load --input "$work"/first/anser-image-*.tar.gz
"$here/compose.sh" "$image" "$binary"

echo "the packages passed"
