# Builds and tests the artifacts of a tag, and attaches them to a draft release.
name: Release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  dist:
    runs-on: ubuntu-latest
    container:
      image: rust:1.100-trixie
      options: --init
    timeout-minutes: 150
    steps:
      - uses: actions/checkout@v7
      - uses: ./.github/actions/toolchains
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - name: Check that the tag names the version in Cargo.toml
        run: grep -Fx "version = \"${GITHUB_REF_NAME#v}\"" Cargo.toml
      # The suite runs `cargo xtask dist` for the glibc and musl targets, and then tests its output.
      - run: bash .ci/full install dist
      - uses: actions/upload-artifact@v7
        with:
          name: artifacts-linux
          path: target/artifacts
          if-no-files-found: error

  # The upload is the last step, so the release has macOS artifacts only if every test has passed.
  macos:
    runs-on: macos-latest
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v7
      - uses: actions/setup-python@v6
        with:
          python-version-file: .python-version
      - name: Install the tools
        run: |
          rustup toolchain install 1.100 --profile minimal && rustup default 1.100
          brew install coreutils gnu-tar openssl@3
          echo "$(brew --prefix gnu-tar)/libexec/gnubin" >>"$GITHUB_PATH"
          pip install --requirement release/requirements.txt
      - name: Run the toolkit's tests
        run: |
          cargo test --locked --all-targets --package klamm-plan --package klamm-client --package klamm-toolkit-sim
          cargo test --locked --package klamm-cli --test e2e -- elect:: leaders:: leadership:: walk_through::
      - run: cargo xtask dist --target macos
      - name: Run the drill from the archive and from the wheel
        run: |
          cd "$RUNNER_TEMP"
          mkdir archive
          tar -xzf "$GITHUB_WORKSPACE"/target/artifacts/*.tar.gz --strip-components=1 -C archive
          archive/bin/klamm drill
          python3 -m venv wheel
          wheel/bin/pip install --no-index "$GITHUB_WORKSPACE"/target/artifacts/*.whl
          wheel/bin/klamm drill
          wheel/bin/python -I -c 'import klamm; klamm.Cluster().close()'
      - uses: actions/upload-artifact@v7
        with:
          name: artifacts-macos
          path: target/artifacts
          if-no-files-found: error

  # A separate job, so that the dependencies' build scripts never run with write access.
  draft:
    needs: [dist, macos]
    # A failure on macOS leaves a release with only the Linux artifacts.
    if: ${{ !cancelled() && needs.dist.result == 'success' }}
    runs-on: ubuntu-latest
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v8
        with:
          pattern: artifacts-*
          merge-multiple: true
      - run: gh release create "$GITHUB_REF_NAME" --draft --verify-tag --notes "See CHANGELOG.md." klamm-*
        env:
          GH_REPO: ${{ github.repository }}
          GH_TOKEN: ${{ github.token }}
