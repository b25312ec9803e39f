#!/usr/bin/env bash
# Runs clients that others have built against a lab of one peer: all of them, or those named.
# Each is installed when it is first needed, and gets a namespace with the pod of pod.yaml.
#
#   tests/clients/readymade/run.sh [python] [ansible] [javascript] [opentofu] [k9s]
#
#   SKEIN        the program (bin/skein)
#   IMAGES       the example images (build/images)
#   CLIENTS_DIR  where the clients are installed (build/clients)
#   LAB          the directory of a lab that runs, and is left running; without it, a lab of its own
set -euo pipefail

here=$(dirname "$(realpath "$0")")
root=$here/../../..
skein=$(realpath "${SKEIN:-$root/bin/skein}")
programs=$(realpath -m "${CLIENTS_DIR:-$root/build/clients}")
all=(python ansible javascript opentofu k9s)

die() {
	echo "clients: $1" >&2
	exit 1
}

# install_conda NAME PACKAGE... makes $programs/NAME hold these packages.
install_conda() {
	local prefix=$programs/$1
	shift
	[[ ! -f $prefix/pinned || $(<"$prefix/pinned") != "$*" ]] || return 0
	command -v micromamba >/dev/null || die "install micromamba, which fetches $* from conda-forge"
	rm -rf "$prefix"
	micromamba create -y -q -p "$prefix" --override-channels -c conda-forge "$@"
	echo "$*" >"$prefix/pinned"
}

install_client() {
	case $1 in
	python | ansible) install_conda python python=3.13 python-kubernetes=35.0.0 ansible=13.4.0 ;;
	opentofu) install_conda opentofu opentofu=1.11.5 terraform-provider-kubernetes=3.1.0 ;;
	k9s) install_conda k9s k9s=0.50.18 tmux=3.6a ;;
	javascript)
		command -v npm >/dev/null || die "install Node.js 20 or newer, with npm"
		npm ci --silent --prefix "$here"
		;;
	*) die "there is no client $1; want some of: ${all[*]}" ;;
	esac
}

# check_client NAME runs in an empty directory, which is also the client's home.
check_client() {
	local limit=(timeout --kill-after 10 600)
	case $1 in
	python) "${limit[@]}" "$programs/python/bin/python" -B "$here/python_test.py" -v ;;
	ansible) PATH=$programs/python/bin:$PATH LC_ALL=C.UTF-8 "${limit[@]}" ansible-playbook -i localhost, "$here/ansible.yaml" </dev/null 2>&1 | cat ;;
	javascript) "${limit[@]}" node --test-reporter spec "$here/javascript.test.js" ;;
	opentofu | k9s) PREFIX=$programs/$1 "${limit[@]}" "$here/$1.sh" ;;
	esac
}

run_client() (
	set -e
	export NAMESPACE=client-$1 HOME=$work/$1
	unset "${!XDG_@}"
	mkdir "$HOME"
	cd "$HOME"
	kubectl create namespace "$NAMESPACE"
	trap 'kubectl delete namespace "$NAMESPACE" --timeout 2m' EXIT
	kubectl wait -n "$NAMESPACE" --for create serviceaccount/default --timeout 1m
	kubectl apply -n "$NAMESPACE" -f "$here/pod.yaml"
	kubectl wait -n "$NAMESPACE" --for condition=Ready pod/web --timeout 2m
	check_client "$1"
)

clean_up() {
	[[ -n ${LAB:-} ]] || "$skein" lab --lab-dir "$work/lab" down
	rm -rf "$work"
}

(($# > 0)) || set -- "${all[@]}"
for name; do
	install_client "$name"
done

work=$(mktemp -d)
trap clean_up EXIT
[[ -n ${LAB:-} ]] || "$skein" lab --lab-dir "$work/lab" up --peers 1 --images "${IMAGES:-$root/build/images}"
mkdir "$work/bin"
ln -s "$skein" "$work/bin/kubectl"
KUBECONFIG=$("$skein" lab --lab-dir "${LAB:-$work/lab}" kubeconfig)
export KUBECONFIG PATH=$work/bin:$PATH

# In a condition, run_client would go on after a command has failed.
set +e
failed=()
for name; do
	echo "=== $name"
	run_client "$name"
	status=$?
	((status == 0)) || failed+=("$name")
done
((${#failed[@]} == 0)) || die "failed: ${failed[*]}"
echo "clients: passed: $*"
