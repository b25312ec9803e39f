#!/usr/bin/env bash
# Presses keys in k9s, in a terminal of tmux, and reads its screen. It is run by run.sh.
set -euo pipefail

tmux() { LC_ALL=C.UTF-8 "$PREFIX/bin/tmux" -S "$PWD/tmux.socket" -f /dev/null "$@"; }
press() { tmux send-keys "$@"; }

# see WHAT REGEX waits until a line of the screen matches.
see() {
	local screen end=$((SECONDS + 90))
	until screen=$(tmux capture-pane -p) && grep -Eq "$2" <<<"$screen"; do
		if ((SECONDS > end)); then
			printf '%s\n' "$screen" "k9s: $1: no line matches $2" >&2
			exit 1
		fi
		sleep 0.5
	done
	echo "ok: $1"
}

export K9S_CONFIG_DIR=$PWD K9S_LOGS_DIR=$PWD
echo 'k9s: { skipLatestRevCheck: true }' >config.yaml # it would ask GitHub
tmux new-session -d -x 200 -y 50 "$PREFIX/bin/k9s" --splashless --namespace "$NAMESPACE" --command pods
trap 'tmux kill-server' EXIT

see 'the list of pods' 'web .* 1/1 +Running'
press l
see 'the log' 'second line'
press Escape
see 'the list again' 'web .* 1/1 +Running'
press d
see 'the description' 'Image: +skein.dev/examples/busybox:1'
press Escape
see 'the list again' 'web .* 1/1 +Running'
press s
see 'a shell' '^/ #'
press 'wc -l /tmp/numbers' Enter
see "a command's output" '^100000 /tmp/numbers'
press exit Enter
see 'the list again' 'web .* 1/1 +Running'

kubectl -n "$NAMESPACE" run late --image skein.dev/examples/hello:v1
see 'a pod that comes later' 'late .* 1/1 +Running'
press :nodes Enter
see 'the node, with its use of CPU and memory' 'p1 +Ready .* [1-9][0-9]* +[0-9]+ +[0-9]+ +[1-9][0-9]* '
