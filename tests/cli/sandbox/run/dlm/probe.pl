# Prints how the ocfs2_dlmfs on /dlm answers system calls, one line per case. kernel.txt is the output on Linux.
use strict;
use warnings;
use Fcntl;
use POSIX ();

$| = 1;
umask 022;
chdir '/dlm' or die "/dlm: $!";

sub errno { (sort grep { $!{$_} } keys %!)[0] }
sub result { $_[0] ? 'ok' : errno() }
sub case { print "$_[0]: ", join(' ', @_[1 .. $#_]), "\n" }

sub try_lock { my $file; sysopen($file, $_[0], $_[1], 0666) ? $file : undef }
sub must_lock { try_lock(@_) // die "$_[0]: $!" }
# Opens a lock and closes it again.
sub probe { my $file = try_lock(@_); my $result = result($file); close $file if $file; $result }
sub list { opendir(my $dir, $_[0]) or die "$_[0]: $!"; sort readdir $dir }

sub attributes {
    my @stat = stat $_[0] or return errno();
    sprintf 'mode=%o links=%d owner=%d:%d size=%d blocks=%d', @stat[2, 3, 4, 5, 7, 12];
}

# The number of bytes read, and the bytes without trailing zeros.
sub get {
    my $count = sysread($_[0], my $bytes, $_[1]) // return errno();
    "$count '" . ($bytes =~ s/\0+$//r =~ tr/\0/./r) . "'";
}
sub put { syswrite($_[0], $_[1]) // errno() }
sub value { get(must_lock($_[0], O_RDONLY), 100) }

# Starts a process that opens a lock and keeps it. Returns its pid and the result of the open.
sub holder {
    my ($path, $flags) = @_;
    pipe my $from, my $to or die;
    my $pid = fork // die;
    if (!$pid) {
        my $file = try_lock($path, $flags);
        syswrite $to, result($file);
        sleep 1000;
        POSIX::_exit(0);
    }
    close $to;
    sysread $from, my $result, 100;
    ($pid, $result);
}
sub kill_holder { kill KILL => $_[0]; waitpid $_[0], 0 }

case 'empty root', attributes('.'), list('.');
case 'file in the root', probe('file', O_RDWR | O_CREAT);
case 'symlink in the root', result(symlink 'x', 'link');
case 'mkdir', result(mkdir 'd', 0777), attributes('d');
case 'root with a domain', attributes('.'), list('.');
case 'mkdir again', result(mkdir 'd');
case 'mkdir in a domain', result(mkdir 'd/sub');
case "domain name of $_ bytes", result(mkdir 'n' x $_), result(rmdir 'n' x $_) for 1, 63, 64, 255, 256;
case 'domain name with $', result(mkdir '$d'), result(rmdir '$d');
case 'rename a domain', result(rename 'd', 'e');

case 'open a missing lock', probe('d/a', O_RDWR);
case 'create', probe('d/a', O_RDWR | O_CREAT), attributes('d/a');
case 'create with O_EXCL', probe('d/a', O_RDWR | O_CREAT | O_EXCL);
case 'domain with a lock', attributes('d'), list('d');
case "lock name of $_ bytes", probe('d/' . 'n' x $_, O_RDONLY | O_CREAT), result(unlink 'd/' . 'n' x $_)
    for 1, 31, 32, 255, 256;
case "lock name $_", probe("d/$_", O_RDWR | O_CREAT), result(unlink "d/$_") for '$a', 'a$', 'a b';
case 'rename a lock', result(rename 'd/a', 'd/b');
case 'hard link', result(link 'd/a', 'd/b');
case 'symlink in a domain', result(symlink 'a', 'd/b');
case 'fifo', result(POSIX::mkfifo('d/b', 0600));
case 'O_DIRECT', probe('d/a', O_RDWR | Fcntl::O_DIRECT());
case 'O_DIRECT with O_CREAT', probe('d/direct', O_RDWR | O_CREAT | Fcntl::O_DIRECT()), result(unlink 'd/direct');

my %modes = (shared => O_RDONLY, exclusive => O_RDWR, 'write-only' => O_WRONLY);
for my $first (sort keys %modes) {
    for my $second (sort keys %modes) {
        my ($pid, $held) = holder('d/a', $modes{$first});
        my @second = map { probe('d/a', $modes{$second} | $_) } O_NONBLOCK, 0;
        case "$first in one process, then $second with and without O_NONBLOCK in another", $held, @second;
        kill_holder($pid);
    }
}

case 'new value', value('d/a');
my $file = must_lock('d/a', O_RDWR);
case 'write', put($file, 'one'), put($file, 'two'), value('d/a');
case 'read at the position', get($file, 2), get($file, 100), get($file, 100);
case 'write at the end', put($file, 'x');
case 'seek to the end', sysseek($file, 0, 2);
sysseek $file, 60, 0;
case 'write across the end', put($file, 'abcdefgh'), value('d/a'), attributes('d/a');
sysseek $file, 0, 0;
case 'write too much', put($file, '0123456789' x 10), value('d/a');
sysseek $file, 1000, 0;
case 'beyond the end', get($file, 1), put($file, 'x');
case 'truncate', result(truncate $file, 3), result(truncate 'd/a', 100), attributes('d/a'), value('d/a');
case 'O_TRUNC', put(must_lock('d/a', O_WRONLY | O_TRUNC), 'new'), value('d/a');
{
    # Unlike sysopen, POSIX::open does not seek to the end.
    my $fd = POSIX::open('d/a', O_WRONLY | O_APPEND) // die "d/a: $!";
    case 'O_APPEND', map({ POSIX::write($fd, $_, length) // errno() } 'abc', 'de'), value('d/a'), attributes('d/a');
    POSIX::close($fd);
}
case 'fsync', result(do { require IO::Handle; $file->sync });
my $bits = '';
vec($bits, fileno $file, 1) = 1;
case 'ready for select', scalar select(my $readable = $bits, my $writable = $bits, undef, 0);
close $file;
case 'value after the last close', value('d/a');
case 'chmod', result(chmod 0600, 'd/a'), attributes('d/a'), result(chmod 0700, 'd'), attributes('d');
case 'utime', result(utime 1000, 2000, 'd/a'), (stat 'd/a')[8, 9];

mkdir 'e';
case 'same name in another domain', get(must_lock('e/a', O_RDONLY | O_CREAT), 100);
case 'rmdir with a lock', result(rmdir 'e');
case 'rmdir a lock', result(rmdir 'e/a');
for my $mode (sort keys %modes) {
    my $first = must_lock('e/a', $modes{$mode} | O_CREAT);
    case "unlink while $mode", result(unlink 'e/a'), 'open again', probe('e/a', O_RDWR);
    my $second = must_lock('e/a', O_RDONLY);
    close $first;
    case 'unlink after one of two closes', result(unlink 'e/a');
    close $second;
    case 'unlink after both', result(unlink 'e/a'), list('e');
}
my ($pid, $held) = holder('e/a', O_RDWR | O_CREAT);
case 'unlink while another process holds it', $held, result(unlink 'e/a');
kill_holder($pid);
case 'unlink after the holder was killed', result(unlink 'e/a');
{
    opendir my $dir, 'e' or die;
    case 'rmdir while the domain is open', result(rmdir 'e'), attributes('e');
    case 'fstat of the removed domain', attributes($dir);
}
chmod 02755, '.';
case 'domain in a setgid root', result(mkdir 'g'), attributes('g');
case 'lock in a setgid domain', probe('g/a', O_RDWR | O_CREAT), attributes('g/a');
unlink 'g/a';
rmdir 'g';
chmod 0755, '.';

must_lock("d/many-$_", O_RDWR | O_CREAT) for 1 .. 300;
opendir my $dir, 'd' or die;
my $removed = 0;
while (defined(my $name = readdir $dir)) { $removed += unlink "d/$name" if $name =~ /^many/ }
closedir $dir;
case 'unlink while listing', $removed, list('d');
case 'clean up', result(unlink 'd/a'), result(rmdir 'd'), attributes('.'), list('.');
case 'value in a new domain of the same name', result(mkdir 'd'), get(must_lock('d/a', O_RDONLY | O_CREAT), 100);
case 'statfs', `stat -f -c '%t name=%l blocks=%b files=%c' . d d/a` =~ s/\n(?!\z)/, /gr =~ s/\n//r;
unlink 'd/a';
rmdir 'd';
