#!/bin/sh
# Builds the binary for production, target/trained/anser, with profile-guided optimisation (PGO). A first build
# counts its branches during the workload in train.sh, and a second build is optimised for those counts.
#
#   deploy/build_trained.sh [PORT]     the cluster listens on 127.0.0.1, at PORT (17400) and the five after it
set -eu

cd "$(dirname "$0")/.."
port=${1:-17400}
out=$PWD/target/trained
counts=$out/counts
host=$(rustc -vV | sed -n 's/^host: //p')
merge=$(rustc --print sysroot)/lib/rustlib/$host/bin/llvm-profdata
if [ ! -x "$merge" ]; then
    rustup component add llvm-tools || {
        echo "build_trained.sh: $merge is missing, and rustup, which installs it, has failed" >&2
        exit 1
    }
fi

build() {
    RUSTFLAGS="${RUSTFLAGS:-} $1" cargo build --locked --profile shipped -p anser --target "$host" --target-dir "$out/build"
}

# cargo does not notice new counts.
rm -rf "$counts" "$out/build"
build "-Cprofile-generate=$counts"
anser=$out/build/$host/shipped/anser
deploy/train.sh "$anser" "$port"

"$merge" merge -o "$out/counts.profdata" "$counts"
build "-Cprofile-use=$out/counts.profdata"
install "$anser" "$out/anser"
echo "built $out/anser"
