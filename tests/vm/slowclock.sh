#!/bin/sh
# Runs QEMU with a clock that has a quarter of this machine's speed:
#
#   tests/vm/slowclock.sh EPOCH COMMAND...
#
# At EPOCH, in seconds since 1970, both clocks showed the same time. So guests with the same EPOCH share a
# clock whenever they start. An emulated peer needs most of a core to meet its deadlines, and this way a quarter.
behind=$((($(date +%s%3N) - $1 * 1000) * 3 / 4))
shift
# shellcheck disable=SC2016 # $LIB is the dynamic linker's
exec env LD_PRELOAD='/usr/$LIB/faketime/libfaketimeMT.so.1' FAKETIME="$(printf -- '-%d.%03d x0.25' $((behind / 1000)) $((behind % 1000)))" \
	FAKETIME_CACHE_DURATION=1000000 NO_FAKE_STAT=1 "$@"
