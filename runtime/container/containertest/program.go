package containertest

import (
	"context"
	"fmt"
	"io"
	"net"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"syscall"

	"github.com/skein-dev/skein/runtime/container"
)

// Script is the Program used by the suite. A container's arguments, after the program path, are
// commands separated by ";". Tests of real drivers run a binary that implements the same commands.
//
//	say TEXT         print a line to stdout
//	shout TEXT       print a line to stderr
//	mumble TEXT      print to stdout without a newline
//	count N          print N numbered lines, starting at 0
//	hostname         print the hostname
//	serve ADDRESS    answer TCP connections with "hello" in the background
//	ignore ADDRESS   listen for TCP connections but never accept them
//	cat              copy stdin to stdout
//	lines            print each line of stdin, prefixed with "got "
//	sleep            print "sleeping" and wait for SIGTERM
//	stubborn         print "stubborn" and ignore SIGTERM
//	heed SIGNAL      print "heeding", ignore SIGTERM and exit on SIGNAL
//	leave PATH TEXT  write TEXT to a file
//	exit N           exit with code N
func Script(spec container.Spec) Process {
	p := Process{Exec: func(ctx context.Context, e container.ExecSpec) (int, error) { return execScript(ctx, spec, e) }}
	p.Usage = container.Usage{MemoryBytes: 1, PIDs: 1, Processes: 1}
	for _, w := range split(spec.Args) {
		text := strings.Join(w[1:], " ")
		switch w[0] {
		case "serve":
			p.Dial = serve(text)
		case "ignore":
			p.Dial, p.WaitIdle = ignore(text)
		case "sleep":
			p.Runs = Forever
			p.Output = append(p.Output, container.LogLine{Text: []byte("sleeping")})
			return p
		case "lines":
			p.Runs = Forever
			p.Echo = true
			return p
		case "stubborn":
			p.Runs = Forever
			p.IgnoresSIGTERM = true
			p.Output = append(p.Output, container.LogLine{Text: []byte("stubborn")})
			return p
		case "heed":
			p.Runs = Forever
			p.IgnoresSIGTERM = spec.StopSignal != text
			p.Output = append(p.Output, container.LogLine{Text: []byte("heeding")})
			return p
		case "exit":
			p.Code, _ = strconv.Atoi(text)
			return p
		case "shout":
			p.Output = append(p.Output, container.LogLine{Stderr: true, Text: []byte(text)})
		case "leave":
			if w[1] == spec.MessagePath {
				p.Message = strings.Join(w[2:], " ")
			}
		default:
			p.Output = append(p.Output, stdoutLines(spec, w)...)
		}
	}
	return p
}

func split(args []string) [][]string {
	var out [][]string
	var command []string
	for _, arg := range append(slices.Clone(args[1:]), ";") {
		if arg != ";" {
			command = append(command, arg)
		} else if len(command) > 0 {
			out = append(out, command)
			command = nil
		}
	}
	return out
}

// stdoutLines returns the lines that a command prints to stdout.
func stdoutLines(spec container.Spec, w []string) []container.LogLine {
	text := strings.Join(w[1:], " ")
	switch w[0] {
	case "say", "mumble":
		return []container.LogLine{{Text: []byte(text)}}
	case "hostname":
		return []container.LogLine{{Text: []byte(spec.Sandbox.Hostname)}}
	case "count":
		n, _ := strconv.Atoi(text)
		out := make([]container.LogLine, n)
		for i := range out {
			out[i].Text = []byte(strconv.Itoa(i))
		}
		return out
	}
	panic("unknown command: " + w[0])
}

func serve(listenAddr string) func(string, string) (net.Conn, error) {
	return func(network, address string) (net.Conn, error) {
		if network != "tcp" || address != listenAddr {
			return nil, syscall.ECONNREFUSED
		}
		local, remote := net.Pipe()
		return &greeting{Conn: local, remote: remote, text: strings.NewReader("hello")}, nil
	}
}

func ignore(listenAddr string) (dial func(string, string) (net.Conn, error), waitIdle func(context.Context) error) {
	var connected atomic.Bool
	accept := serve(listenAddr)
	dial = func(network, address string) (net.Conn, error) {
		conn, err := accept(network, address)
		connected.Store(connected.Load() || err == nil)
		return conn, err
	}
	waitIdle = func(ctx context.Context) error {
		if connected.Load() {
			<-ctx.Done()
		}
		return ctx.Err()
	}
	return dial, waitIdle
}

// greeting is a connection that reads a fixed text.
type greeting struct {
	net.Conn
	remote net.Conn
	text   io.Reader
}

func (g *greeting) Read(b []byte) (int, error) { return g.text.Read(b) }

func (g *greeting) Close() error {
	_ = g.remote.Close()
	return g.Conn.Close()
}

func execScript(ctx context.Context, spec container.Spec, e container.ExecSpec) (int, error) {
	write := func(w io.Writer, text []byte) {
		if w != nil {
			_, _ = w.Write(text)
		}
	}
	for _, w := range split(e.Args) {
		text := strings.Join(w[1:], " ")
		switch w[0] {
		case "exit":
			return strconv.Atoi(text)
		case "shout":
			write(e.Stderr, []byte(text+"\n"))
		case "mumble":
			write(e.Stdout, []byte(text))
		case "cat":
			if e.Stdin != nil && e.Stdout != nil {
				_, _ = io.Copy(e.Stdout, e.Stdin)
			}
		case "sleep", "stubborn":
			write(e.Stdout, fmt.Appendln(nil, map[string]string{"sleep": "sleeping"}[w[0]]))
			<-ctx.Done()
			return 0, ctx.Err()
		default:
			for _, l := range stdoutLines(spec, w) {
				write(e.Stdout, append(l.Text, '\n'))
			}
		}
	}
	return 0, nil
}
