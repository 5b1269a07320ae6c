#!/bin/bash
[[ $* =~ id=agent,fd=([0-9]+) ]] && agent=${BASH_REMATCH[1]}
# shellcheck disable=SC2034 # The commands of a test use it.
[[ $* =~ -initrd\ ([^ ]+) ]] && initrd=${BASH_REMATCH[1]}
[[ $* =~ -gdb ]] && echo "$2 -gdb" >>starts || echo "$2" >>starts

# shellcheck disable=SC2059 # The argument has escape sequences.
send() { printf "$1" >&"$agent"; }
# shellcheck disable=SC2046 # Each byte of the header becomes an argument.
receive() { set -- $(head -c 9 <&"$agent" | od -An -tu1); head -c $(($6 + ($7 << 8) + ($8 << 16))) <&"$agent"; }
hang() { exec perl -e 'sleep 300; mkdir "hang-ended"'; }
boot() { send '\0\0\0\0B\0\0\0\0\0\0\0\0B\0\0\0\0'; receive; send '\0\0\0\0H\0\0\0\0'; receive; }
succeed() { send '\1\0\0\0D\2\0\0\0\1x\1\0\0\0E\4\0\0\0\0\0\0\0'; hang; }

eval "${!2}"
