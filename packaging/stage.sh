# Sourced by packaging/deb and packaging/tarball: builds rarog and stages the files to install.
#
# RAROG_PROFILE selects the build profile: `dist` (default) optimises across all crates and is the slowest to build;
# `release` is the one `cargo install` uses. Set RAROG_BINARY to a prebuilt binary to skip the build.

fail() {
    echo "$(basename "$0"): $*" >&2
    exit 1
}

version=$(sed -n 's/^version = "\(.*\)"/\1/p' Cargo.toml | head -n 1)
target=$(cargo metadata --format-version 1 --no-deps --offline | grep -o '"target_directory":"[^"]*' | cut -d'"' -f 4)
packages="$target/packages"
mkdir -p "$packages"

build_rarog() {
    binary=${RAROG_BINARY:-}
    [ -z "$binary" ] || return 0
    local profile=${RAROG_PROFILE:-dist}
    cargo build --locked --profile "$profile" --package rarog --bin rarog
    binary="$target/$profile/rarog"
}

# Installs the binary, man pages, completions, examples and licences under a prefix, with the layout of /usr or
# /usr/local.
stage() {
    local below=$1 page
    install -D -m 755 "$binary" "$below/bin/rarog"
    strip "$below/bin/rarog"
    install -d "$below/share/man/man1" "$below/share/bash-completion/completions" "$below/share/zsh/vendor-completions" \
        "$below/share/fish/vendor_completions.d" "$below/share/doc/rarog/examples"
    "$binary" man --dir "$below/share/man/man1"
    gzip -9n "$below"/share/man/man1/*.1
    "$binary" completions bash > "$below/share/bash-completion/completions/rarog"
    "$binary" completions zsh > "$below/share/zsh/vendor-completions/_rarog"
    "$binary" completions fish > "$below/share/fish/vendor_completions.d/rarog.fish"
    find examples -type f -exec install -D -m 644 {} "$below/share/doc/rarog/{}" \;
    install -m 644 packaging/copyright "$below/share/doc/rarog/copyright"
}
