#!/usr/bin/env bash
if [[ ${1:-} = --help || ${1:-} = -h ]]; then
    cat <<'EOF'
usage: tests/packages/sdk.sh BINARY

Packages the SDK's crates, and builds and runs a program outside the checkout from them.

The program also uses rustls's default provider, once with each provider. Nothing is published. The cluster listens
on 127.0.0.1, at PORT (17700) and the port after it.
EOF
    exit 0
fi

here=$(realpath "$(dirname "$0")")
# shellcheck source=tests/packages/checks.sh
source "$here/checks.sh"

anser=$(realpath -e "${1:?usage: tests/packages/sdk.sh BINARY}")
cd "$here/../.."
root=$PWD
crates=(anser-model anser-proto anser-quic anser-client)
version=$(sed -n 's/^version = "\(.*\)"$/\1/p' Cargo.toml)
export CARGO_TARGET_DIR=$root/target/sdk
work=$(mktemp -d)
cluster=
trap '[ -z "$cluster" ] || { kill "$cluster"; wait "$cluster"; }; rm -rf "$work"' EXIT

# run_program SDK RUSTLS: builds and runs the program, with these further keys in its two dependencies.
run_program() {
    cat > Cargo.toml <<MANIFEST
[package]
name = "program"
edition = "2024"

[dependencies]
anser-client = { version = "$version", $1 }
rustls = { version = "0.23", $2 }
tokio = { version = "1", features = ["macros", "rt"] }

[patch.crates-io]
MANIFEST
    for crate in "${crates[@]}"; do echo "$crate = { path = \"../$crate-$version\" }"; done >> Cargo.toml
    prints 'Some("Ada Lovelace")' cargo run --quiet
    cargo tree --edges normal --prefix none > dependencies
    prints 0 grep --count '^rcgen ' dependencies
}

step "the crates are packaged, each with a README and the licences"
# The program below verifies them.
cargo package --locked --allow-dirty --no-verify "${crates[@]/#/--package=}"
cd "$work"
for crate in "${crates[@]}"; do
    tar --extract --touch --file "$CARGO_TARGET_DIR/package/$crate-$version.crate"
    test -s "$crate-$version/README.md"
    for licence in LICENSE-APACHE LICENSE-MIT; do cmp "$crate-$version/$licence" "$root/$licence"; done
done

mkdir -p program/src
cd program
cp "$here/sdk_program.rs" src/main.rs
unset ANSER_PROFILE
"$anser" dev --nodes 1 --port "${PORT:-17700}" > cluster.log 2>&1 &
cluster=$!
eventually "$anser" put started yes

step "a program with the default features of rustls works"
run_program 'default-features = false, features = ["aws-lc-rs"]' 'default-features = true'

step "a program with the default features of the SDK works"
run_program 'default-features = true' 'default-features = false, features = ["ring", "std"]'

echo "the SDK's packages passed"
