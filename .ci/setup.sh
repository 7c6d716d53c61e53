#!/usr/bin/env bash
# Installs what a target needs: .ci/setup.sh [NEED...]. The default, `build`, is a C++ compiler and libclang for
# RocksDB, and Rust. The others are the cases of `missing`.
#
# On Debian and its relatives it says what is missing, and then installs it; elsewhere, and for languages everywhere, it
# only says so. It is silent when nothing is missing. `--tools` prints the directory into which it installs other tools.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."
readonly tools=${XDG_CACHE_HOME:-$HOME/.cache}/lockstep/tools
[[ ${1:-} != --tools ]] || exec echo "$tools/bin"
PATH=$tools/bin:$PATH:$HOME/.cargo/bin

# Tests that need one of these are skipped where it cannot be installed.
readonly OPTIONAL=' chromium faults tcl '

# True if one of the patterns names a file.
exists() {
    local pattern
    for pattern in "$@"; do
        if compgen -G "$pattern" >/dev/null; then
            return 0
        fi
    done
    return 1
}

# bindgen loads libclang when RocksDB's bindings are generated, and libclang reads its own headers.
has_libclang() {
    [[ -n ${LIBCLANG_PATH:-} ]] && return 0
    exists '/usr/lib/llvm-*/lib/libclang*.so*' '/usr/lib*/libclang*.so*' '/usr/lib/*/libclang*.so*' \
        '/usr/local/lib/libclang*.so*' '/opt/homebrew/opt/llvm/lib/libclang.dylib' \
        '/Library/Developer/CommandLineTools/usr/lib/libclang.dylib' &&
        exists '/usr/lib/llvm-*/lib/clang/*/include/stddef.h' '/usr/lib*/clang/*/include/stddef.h' \
            '/usr/local/lib/clang/*/include/stddef.h' '/opt/homebrew/opt/llvm/lib/clang/*/include/stddef.h' \
            '/Library/Developer/CommandLineTools/usr/lib/clang/*/include/stddef.h'
}

has() { command -v "$1" >/dev/null; }

# missing NEED: the Debian packages that it lacks, one a line.
missing() {
    case $1 in
        build)
            local compiler=${CXX:-c++}
            has "${compiler%% *}" || echo g++
            has_libclang || echo libclang-dev
            has make || echo make
            has curl || echo curl
            has jq || echo jq
            has git || echo git
            exists /etc/ssl/certs/ca-certificates.crt /etc/ssl/cert.pem /etc/pki/tls/certs/ca-bundle.crt ||
                echo ca-certificates
            ;;
        chromium)
            [[ -n ${LOCKSTEP_CHROMIUM:-} ]] || has chromium || has chromium-browser || has google-chrome ||
                printf '%s\n' chromium fonts-dejavu-core
            ;;
        # Drills shift the wall clock of a node with libfaketime, and cut the power of its disk with xfs_io.
        faults)
            exists '/usr/lib/*/faketime/libfaketimeMT.so.1' || echo faketime
            exists /sbin/mkfs.ext4 /usr/sbin/mkfs.ext4 || echo e2fsprogs
            exists /sbin/xfs_io /usr/sbin/xfs_io || echo xfsprogs
            ;;
        shellcheck) has shellcheck || echo shellcheck ;;
        tcl) has tclsh && tclsh <<<'exit [catch {package require tls}]' || printf '%s\n' tcl tcl-tls ;;
        awscli) [[ -x /usr/bin/aws ]] || echo awscli ;;
        redis-programs)
            has redis-cli || echo redis-tools
            local package
            for package in ruby-{sidekiq,rack-attack,activesupport} php-{cli,redis,symfony-cache,symfony-lock} \
                php-illuminate-{cache,queue,redis}; do
                [[ $(dpkg-query -W -f '${db:Status-Status}' "$package" 2>/dev/null) == installed ]] || echo "$package"
            done
            ;;
        python | go | node | java | nextest | deny | micromamba | test-packages) ;;
        *)
            echo "setup: unknown need: $1" >&2
            return 1
            ;;
    esac
}

as_root() {
    if ((EUID == 0)); then "$@"; else sudo "$@"; fi
}

# True if the second version is the first or a later one.
at_least() {
    [[ $(printf '%s\n' "$1" "$2" | sort -V | head -n 1) == "$1" ]]
}

needs=("${@:-build}")
is_needed() { [[ " ${needs[*]} " == *" $1 "* ]]; }

