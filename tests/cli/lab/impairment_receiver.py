import socket

datagrams = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
datagrams.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 1 << 20)
datagrams.bind(("", 7000))
server = socket.create_server(("", 7000))
print("ready", flush=True)

stream = server.accept()[0].makefile("rb").read()
print(stream == bytes(range(250)) * 32)

datagrams.setblocking(False)
try:
    while True:
        print(int(datagrams.recv(99)))
except BlockingIOError:
    pass
