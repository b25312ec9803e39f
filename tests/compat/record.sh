#!/usr/bin/env bash
# Has a release write the data that later ones must open. Run it as root in the root of the module, after `make images`:
#
#   tests/compat/record.sh PROGRAM tests/compat/testdata/COMMIT.tar.gz
#
# The archive has the data directory of a peer that was killed, with a volume, and a backup with its key. objects.json
# is what the release itself served. The keys in it belong to a lab that no longer exists.
set -euo pipefail
program=$(realpath "$1") archive=$2 work=$(mktemp -d)
lab() { "$program" lab --lab-dir "$work/lab" "$@"; }
skein() { lab exec p1 -- skein "$@"; }
trap 'lab down; rm -rf "$work"' EXIT

lab up --peers 1 --images build/images
skein apply -f "$PWD/tests/compat/testdata/definitions.yaml"
skein wait --for=condition=Established crd/notes.example.org
skein apply -f "$PWD/tests/compat/testdata/shop.yaml"
skein rollout status -n shop statefulset/db --timeout 2m
skein exec -n shop db-0 -- sh -c 'echo committed >/data/row; sync'
mkdir "$work/out"
skein get -f "$PWD/tests/compat/testdata/shop.yaml" -o json >"$work/out/objects.json"
"$program" snapshot key >"$work/out/backup.key"
skein snapshot save "$work/out/backup" --key-file "$work/out/backup.key"
lab kill p1
mkdir "$work/out/data"
cp -a "$work"/lab/p1/{peer.json,keys,raft,volumes} "$work/out/data"
tar -C "$work/out" -c . | gzip -9n >"$archive"
