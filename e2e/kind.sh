#!/usr/bin/env bash
# Runs the scenarios of e2e/kube/run on a Kubernetes made for that: e2e/kind.sh [SCENARIO...]. Needs Docker,
# kind, kubectl, helm and jq; three workers' worth of memory (about 4 GiB). Of the images, those that
# NODE_IMAGE, OPERATOR_IMAGE, CLI_IMAGE and LOAD_IMAGE name are taken; the others are built.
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

# An image that is named is taken as it is. The others are compiled in containers, whatever the host's C library.
wanted=()
[[ -n ${NODE_IMAGE:-} ]] || wanted+=(node)
[[ -n ${OPERATOR_IMAGE:-} ]] || wanted+=(operator)
[[ -n ${CLI_IMAGE:-} ]] || wanted+=(cli)
((${#wanted[@]} == 0)) || BINARIES=source docker/images '' "${wanted[@]}"
if [[ -z ${LOAD_IMAGE:-} ]]; then
    docker build --file e2e/compose/load.Dockerfile --build-arg BINARIES=source --tag lockstep-load:dev .
fi
export NODE_IMAGE=${NODE_IMAGE:-lockstep-node:dev} OPERATOR_IMAGE=${OPERATOR_IMAGE:-lockstep-operator:dev}
export CLI_IMAGE=${CLI_IMAGE:-lockstep-cli:dev} LOAD_IMAGE=${LOAD_IMAGE:-lockstep-load:dev}
export NEXT_IMAGE=lockstep-node:e2e-next
docker tag "$NODE_IMAGE" "$NEXT_IMAGE"

KUBECONFIG=$(mktemp)
export KUBECONFIG
clean_up() {
    [[ ${KEEP:-} == 1 ]] || kind delete cluster --name "$name"
    rm -f "$KUBECONFIG"
}
trap clean_up EXIT
create_kind_cluster "$name"
kind load docker-image --name "$name" "$NODE_IMAGE" "$NEXT_IMAGE" "$OPERATOR_IMAGE" "$CLI_IMAGE" "$LOAD_IMAGE"
e2e/kube/run "$@"
