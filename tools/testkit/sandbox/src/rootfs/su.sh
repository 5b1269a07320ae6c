#!/bin/sh
# Replaces su in an ordinary user's uo2cb sandbox, where the real one cannot read /etc/shadow. The caller is
# already root, so this script only runs root's shell.

fail() {
    printf 'uo2cb: su: %s\n' "$1" >&2
    exit 1
}

# shellcheck disable=SC2016 # the backquotes are text
usage='the sandbox supports only `su [-] [-lmp] [-s SHELL] [-c COMMAND] [root]`'

[ "$(id -u)" = 0 ] || fail 'only root can use su in the sandbox'
words=$(getopt -q -o c:lmps: -l command:,login,preserve-environment,shell: -- "$@") || fail "$usage"
eval "set -- $words"

shell=$(sed -n 's/^root:.*://p' /etc/passwd)
option='' login='' preserve='' has_command='' command=''
for word; do
    shift
    case $option in
    -c | --command) has_command=yes command=$word ;;
    -s | --shell) shell=$word ;;
    *)
        case $word in
        -c | --command | -s | --shell) option=$word && continue ;;
        - | -l | --login) login=-l ;;
        -m | -p | --preserve-environment) preserve=yes ;;
        -- | root) ;;
        *) fail "$usage" ;;
        esac
        ;;
    esac
    option=
done

[ -n "$preserve" ] || export HOME=/root USER=root LOGNAME=root
[ -z "$login" ] || cd /root || exit
[ -z "$has_command" ] || set -- -c "$command"
exec "${shell:-/bin/sh}" ${login:+"$login"} "$@"
