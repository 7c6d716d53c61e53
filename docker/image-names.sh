# shellcheck shell=bash
# To be sourced from the repository's root: registries, tags, and manifests that name them. Sets `version`.

version=$(sed -n '/^\[workspace.package\]/,/^$/s/^version = "\(.*\)"$/\1/p' Cargo.toml)

# Prints $REGISTRY without a trailing slash, or fails unless it can begin an image's name.
checked_registry() {
    local registry=${REGISTRY:-} LC_ALL=C
    local part='[a-z0-9]+(([._]|__|-+)[a-z0-9]+)*'
    local pattern="^$part(:[0-9]+)?(/$part)*/?\$"
    if [[ ! $registry =~ $pattern ]]; then
        echo "REGISTRY='$registry': give a host and an optional path, in lower case, without scheme or tag," \
            'such as REGISTRY=registry.example.com/team' >&2
        return 2
    fi
    echo "${registry%/}"
}

# Fails unless $BINARIES is empty, or names a way to get the programs.
check_binaries() {
    case ${BINARIES:-source} in
        source | light | prebuilt) ;;
        *) echo "BINARIES=$BINARIES: use source, light or prebuilt" >&2 && return 1 ;;
    esac
}

# announce_build TARGET: says how long that target of make compiles, and names the other choice.
announce_build() {
    case ${BINARIES:-source} in
        source)
            echo "$1: compiling fully optimized programs. The first time, that takes an hour or more on two cores."
            echo "For slower programs in 15 to 25 minutes, press Ctrl-C and run: make $1 BINARIES=light"
            ;;
        light)
            echo "$1: compiling lightly optimized programs. The first time, that takes 15 to 25 minutes on two cores."
            echo 'For production, leave BINARIES out: the node is then fully optimized.'
            ;;
    esac
}

# Prints a tag that changes whenever one of the :dev images does. Kubernetes neither pulls nor rolls under an unchanged tag.
content_tag() {
    local ids
    ids=$(docker image inspect --format '{{.Id}}' lockstep-{node,cli,operator}:dev) || return
    printf '%s-%08x\n' "$version" "$(cksum <<<"$ids" | cut -d ' ' -f 1)"
}

# with_images REGISTRY TAG FILE: prints the manifest with these images instead of the :dev ones. REGISTRY may be empty.
with_images() {
    sed -E -e "s#lockstep-(node|cli|operator):dev#${1:+$1/}lockstep-\\1:$2#g" -e '/^# Checksum: /d' "$3"
}

# write_manifests REGISTRY TAG
write_manifests() {
    mkdir -p dist
    with_images "$1" "$2" charts/install.yaml >dist/install.yaml
    with_images "$1" "$2" examples/kubernetes/application.yaml >dist/application.yaml
}
