# Usage: silent_client.pl SOCKET REQUEST...
#
# Sends the requests, prints the responses and then stays silent.
use IO::Socket::UNIX;
$| = 1;
my $client = IO::Socket::UNIX->new(Peer => shift) or die $!;
for my $line (@ARGV) {
    print $client "$line\n";
    print scalar <$client> unless $line =~ /expect/;
}
sleep 600;
