// Command responder answers each HTTP request on port 8080 with an empty response. It does as little as
// possible, so that the rate of requests shows the cost of the network.
package main

import (
	"bytes"
	"fmt"
	"net"
	"os"
)

func main() {
	fmt.Fprintln(os.Stderr, "responder:", serve())
	os.Exit(1)
}

func serve() error {
	listener, err := net.Listen("tcp4", ":8080")
	if err != nil {
		return err
	}
	for {
		conn, err := listener.Accept()
		if err != nil {
			return err
		}
		go respond(conn)
	}
}

// respond expects each request to arrive in one piece.
func respond(conn net.Conn) {
	defer func() { _ = conn.Close() }()
	response := []byte("HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n")
	request := make([]byte, 1024)

	for {
		n, err := conn.Read(request)
		if err != nil {
			return
		}
		if _, err := conn.Write(response); err != nil {
			return
		}
		if bytes.Contains(request[:n], []byte("Connection: close")) {
			return
		}
	}
}
