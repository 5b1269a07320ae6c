import socket
import sys
import time

datagrams = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
for number in range(int(sys.argv[1])):
    datagrams.sendto(str(number).encode(), ("n2", 7000))
    if number % 20 == 0:
        time.sleep(0.001)
socket.create_connection(("n2", 7000)).sendall(bytes(range(250)) * 32)
