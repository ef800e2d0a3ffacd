name: Toolchains
description: Installs the Go, Java, Maven, Node.js and Python of the suites in a Debian container

runs:
  using: composite
  steps:
    - uses: actions/setup-go@v7
      with:
        go-version-file: interop/clients/go/go.mod
        cache: false
    - uses: actions/setup-java@v6
      with:
        distribution: temurin
        java-version: "25"
    - name: Install Maven
      env:
        VERSION: 3.10.3
      run: |
        url="https://archive.apache.org/dist/maven/maven-3/$VERSION/binaries"
        curl --fail --silent --show-error --retry 3 --output "$RUNNER_TEMP/maven.tar.gz" \
          "$url/apache-maven-$VERSION-bin.tar.gz"
        tar -xzf "$RUNNER_TEMP/maven.tar.gz" -C /opt
        echo "/opt/apache-maven-$VERSION/bin" >>"$GITHUB_PATH"
      shell: bash
    - uses: actions/setup-node@v7
      with:
        node-version: "26"
    # actions/setup-python has no builds for Debian. uv reads .python-version.
    - uses: astral-sh/setup-uv@v9.0.0
      with:
        enable-cache: false
    - run: UV_PYTHON_BIN_DIR=/usr/local/bin uv python install
      shell: bash
