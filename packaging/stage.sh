# Sourced by the packaging scripts: builds rarog and stages the files to install.
#
# RAROG_PROFILE selects the build profile: `dist` (default) optimises across all crates and is the slowest to build;
# `release` is the one `cargo install` uses. Set RAROG_BINARY to a prebuilt binary to skip the build; one for
# another architecture runs under qemu, to write its manual pages. RAROG_VARIANT, such as `gateway`, is added to the names
# of its files.

fail() {
    echo "$(basename "$0"): $*" >&2
    exit 1
}

version=$(sed -n 's/^version = "\(.*\)"/\1/p' Cargo.toml | head -n 1)
target=$(cargo metadata --format-version 1 --no-deps --offline | grep -o '"target_directory":"[^"]*' | cut -d'"' -f 4)
packages="$target/packages"
mkdir -p "$packages"
product=rarog${RAROG_VARIANT:+-$RAROG_VARIANT}

# Sets `binary`, and its `system`, `triple`, `architecture` and `debian_architecture`.
build_rarog() {
    binary=${RAROG_BINARY:-}
    if [ -z "$binary" ]; then
        local profile=${RAROG_PROFILE:-dist}
        cargo build --locked --profile "$profile" --package rarog --bin rarog
        binary="$target/$profile/rarog"
    fi
    if [ "$(uname -s)" = Darwin ]; then
        system=macos triple=$(rustc --print host-tuple) architecture=$(uname -m)
        return
    fi
    case $(readelf --file-header "$binary") in
        *X86-64*) architecture=x86_64 debian_architecture=amd64 ;;
        *AArch64*) architecture=aarch64 debian_architecture=arm64 ;;
        *) architecture=$(uname -m) debian_architecture=$(dpkg --print-architecture 2> /dev/null || true) ;;
    esac
    system=linux triple=$architecture-unknown-linux-gnu
}

# emulated ARCHITECTURE PROGRAM [ARGUMENT…]
emulated() {
    if [ "$1" = "$(uname -m)" ]; then "${@:2}"; else "qemu-$1-static" -L "/usr/$1-linux-gnu" "${@:2}"; fi
}

# Installs the binary, man pages, completions, examples and licences under a prefix, with the layout of /usr or
# /usr/local. The second argument is the folder in which zsh looks for completions there.
stage() {
    local below=$1 zsh=$1/share/zsh/$2
    install -D -m 755 "$binary" "$below/bin/rarog"
    [ "$architecture" != "$(uname -m)" ] || strip "$below/bin/rarog"
    install -d "$below/share/man/man1" "$below/share/bash-completion/completions" "$zsh" \
        "$below/share/fish/vendor_completions.d" "$below/share/doc/rarog/examples"
    emulated "$architecture" "$binary" man --dir "$below/share/man/man1"
    gzip -9n "$below"/share/man/man1/*.1
    emulated "$architecture" "$binary" completions bash > "$below/share/bash-completion/completions/rarog"
    emulated "$architecture" "$binary" completions zsh > "$zsh/_rarog"
    emulated "$architecture" "$binary" completions fish > "$below/share/fish/vendor_completions.d/rarog.fish"
    find examples -type f -exec install -D -m 644 {} "$below/share/doc/rarog/{}" \;
    install -m 644 packaging/copyright "$below/share/doc/rarog/copyright"
    install -m 644 LICENSE-APACHE LICENSE-MIT "$below/share/doc/rarog"
    packaging/notices.py "$triple" > "$below/share/doc/rarog/THIRD-PARTY-NOTICES"
}
