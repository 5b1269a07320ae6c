# Usage: perl signal_counter.pl SIGNAL ['MODE...']
#
# Prints "ready", then "got" for each SIGNAL, and exits at SIGUSR2. The modes are:
#   child        a child process also prints "child got" for each SIGNAL
#   leave-group  moves to a process group of its own first
#   linger       exits shortly after the first SIGNAL, with 40 plus the number of signals
use strict;
use POSIX;

my ($signal, $mode) = (@ARGV, '');
my ($name, $count, $done) = ('', 0, 0);

# Receive signals only in sigsuspend, so that none is missed.
sigprocmask(SIG_BLOCK, POSIX::SigSet->new($signal, SIGUSR2));
sigaction($signal, POSIX::SigAction->new(sub { $count++; syswrite STDOUT, "${name}got\n" }));
sigaction(SIGUSR2, POSIX::SigAction->new(sub { $done = 1 }));
alarm 60;

setpgid(0, 0) if $mode =~ /leave-group/;
my $child = $mode =~ /child/ ? fork : -1;
if ($child) { syswrite STDOUT, "ready\n" } else { $name = 'child '; alarm 60 }

sigsuspend(POSIX::SigSet->new) until $done || $mode =~ /linger/ && $count;

# Give a duplicate time to arrive.
sigprocmask(SIG_SETMASK, POSIX::SigSet->new);
select undef, undef, undef, 0.05;
if ($child > 0) { kill 'USR2', $child; waitpid $child, 0 }
exit 40 + $count;
