# The tools that build for and run on other platforms.
. tests/needs.sh

GLIBC=2.28
# conda-forge has the standard library for aarch64 up to this version.
RUST=1.94.0
RELEASE_PACKAGES=(cargo-zigbuild==0.24.1 maturin==1.17.2 wheel==0.45.1 ziglang==0.17.1)
RELEASE_TOOLS="$RAROG_CACHE/tools/release"

install_release_tools() {
    python3 -m venv --clear "$RELEASE_TOOLS" &&
        "$RELEASE_TOOLS/bin/pip" install --quiet --disable-pip-version-check "${RELEASE_PACKAGES[@]}" &&
        echo "${RELEASE_PACKAGES[*]}" > "$RELEASE_TOOLS/complete"
}

# plan_emulator ARCHITECTURE
plan_emulator() {
    [ "$1" != "$(uname -m)" ] || return 0
    command -v "qemu-$1-static" > /dev/null || planned_packages+=(qemu-user-static)
    [ -d "/usr/$1-linux-gnu/lib" ] || planned_packages+=("libc6-$([ "$1" = aarch64 ] && echo arm64 || echo amd64)-cross")
}

# use_cross_rust TARGET: puts zig, and Rust with the standard library of this target, on the PATH.
use_cross_rust() {
    if [ "$(cat "$RELEASE_TOOLS/complete" 2> /dev/null)" != "${RELEASE_PACKAGES[*]}" ]; then
        has_python_venv || planned_packages+=(python3-venv)
        plan_tool install_release_tools "zig and maturin, from PyPI: ${RELEASE_PACKAGES[*]}"
    fi
    install_plan
    export PATH="$RELEASE_TOOLS/bin:$PATH"
    local prefix
    if [ ! -d "$(rustc --print target-libdir --target "$1")" ]; then
        command -v micromamba > /dev/null || fail "Rust cannot build for $1; run rustup target add $1, or install micromamba"
        prefix=$(conda_tool "rust-$RUST-$1" --no-deps "rust=$RUST" "rust-std-$1=$RUST" \
            "rust-std-$(uname -m)-unknown-linux-gnu=$RUST")
        export PATH="$prefix/bin:$PATH"
    fi
}

# use_toolchain ARCHITECTURE: prepares to build for Linux on this architecture.
use_toolchain() {
    plan_programs make perl
    command -v readelf > /dev/null || planned_packages+=(binutils)
    plan_emulator "$1"
    use_cross_rust "$1-unknown-linux-gnu"
    # librdkafka's configure script reads CC and AR, and would find the host's libraries with pkg-config.
    local wrappers=$CARGO_TARGET_DIR/zig/$1 tool
    mkdir -p "$wrappers"
    for tool in cc c++; do
        printf '#!/bin/sh\nexec cargo-zigbuild zig %s -- -target %s "$@"\n' "$tool" "$1-linux-gnu.$GLIBC" > "$wrappers/$tool"
    done
    printf '#!/bin/sh\nexec cargo-zigbuild zig ar -- "$@"\n' > "$wrappers/ar"
    chmod +x "$wrappers"/*
    export CC=$wrappers/cc CXX=$wrappers/c++ AR=$wrappers/ar HOST_CC=cc HOST_CXX=c++ HOST_AR=ar PKG_CONFIG_LIBDIR=$wrappers
}
