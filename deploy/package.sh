#!/usr/bin/env bash
# Builds the packages of a release, for this machine's architecture. All of them hold the same binary, byte for byte.
set -euo pipefail
umask 022
export LC_ALL=C

usage() {
    cat <<'END'
Builds Anser with profile-guided optimisation, and packages it as a tarball and a Debian package.

usage: deploy/package.sh [OPTION...]

  --binary FILE   package this build of the checkout instead of compiling
  --out DIR       where to write the packages and SHA256SUMS (default: target/packages)
  --image TAG     also build the container image, and save it for `docker load`
  --no-deb        omit the Debian package, which needs dpkg-dev
  --revision N    the Debian revision; raise it to package a release again (default: 1)
  --port PORT     the first of the six ports of the training cluster (default: 17400)

DEBFULLNAME and DEBEMAIL name the maintainer, and SOURCE_DATE_EPOCH dates the files.
The address and the date default to those of the last commit.
END
}

fail() {
    echo "package.sh: $1" >&2
    exit 1
}

last_commit() { git -C "$repository" log -1 --format="$1" 2> /dev/null; }

# Installs the files that the tarball and the Debian package share below a prefix.
install_files() {
    local prefix=$1
    local doc=$prefix/share/doc/anser
    install -D -m 0755 "$binary" "$prefix/bin/anser"
    install -D -m 0644 -t "$prefix/lib/systemd/system" deploy/anser{,-backup}.service
    install -D -m 0644 deploy/node.toml "$doc/examples/node.toml"

    mkdir -p "$prefix"/share/{man/man1,bash-completion/completions,zsh/site-functions,fish/vendor_completions.d}
    "$binary" man "$prefix/share/man/man1" > /dev/null
    gzip -9n "$prefix"/share/man/man1/*.1
    "$binary" completions bash > "$prefix/share/bash-completion/completions/anser"
    "$binary" completions zsh > "$prefix/share/zsh/site-functions/_anser"
    "$binary" completions fish > "$prefix/share/fish/vendor_completions.d/anser.fish"

    # The manual keeps its paths, by which messages and alerts refer to it.
    cp --parents --no-preserve=mode -t "$doc" README.md CHANGELOG.md SECURITY.md deploy/README.md deploy/node.toml \
        deploy/debian/needrestart.conf deploy/prometheus/anser{,-issuer,-repository}-alerts.yml deploy/grafana/*.json
    find deploy/docs node/docs \( -name '*.md' -o -name '*.png' -o -name '*.svg' \) \
        -exec cp --parents --no-preserve=mode -t "$doc" {} +
    install -m 0644 -t "$doc" LICENSE-APACHE LICENSE-MIT
    deploy/notices.sh | gzip -9n > "$doc/third-party-notices.gz"
}

build_tarball() {
    tar --create --directory "$work" --sort=name --owner=0 --group=0 --numeric-owner --mtime="@$SOURCE_DATE_EPOCH" "$name" |
        gzip -n > "$work/out/$name.tar.gz"
}

# Adapts the tarball's files to Debian's layout.
install_debian_files() {
    local root=$1
    local doc=$root/usr/share/doc/anser
    mkdir -p "$root"
    cp -a "$work/$name" "$root/usr"
    sed -i 's|^ExecStart=/usr/local/bin/|ExecStart=/usr/bin/|' "$root"/usr/lib/systemd/system/*.service
    mv "$root"/usr/share/zsh/{site-functions,vendor-completions}
    rm "$doc"/LICENSE-*
    cat deploy/debian/copyright LICENSE-MIT > "$doc/copyright"
    gzip -9n < CHANGELOG.md > "$doc/changelog.gz"
    gzip -9n < "$work/debian/changelog" > "$doc/changelog.Debian.gz"
    install -D -m 0644 deploy/debian/needrestart.conf "$root/etc/needrestart/conf.d/anser.conf"
    install -D -m 0644 deploy/debian/lintian-overrides "$root/usr/share/lintian/overrides/anser"
    install -D -m 0755 -t "$root/DEBIAN" deploy/debian/{postinst,prerm,postrm}
    echo /etc/needrestart/conf.d/anser.conf > "$root/DEBIAN/conffiles"
    (cd "$root" && find usr -type f -print0 | sort -z | xargs -0 md5sum > DEBIAN/md5sums)
}

build_deb() {
    local root=$work/debian/anser
    local maintainer="${DEBFULLNAME:-The Anser contributors} <$email>"
    local control
    control=$(< deploy/debian/control)
    mkdir "$work/debian"
    echo "${control/@MAINTAINER@/"$maintainer"}" > "$work/debian/control"
    # With a tilde, a pre-release sorts before its release.
    cat > "$work/debian/changelog" <<END
anser (${version/-/\~}-$revision) unstable; urgency=medium

  * Anser $version. CHANGELOG.md lists the changes and the upgrade steps.

 -- $maintainer  $(date --utc --rfc-email --date="@$SOURCE_DATE_EPOCH")
END
    install_debian_files "$root"
    (
        cd "$work"
        dpkg-shlibdeps debian/anser/usr/bin/anser
        dpkg-gencontrol -Pdebian/anser
    )
    dpkg-deb --root-owner-group -Zxz --build "$root" \
        "$work/out/anser_$version-${revision}_$(dpkg --print-architecture).deb" > /dev/null
}

build_image() {
    deploy/image/build.sh "$work/$name/bin/anser" "$image" > /dev/null
    docker save "$image" | gzip -n > "$work/out/anser-image-$version-$platform.tar.gz"
}

repository=$(realpath "$(dirname "$0")/..")
binary=
out=$repository/target/packages
image=
wants_deb=true
revision=1
port=17400
while [ $# -gt 0 ]; do
    option=$1
    shift
    case $option in
        --binary) binary=$(realpath -e "${1:?--binary needs a file}") ;;
        --out) out=$(realpath -m "${1:?--out needs a directory}") ;;
        --image) image=${1:?--image needs a tag} ;;
        --revision) revision=${1:?--revision needs a number} ;;
        --port) port=${1:?--port needs a number} ;;
        --no-deb)
            wants_deb=false
            continue
            ;;
        -h | --help)
            usage
            exit
            ;;
        *) fail "unknown option '$option'; see --help" ;;
    esac
    shift
done
cd "$repository"

# These checks precede the build, which takes long.
[[ $revision =~ ^[0-9]+$ ]] || fail "--revision needs a number"
[[ $port =~ ^[0-9]+$ ]] || fail "--port needs a number"
if $wants_deb; then
    command -v dpkg-shlibdeps > /dev/null || fail "install dpkg-dev, or pass --no-deb"
    email=${DEBEMAIL:-$(last_commit %ce)} || fail "outside a Git checkout, set DEBEMAIL to the maintainer's address"
fi
[ -z "$image" ] || docker info > /dev/null || fail "--image needs a running Docker"
[ -z "$image" ] || command -v age > /dev/null || fail "--image needs the package age"
mkdir -p "$out"
export SOURCE_DATE_EPOCH=${SOURCE_DATE_EPOCH:-$(last_commit %ct || date +%s)}

if [ -z "$binary" ]; then
    deploy/build_trained.sh "$port"
    binary=$repository/target/trained/anser
fi
version=$(sed -n 's/^version = "\(.*\)"$/\1/p' Cargo.toml)
[ "$("$binary" -V)" = "anser $version" ] || fail "$binary is not Anser $version, the release of this checkout"
platform=linux-$(uname -m)
name=anser-$version-$platform

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
mkdir "$work/out"
install_files "$work/$name"
build_tarball
if $wants_deb; then build_deb; fi
if [ -n "$image" ]; then build_image; fi

cd "$work/out"
sha256sum anser* > SHA256SUMS
for file in *; do
    mv "$file" "$out"
    echo "built $out/$file"
done
