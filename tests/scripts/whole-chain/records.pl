# records.pl write VOLUME TAG      In a guest: creates files while /run/writer-VOLUME exists, and prints each name after
#                                  its fsync. All files are in one directory, so each needs a lock from the other node.
# records.pl check VOLUME LIST...  On the host: verifies that VOLUME.img has every listed file.
use strict;
use Fcntl ':flock';
use IO::Handle;

my $action = shift;
my $volume = shift;

sub contents { "$_[0]\n" x 200 }

sub write_record {
    my ($name) = @_;
    open(my $file, '>', "/srv/$volume/$name") or die "records.pl: open $name: $!";
    syswrite($file, contents($name)) or die "records.pl: write $name: $!";
    $file->sync or die "records.pl: fsync $name: $!";
    print "$name\n";
}

if ($action eq 'write') {
    my $tag = shift;
    STDOUT->autoflush;
    open(my $lock, '>', "/run/writer-$volume.lock") or die "records.pl: $!";

    for (my $number = 1; ; $number++) {
        flock($lock, LOCK_EX);
        write_record("$tag.$number") if -e "/run/writer-$volume";
        flock($lock, LOCK_UN);
        sleep 2;
    }
}

chomp(my @names = <>);
die "volume $volume has no acknowledged record\n" unless @names;
my @lost = grep { `debugfs.ocfs2 -R 'cat /$_' $volume.img` ne contents($_) } @names;
die "volume $volume has lost these records: @lost\n" if @lost;
print "volume $volume has all ", scalar @names, " acknowledged records\n";
