# shellcheck shell=bash disable=SC2154 # root
# To be sourced: finds a Docker client and Compose, and asks them about the cluster. Works with Compose
# as a plug-in (`docker compose`) and with the older program docker-compose.
#
# Needs `root`, the repository's root. Sets `docker`, the client to use.
#
# The scripts in this directory also run on macOS: bash 3.2, and BSD's tools.

readonly compose_file=$root/docker/docker-compose.yml
env_file=${LOCKSTEP_ENV_FILE:-$root/docker/.env}
: "${COMPOSE_PROJECT_NAME:=lockstep}"
export COMPOSE_PROJECT_NAME DOCKER_BUILDKIT=1

# Finds a client that an engine answers and that can build with BuildKit: the plug-in buildx does it, or
# the client itself where it is older than version 23.
find_docker() {
    local version
    while read -r docker; do
        version=$("$docker" version --format '{{.Client.Version}}' 2>/dev/null) || continue
        if "$docker" buildx version >/dev/null 2>&1 || ((${version%%.*} < 23)); then
            export PATH=${docker%/*}:$PATH
            return 0
        fi
    done < <(type -aP docker)
    return 1
}

# Prints .env, if there is one, without the byte order mark that some editors put in front.
env_lines() {
    local text
    [[ -s $env_file ]] || return 0
    text=$(<"$env_file")
    printf '%s\n' "${text#$'\357\273\277'}"
}

# saved_setting NAME: a variable of .env, which may have quotes, comments and CRLF.
saved_setting() {
    env_lines | tr -d "\r\"'" | sed -n -E "s/ +#.*//; s/ +\$//; s/^ *(export +)?$1 *= *//p" | tail -n 1
}

# setting NAME DEFAULT: a variable of the environment, or else of .env.
setting() {
    local value=${!1:-$(saved_setting "$1")}
    echo "${value:-$2}"
}

# save_setting NAME VALUE: replaces a variable of .env.
save_setting() {
    local others
    others=$(env_lines | sed -E "/^ *(export +)?$1 *=/d")
    printf '%s\n' ${others:+"$others"} "$1=$2" >"$env_file"
}

# Puts the console two ports after gRPC, unless it has an address of its own. What is not a plain address, such as one
# with a variable in it, is left to Compose.
place_console() {
    local address='^([][0-9a-fA-F.:]+:)?([1-9][0-9]*)$'
    if [[ -z $(setting LOCKSTEP_PUBLISH_HTTP '') && $(setting LOCKSTEP_PUBLISH '') =~ $address ]]; then
        export LOCKSTEP_PUBLISH_HTTP=127.0.0.1:$((BASH_REMATCH[2] + 2))
    fi
}

# compose ARGUMENTS...: Compose on this repository's files.
compose() (
    place_console
    # `--file` overrides COMPOSE_FILE, which would close those ports.
    if [[ $(setting COMPOSE_FILE '') == *protocols.yml* ]]; then
        set -- --file "$root/docker/protocols.yml" "$@"
    fi
    if "$docker" compose version >/dev/null 2>&1; then
        "$docker" compose --file "$compose_file" "$@"
    elif command -v docker-compose >/dev/null; then
        # Version 1 knows neither the key `name` nor `:+`, and reads no second file beside standard input.
        file=$(mktemp)
        trap 'rm -f "$file"' EXIT
        sed '/^name:/d; s/[$]{[A-Z_]*:+[^}]*}//' "$compose_file" >"$file"
        cd "$root/docker" && docker-compose --project-directory . --file "$file" "$@"
    else
        echo 'Compose is missing: install the plug-in docker-compose-plugin' >&2
        return 1
    fi
)

# build_proxy IMAGE [OPTION...]
build_proxy() { "$docker" build --file "$root/docker/proxy.Dockerfile" --tag "$@" "$root"; }

# Builds the proxy's image if it is missing.
need_proxy() {
    local image
    image=$(setting LOCKSTEP_PROXY_IMAGE lockstep-proxy:dev)
    "$docker" image inspect "$image" >/dev/null 2>&1 || build_proxy "$image"
}

# Prints the names of all nodes' containers that there are, running or not, in the order of their numbers.
node_containers() {
    "$docker" ps --all --filter "label=com.docker.compose.project=$COMPOSE_PROJECT_NAME" \
        --filter label=com.docker.compose.service=node --filter label=com.docker.compose.oneoff=False \
        --format '{{.Label "com.docker.compose.container-number"}} {{.Names}}' |
        sort -n | cut -d ' ' -f 2
}

# cluster_version min|max: reads what `lockstep-node version` prints.
cluster_version() { sed -n "s/.*\"$1_cluster_version\":\([0-9]*\).*/\1/p"; }

# Succeeds if a node runs that has no cluster version in common with the image.
needs_full_stop() {
    local name least most
    least=$("$docker" run --rm --network none "$(setting LOCKSTEP_NODE_IMAGE lockstep-node:dev)" version | cluster_version min)
    for name in $(node_containers); do
        [[ $("$docker" inspect --format '{{.State.Status}}' "$name") == running ]] || continue
        most=$("$docker" exec "$name" /usr/local/bin/lockstep-node version 2>/dev/null | cluster_version max) || true
        ((${most:-0} >= ${least:-0})) || return 0
    done
    return 1
}

# Prints the nodes' containers that are not healthy.
unhealthy() {
    local name status
    for name in $(node_containers); do
        status=$("$docker" inspect --format '{{.State.Status}}, {{.State.Health.Status}}' "$name")
        [[ $status == 'running, healthy' ]] || echo "$name: $status"
    done
}

# Waits until every node is healthy. Shows the status even if some are not, because it says why.
await_nodes() {
    local code=0
    await 120 'every node is healthy' unhealthy || code=$?
    cli status && return "$code"
}

# await SECONDS WHAT COMMAND...: until the command succeeds and prints nothing; at last fails, with what it
# printed.
await() {
    local limit=$((SECONDS + $1)) what=$2 left
    shift 2
    until left=$("$@" 2>/dev/null) && [[ -z $left ]]; do
        if ((SECONDS >= limit)); then
            printf 'timed out waiting until %s; last seen: %s\n' "$what" "${left:-nothing}" >&2
            return 1
        fi
        sleep 0.2
    done
}

# cli ARGUMENTS...: lockstepctl in the cluster's network.
cli() {
    compose run --rm -T cli "$@" </dev/null
}
