# Completion needs an interactive shell, which lists the candidates on a pseudo-terminal.
zmodload zsh/zpty
zpty -b shell zsh -f -i
zpty -w shell 'PROMPT=; autoload -U compinit; compinit -u -D; source ./script; unsetopt beep'
zpty -w shell 'LISTMAX=10000; zstyle ":completion:*" list-separator --; print rea""dy'
until [[ $out == *ready* ]]; do zpty -r shell line && out+=$line; done

zpty -n -w shell $'@LINE@\t\t'
out=
for i in {1..1200}; do
    zpty -r -t shell line && out+=$line
    [[ $out == *@WANTED@* ]] && break
    sleep 0.05
done

zpty -d shell
print -r -- $out
