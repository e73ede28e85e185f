# Builds and tests the packages. For a tag such as v0.5.0, it attaches them to a draft release.
name: Release

on:
  push:
    tags: ["v[0-9]*"]
  workflow_dispatch:

permissions:
  contents: read

defaults:
  run:
    shell: bash

jobs:
  packages:
    strategy:
      fail-fast: false
      matrix:
        # The profile-guided build runs the binary, so it cannot be cross-compiled.
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - name: Check the version
        run: |
          version=$(sed -n 's/^version = "\(.*\)"$/\1/p' Cargo.toml)
          if [ "$GITHUB_REF_TYPE" = tag ] && [ "$GITHUB_REF_NAME" != "v$version" ]; then
            echo "::error::the tag is $GITHUB_REF_NAME, but Cargo.toml has version $version"
            exit 1
          fi
          echo "RELEASE=$version" >> "$GITHUB_ENV"
      - name: Install the tools
        run: |
          rustup toolchain install 1.95 --profile minimal
          rustup default 1.95
          sudo apt-get update -qq
          xargs --arg-file tests/packages/tools.txt sudo apt-get install -qq --yes --no-install-recommends
      # A binary that is linked on the runner would need the runner's newer C library.
      - name: Build on Debian 12
        run: |
          docker run --rm --init --volume "$PWD:/source" --workdir /source --env "ANSER_COMMIT=${GITHUB_SHA:0:12}" \
            rust:1.95-bookworm deploy/build_trained.sh
          sudo chown -R "$(id -u)" target
      - name: Check that glibc 2.34 suffices, as on RHEL 9
        run: |
          needed=$(objdump --private-headers target/trained/anser | grep -oP 'GLIBC_\K[0-9.]+' | sort -V | tail -n 1)
          echo "the binary needs glibc $needed"
          dpkg --compare-versions "$needed" le 2.34
      - run: DEBIAN_SUITE=bookworm tests/packages/run.sh target/trained/anser
      - run: deploy/package.sh --binary target/trained/anser --image "anser:$RELEASE"
      - uses: actions/upload-artifact@v4
        with:
          name: packages-${{ runner.arch }}
          path: target/packages
          if-no-files-found: error

  draft:
    if: github.ref_type == 'tag'
    needs: packages
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v4
      - name: Merge and verify the checksums
        run: |
          mv packages-*/anser* .
          cat packages-*/SHA256SUMS > SHA256SUMS
          sha256sum --check --strict SHA256SUMS
      - name: Create the draft
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
        run: |
          gh release create "$GITHUB_REF_NAME" --draft --verify-tag --title "Anser ${GITHUB_REF_NAME#v}" \
            --notes "CHANGELOG.md lists the changes and the upgrade steps." anser* SHA256SUMS
