#!/usr/bin/env bash
# Runs the scenarios of e2e/kube/run on a Kubernetes made for that: e2e/kind.sh [SCENARIO...]. Needs Docker,
# kind, kubectl, helm and jq; three workers' worth of memory (about 4 GiB). Of the images, those that
# NODE_IMAGE, OPERATOR_IMAGE, CLI_IMAGE and LOAD_IMAGE name are taken; the others are built. With BINARIES=prebuilt they take
# the programs in $PROGRAMS, which must run on Debian 12. PROGRAMS_46CADAA1 names such programs of that release.
#
# KEEP=1 leaves the Kubernetes there: kind export kubeconfig --name lockstep-e2e.
set -euo pipefail
root=$(cd "$(dirname "${BASH_SOURCE[0]}")/.." && pwd)
cd "$root"
readonly name=lockstep-e2e

# shellcheck source=docker/kind.sh
source docker/kind.sh

command -v jq >/dev/null || { echo "jq is missing: install your system's package jq" >&2; exit 1; }
need_kind
if has_kind_cluster "$name"; then
    echo "there is a kind cluster $name already: kind delete cluster --name $name" >&2
    exit 1
fi

# An image that is named is taken as it is. By default the others are compiled in containers, whatever the host's C library.
wanted=()
[[ -n ${NODE_IMAGE:-} ]] || wanted+=(node)
[[ -n ${OPERATOR_IMAGE:-} ]] || wanted+=(operator)
[[ -n ${CLI_IMAGE:-} ]] || wanted+=(cli)
((${#wanted[@]} == 0)) || BINARIES=${BINARIES:-light} docker/images "${PROGRAMS:-}" "${wanted[@]}"
# build_load BINARIES DIRECTORY-OF-PROGRAMS IMAGE
build_load() {
    if [[ $1 == prebuilt ]]; then
        mkdir -p docker/prebuilt
        strip --strip-debug -o docker/prebuilt/lockstep-drill "${2:?which directory holds the programs?}/lockstep-drill"
    fi
    docker build --file e2e/compose/load.Dockerfile --build-arg "BINARIES=$1" --tag "$3" .
}
if [[ -z ${LOAD_IMAGE:-} ]]; then
    load=source
    [[ ${BINARIES:-} != prebuilt ]] || load=prebuilt
    build_load "$load" "${PROGRAMS:-}" lockstep-load:dev
fi
others=()
if [[ -n ${PROGRAMS_46CADAA1:-} ]]; then
    export TAG_46CADAA1=46cadaa1
    others=(lockstep-{node,cli,operator,load}:"$TAG_46CADAA1")
    BINARIES=prebuilt LOCKSTEP_NODE_IMAGE=${others[0]} LOCKSTEP_CLI_IMAGE=${others[1]} LOCKSTEP_OPERATOR_IMAGE=${others[2]} \
        docker/images "$PROGRAMS_46CADAA1"
    build_load prebuilt "$PROGRAMS_46CADAA1" "${others[3]}"
fi
export NODE_IMAGE=${NODE_IMAGE:-lockstep-node:dev} OPERATOR_IMAGE=${OPERATOR_IMAGE:-lockstep-operator:dev}
export CLI_IMAGE=${CLI_IMAGE:-lockstep-cli:dev} LOAD_IMAGE=${LOAD_IMAGE:-lockstep-load:dev}
export NEXT_IMAGE=lockstep-node:e2e-next
docker tag "$NODE_IMAGE" "$NEXT_IMAGE"
later=lockstep-node:e2e-later
printf 'FROM %s\nENV LOCKSTEP_NEXT_VERSION=1\n' "$NODE_IMAGE" | docker build --tag "$later" -
if [[ $(docker run --rm "$later" version) != "$(docker run --rm "$NODE_IMAGE" version)" ]]; then
    export NEXT_VERSION_IMAGE=$later
    others+=("$later")
fi

KUBECONFIG=$(mktemp)
export KUBECONFIG
clean_up() {
    [[ ${KEEP:-} == 1 ]] || kind delete cluster --name "$name"
    rm -f "$KUBECONFIG"
}
trap clean_up EXIT
create_kind_cluster "$name"
kind load docker-image --name "$name" "$NODE_IMAGE" "$NEXT_IMAGE" "$OPERATOR_IMAGE" "$CLI_IMAGE" "$LOAD_IMAGE" "${others[@]}"
# Pods reach this machine at the gateway of kind's network, unless the engine runs in a virtual machine.
gateway=$(docker network inspect kind | jq --raw-output '[.[0].IPAM.Config[].Gateway | strings | select(contains("."))][0]')
if ip -4 -oneline address | grep --fixed-strings " $gateway/" >/dev/null; then
    export HOST_ADDRESS=$gateway
fi
DISPOSABLE=1 e2e/kube/run "$@"
