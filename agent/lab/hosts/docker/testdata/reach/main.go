// Reach finds out which servers a client reaches, and which address they see.
//
//	reach serve NAME ADDRESS...
//	reach probe TIMEOUT INTERVAL TARGET...
//
// The server answers on each IPv4 address, over TCP and UDP, with "NAME CLIENT". The probe prints
// "TARGET NAME CLIENT" for each target that answers. A target looks like tcp/web:7000 or udp/[::1]:7000.
package main

import (
	"context"
	"fmt"
	"io"
	"log"
	"net"
	"os"
	"os/signal"
	"strings"
	"sync"
	"syscall"
	"time"
)

func main() {
	if len(os.Args) < 4 {
		log.Fatal("usage: reach serve NAME ADDRESS... | reach probe TIMEOUT INTERVAL TARGET...")
	}
	if os.Args[1] == "serve" {
		serve(os.Args[2], os.Args[3:])
		return
	}

	timeout, err := time.ParseDuration(os.Args[2])
	check(err)
	interval, err := time.ParseDuration(os.Args[3])
	check(err)
	probe(timeout, interval, os.Args[4:])
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func serve(name string, addresses []string) {
	stop := make(chan os.Signal, 1)
	signal.Notify(stop, syscall.SIGTERM)

	for _, address := range addresses {
		listener, err := net.Listen("tcp4", address)
		check(err)
		go serveTCP(name, listener)

		socket, err := net.ListenPacket("udp4", address)
		check(err)
		go serveUDP(name, socket)
	}
	<-stop
}

func serveTCP(name string, listener net.Listener) {
	for {
		conn, err := listener.Accept()
		check(err)
		fmt.Fprint(conn, name, " ", conn.RemoteAddr().(*net.TCPAddr).IP)
		conn.Close()
	}
}

func serveUDP(name string, socket net.PacketConn) {
	for {
		_, client, err := socket.ReadFrom(make([]byte, 1))
		check(err)
		socket.WriteTo(fmt.Append(nil, name, " ", client.(*net.UDPAddr).IP), client)
	}
}

// probe tries all targets at once.
func probe(timeout, interval time.Duration, targets []string) {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()

	var probes sync.WaitGroup
	for _, target := range targets {
		probes.Go(func() {
			if answer := firstAnswer(ctx, interval, target); answer != "" {
				fmt.Println(target, answer)
			}
		})
	}
	probes.Wait()
}

// firstAnswer starts a new attempt in each interval, without waiting for the earlier ones.
func firstAnswer(ctx context.Context, interval time.Duration, target string) string {
	protocol, address, _ := strings.Cut(target, "/")
	ask := askTCP
	if protocol == "udp" {
		ask = askUDP
	}

	answers := make(chan string)
	for {
		go func() {
			if answer := ask(ctx, address); answer != "" {
				answers <- answer
			}
		}()

		select {
		case answer := <-answers:
			return answer
		case <-ctx.Done():
			return ""
		case <-time.After(interval):
		}
	}
}

func askTCP(ctx context.Context, address string) string {
	conn, err := new(net.Dialer).DialContext(ctx, "tcp", address)
	if err != nil {
		return ""
	}
	defer conn.Close()

	answer, _ := io.ReadAll(conn)
	return string(answer)
}

// askUDP accepts an answer from any address, because docker-proxy does not always reply from the one
// that the client has used.
func askUDP(_ context.Context, address string) string {
	server, err := net.ResolveUDPAddr("udp", address)
	if err != nil {
		return ""
	}
	socket, err := net.ListenUDP("udp", nil)
	if err != nil {
		return ""
	}
	defer socket.Close()

	if _, err := socket.WriteTo([]byte("?"), server); err != nil {
		return ""
	}
	answer := make([]byte, 100)
	n, _ := socket.Read(answer)
	return string(answer[:n])
}
