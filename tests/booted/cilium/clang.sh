#!/bin/bash
# Runs clang on the control plane, because an emulated worker needs minutes for each of Cilium's programs.
state=/var/run/cilium/state
if [ "$1" = serve ]; then
    mkfifo /tmp/reply
    while true; do
        rm -rf $state
        nc -N -l 3632 </tmp/reply | { read -ra words && tar -xC / && clang-19 "${words[@]}"; } >/tmp/reply
    done
fi
[ "$1" = --version ] && exec clang-19 --version
object=$(mktemp)
# The server takes one client at a time.
for _ in {1..100}; do
    { echo "$@"; find $state -name '*.h' | tar -cT - 2>/dev/null; } | nc 10.77.0.10 3632 >"$object"
    [ -s "$object" ] && exec cat "$object"
    sleep 2
done
exit 1
