#!/bin/sh
# Replaces sudo in a uo2cb sandbox. The caller is already root, so this script only runs the command.

fail() {
    printf 'uo2cb: sudo: %s\n' "$1" >&2
    exit 1
}

# shellcheck disable=SC2016 # the backquotes are text
usage='the sandbox supports only `sudo [-EHnS] [-u root] [NAME=VALUE ...] COMMAND`'

[ "$(id -u)" = 0 ] || fail 'only root can use sudo in the sandbox'
while getopts :EHnSu: option; do
    case $option in
    E | n | S) ;;
    H) export HOME=/root ;;
    u) [ "$OPTARG" = root ] || fail "$usage" ;;
    *) fail "$usage" ;;
    esac
done
shift $((OPTIND - 1))

# Without a command, env(1) would print the environment and succeed.
for word; do
    case $word in
    *=*) ;;
    *) exec env -- "$@" ;;
    esac
done
fail "$usage"
