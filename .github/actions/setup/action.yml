name: Set up
description: Frees disk space, and installs the pinned Rust, cargo-nextest and micromamba.

runs:
  using: composite
  steps:
    # A hosted runner guarantees only 14 GB of free space.
    - name: Remove unused SDKs
      shell: bash
      run: |
        sudo rm -rf /usr/local/lib/android /usr/share/dotnet /usr/share/swift /usr/local/.ghcup /opt/hostedtoolcache/CodeQL
        df -h .

    # Lints and instruction counts depend on the compiler. Incremental data and debug information would be most of the cache.
    - name: Install Rust
      shell: bash
      env:
        RUST: 1.100.1
      run: |
        rustup toolchain install "$RUST" --profile minimal --component clippy,rustfmt --no-self-update
        printf '%s\n' "RUSTUP_TOOLCHAIN=$RUST" CARGO_INCREMENTAL=0 >> "$GITHUB_ENV"

    - uses: taiki-e/install-action@v2
      with:
        tool: cargo-nextest@0.9.143

    - uses: mamba-org/setup-micromamba@v2
