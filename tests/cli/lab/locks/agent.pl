# Runs on a node, and makes the calls on /dlm that run_scenario.py asks for. Each open has a process of its own, so
# that it can wait. A request is "NAME CALL ARGUMENT...", and its answer "NAME TEXT".
use strict;
use warnings;
use Errno;
use Fcntl;
use POSIX ();

$| = 1;
$SIG{CHLD} = 'IGNORE';
my %FLAGS = (shared => O_RDONLY, exclusive => O_RDWR);
my %files;

sub errno { (sort grep { $!{$_} } keys %!)[0] }

sub hold {
    my ($name, $requests, $call, $lock, $mode) = @_;
    POSIX::sigaction(POSIX::SIGUSR1, POSIX::SigAction->new(sub { }, POSIX::SigSet->new, POSIX::SA_RESTART));
    my $flags = $FLAGS{$mode} | O_CREAT | ($call eq 'try' ? O_NONBLOCK : 0);
    my $fd = POSIX::open("/dlm/R/$lock", $flags, 0600);
    print "$name ", defined $fd ? 'granted' : errno(), "\n";

    while (defined $fd and my ($call, $value) = split ' ', <$requests> // '') {
        my $answer = 'ok';
        POSIX::lseek($fd, 0, POSIX::SEEK_SET);
        if ($call eq 'read') {
            $answer = defined POSIX::read($fd, $value, 64) ? '"' . $value =~ tr/\0//dr . '"' : errno();
        } elsif ($call eq 'write') {
            POSIX::write($fd, pack('a64', $value), 64) or $answer = errno();
        } elsif ($call eq 'poll') {
            vec(my $set = '', $fd, 1) = 1;
            select $set, undef, undef, undef;
            $answer = 'wanted';
        } else {
            POSIX::close($fd);
            undef $fd;
        }
        print "$name $answer\n";
    }
}

while (my ($name, $call, @arguments) = split ' ', <STDIN> // '') {
    if ($call eq 'signal') {
        kill USR1 => $files{$name}{pid};
    } elsif ($files{$name}) {
        syswrite $files{$name}{requests}, "$call @arguments\n";
    } else {
        pipe my $requests, $files{$name}{requests} or die "pipe: $!";
        next if $files{$name}{pid} = fork // die "fork: $!";
        %files = ();
        my %calls = (
            join => sub { mkdir '/dlm/R' },
            leave => sub { rmdir '/dlm/R' },
            unlink => sub { unlink "/dlm/R/$arguments[0]" },
        );
        if ($calls{$call}) {
            print "$name ", $calls{$call}->() ? 'ok' : errno(), "\n";
        } else {
            hold($name, $requests, $call, @arguments);
        }
        POSIX::_exit(0);
    }
}
