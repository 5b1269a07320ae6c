import errno
import socket

probe = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
probe.connect(("192.0.2.1", 9))
print(probe.getsockname()[0])

outside = socket.socket()
outside.settimeout(60)
print(errno.errorcode[outside.connect_ex(("192.0.2.1", 9))])

IP_MTU_DISCOVER = 10
IP_PMTUDISC_DO = 2
probe = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
probe.setsockopt(socket.IPPROTO_IP, IP_MTU_DISCOVER, IP_PMTUDISC_DO)
probe.sendto(bytes(8000), ("n2", 7000))

frames = socket.socket(socket.AF_PACKET, socket.SOCK_RAW)
frames.bind(("eth0", 0))
frames.send(bytes.fromhex("ffffffffffff 020000000007 81000005 88b5") + b"tagged")
