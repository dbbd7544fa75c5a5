// Udp is a UDP server and client for the scenarios, because busybox has neither.
//
//	udp serve PORT TEXT   answers every datagram with TEXT
//	udp ask HOST PORT     sends a datagram and prints the answer
package main

import (
	"errors"
	"fmt"
	"net"
	"os"
	"time"
)

func main() {
	err := errors.New("usage: udp serve PORT TEXT | udp ask HOST PORT")
	switch {
	case len(os.Args) != 4:
	case os.Args[1] == "serve":
		err = serve(os.Args[2], os.Args[3])
	case os.Args[1] == "ask":
		err = ask(os.Args[2], os.Args[3])
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func serve(port, text string) error {
	conn, err := net.ListenPacket("udp4", ":"+port)
	if err != nil {
		return err
	}
	for buf := make([]byte, 512); ; {
		_, from, err := conn.ReadFrom(buf)
		if err != nil {
			return err
		}
		if _, err := conn.WriteTo([]byte(text), from); err != nil {
			return err
		}
	}
}

func ask(host, port string) error {
	conn, err := net.Dial("udp4", net.JoinHostPort(host, port))
	if err != nil {
		return err
	}
	defer conn.Close()
	if err := conn.SetDeadline(time.Now().Add(3 * time.Second)); err != nil {
		return err
	}
	if _, err := conn.Write([]byte("?")); err != nil {
		return err
	}
	buf := make([]byte, 512)
	n, err := conn.Read(buf)
	if err != nil {
		return err
	}
	fmt.Printf("%s\n", buf[:n])
	return nil
}
