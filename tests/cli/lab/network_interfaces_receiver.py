import socket
import sys

datagrams = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
datagrams.bind(("", 7000))
datagrams.settimeout(60)

SOL_PACKET = 263
PACKET_AUXDATA = 8
ETH_P_ALL = 3
frames = socket.socket(socket.AF_PACKET, socket.SOCK_RAW, socket.htons(ETH_P_ALL))
frames.bind(("eth0", ETH_P_ALL))
frames.setsockopt(SOL_PACKET, PACKET_AUXDATA, 1)
frames.settimeout(60)
print("ready", flush=True)

print(len(datagrams.recv(9000)))

frame = b""
while frame[14:] != b"tagged":
    frame, [(_, _, auxdata)], _, _ = frames.recvmsg(9000, 99)
print(int.from_bytes(auxdata[16:18], sys.byteorder))
