#!/bin/sh
# Builds the binary for production, target/trained/anser, with profile-guided optimisation (PGO). A first build
# counts its branches during the workload in train.sh, and a second build is optimised for those counts.
#
#   deploy/build_trained.sh [PORT]     the cluster listens on 127.0.0.1, at PORT (17400) and the five after it
#
# Without rustup, set LLVM_PROFDATA to an llvm-profdata of the LLVM version that `rustc -vV` prints.
set -eu

cd "$(dirname "$0")/.."
port=${1:-17400}
out=$PWD/target/trained
counts=$out/counts
host=$(rustc -vV | sed -n 's/^host: //p')
merge=$(rustc --print sysroot)/lib/rustlib/$host/bin/llvm-profdata
if [ -n "${LLVM_PROFDATA:-}" ]; then
    merge=$LLVM_PROFDATA
    # Another version may reject the counts, which would only show after the first build.
    llvm=$(rustc -vV | sed -n 's/^LLVM version: \([0-9]*\).*/\1/p')
    "$merge" merge --version | grep -q "LLVM version $llvm\." || {
        echo "build_trained.sh: LLVM_PROFDATA must name the llvm-profdata of LLVM $llvm" >&2
        exit 1
    }
elif [ ! -x "$merge" ]; then
    rustup component add llvm-tools || {
        echo "build_trained.sh: $merge is missing, and rustup, which installs it, has failed; set LLVM_PROFDATA" >&2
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
