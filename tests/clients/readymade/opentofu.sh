#!/usr/bin/env bash
# OpenTofu creates, changes, repairs and destroys the objects of opentofu.tf. It is run by run.sh.
set -euo pipefail

export KUBE_CONFIG_PATH=$KUBECONFIG TF_CLI_CONFIG_FILE=$PWD/tofurc TF_IN_AUTOMATION=1 TF_INPUT=0
export TF_VAR_namespace=$NAMESPACE TF_VAR_replicas=1

tofu() { "$PREFIX/bin/tofu" "$1" -no-color "${@:2}"; }
k() { kubectl -n "$NAMESPACE" "$@"; }

# expect WHAT GOT WANT
expect() {
	[[ $2 == "$3" ]] || {
		echo "opentofu: $1: got '$2', want '$3'" >&2
		exit 1
	}
	echo "ok: $1"
}

# plan prints 0 if nothing would change, and 2 if something would.
plan() {
	local status=0
	tofu plan -detailed-exitcode -concise >&2 || status=$?
	echo "$status"
}

# With a mirror alone, it asks no registry.
cat >tofurc <<END
provider_installation {
  filesystem_mirror { path = "$PREFIX/plugins" }
}
END
cp "$(dirname "$0")/opentofu.tf" .
tofu init
tofu apply -auto-approve -concise
expect 'apply has waited for the pod' "$(k get deployment hello -o 'jsonpath={.status.readyReplicas}')" 1
expect "the state has the Service's address" "$(tofu output -raw address)" "$(k get service hello -o 'jsonpath={.spec.clusterIP}')"
expect 'the next plan is empty' "$(plan)" 0

k delete service hello
expect 'a plan finds what was deleted' "$(plan)" 2
TF_VAR_replicas=2
tofu apply -auto-approve -concise
expect 'the Service is back' "$(k get service -o name)" service/hello
expect 'the Deployment has changed' "$(k get deployment hello -o 'jsonpath={.status.readyReplicas}')" 2
expect 'the manifest has changed' "$(k get configmap settings -o 'jsonpath={.data.replicas}')" 2

tofu destroy -auto-approve -concise
expect 'destroy leaves nothing' "$(k get deployment/hello service/hello configmap/settings --ignore-not-found -o name)" ''