# require NEED LANGUAGE VERSION SITE COMMAND...: stops unless the command prints that version of the language, or a later one.
require() {
    is_needed "$1" || return 0
    local found
    found=$("${@:5}" 2>/dev/null | grep -oE '[0-9]+(\.[0-9]+)+' | head -n 1) || true
    at_least "$3" "${found:-0}" && return
    echo "setup: install $2 $3 or later (found: ${found:-none}), see $4" >&2
    exit 1
}

# Debian's packages of these are too old.
require build Rust "$(sed -n 's/^rust-version = "\(.*\)"$/\1/p' Cargo.toml)" https://rustup.rs cargo --version
require python Python 3.15 https://www.python.org/downloads/ python3 --version
require go Go 1.27 https://go.dev/dl/ go version
require node Node.js 26 https://nodejs.org/ node --version
require java Java 25 https://adoptium.net/ javac --version
require java Maven 3.10 https://maven.apache.org/ mvn --version

packages=()
required=
for need in "${needs[@]}"; do
    lacking=$(missing "$need")
    [[ -n $lacking ]] || continue
    mapfile -t -O "${#packages[@]}" packages <<<"$lacking"
    [[ $OPTIONAL == *" $need "* ]] || required=1
done

# Debian has no packages of these. Without optimization they build in a few minutes.
crates=()
for tool in "nextest@$(sed -n 's/^nextest-version = "\(.*\)"$/\1/p' .config/nextest.toml)" deny@0.22.3; do
    is_needed "${tool%@*}" || continue
    found=$(cargo "${tool%@*}" --version 2>/dev/null | awk 'NR == 1 { print $2 }') || found=0
    at_least "${tool#*@}" "$found" || crates+=("cargo-$tool")
done

# Debian has none either. It installs Traefik, OpenTofu and Redis 8 from conda-forge. On other systems, the scripts that need it say so.
readonly MICROMAMBA=https://github.com/mamba-org/micromamba-releases/releases/download/2.9.0-0/micromamba-linux-64
readonly MICROMAMBA_SHA256=366cd9cd8be14df1ab8ed50352a82111082a36686b2d389fdb79a92c3fafb3e3
lacks_micromamba() { is_needed micromamba && ! has micromamba && [[ $(uname -sm) == 'Linux x86_64' ]]; }

((${#packages[@]} == 0)) || ! has apt-get || echo "setup: will install as root, with apt-get: ${packages[*]}"
((${#crates[@]} == 0)) || echo "setup: will compile into $tools: ${crates[*]}"
! lacks_micromamba || echo "setup: will download into $tools: $MICROMAMBA"
if is_needed test-packages && [[ ! -d ${CARGO_TARGET_DIR:?run it through make}/python || ! -d node/console/node_modules ]]; then
    echo "setup: will download into $CARGO_TARGET_DIR: Python and npm packages, Debian's Redis and Prometheus, and conda-forge's Redis"
    echo 'setup: will download npm packages into node/console, e2e/redis, e2e/stores and clients/typescript, and Maven and Go packages into their caches'
fi

if ((${#packages[@]} > 0)); then
    if has apt-get && as_root true 2>/dev/null; then
        as_root apt-get update -qq
        as_root env DEBIAN_FRONTEND=noninteractive apt-get install -qq -y --no-install-recommends \
            "${packages[@]}" >/dev/null
    elif [[ -n $required ]]; then
        echo "setup: missing: ${packages[*]} (names of Debian packages); install them, then try again" >&2
        exit 1
    else
        echo "setup: cannot install ${packages[*]} (names of Debian packages); tests that need them are skipped" >&2
    fi
fi

if lacks_micromamba; then
    mkdir -p "$tools/bin"
    download=$(mktemp "$tools/micromamba.XXXXXX")
    trap 'rm -f "$download"' EXIT
    curl --fail --silent --show-error --location --retry 5 --output "$download" "$MICROMAMBA"
    if ! sha256sum --check --status <<<"$MICROMAMBA_SHA256  $download"; then
        echo "setup: $MICROMAMBA has the wrong checksum" >&2
        exit 1
    fi
    chmod 0755 "$download"
    mv "$download" "$tools/bin/micromamba"
fi

for crate in ${crates[@]+"${crates[@]}"}; do
    # Nextest's command to update itself takes fifty more crates.
    features=
    [[ $crate != cargo-nextest@* ]] || features='--no-default-features --features=default-no-update'
    # shellcheck disable=SC2086 # they are words
    env -u CARGO_TARGET_DIR -u RUSTFLAGS CARGO_PROFILE_DEV_DEBUG=false CARGO_INCREMENTAL=0 \
        cargo install --quiet --locked --debug --root "$tools" $features "$crate"
done
