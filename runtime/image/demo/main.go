// Package main is the program in the demo images. It is a small web server that reports its
// version, Pod and node, and that can be made to use CPU, fail or exit. The same program acts as
// the shop's two services and the registry in "make demo". The image contains nothing else, not
// even a shell, so the program also provides a few commands that are useful inside a container.
package main

import (
	"bufio"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"log"
	"net/http"
	"os"
	"os/signal"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"
)

func main() {
	ctx := context.Background()
	stop := func() {}
	if handlesSignals(os.Args[1:]) {
		ctx, stop = signal.NotifyContext(ctx, syscall.SIGTERM, os.Interrupt)
	}
	code := run(ctx, os.Args[1:])
	stop()
	os.Exit(code)
}

// handlesSignals reports whether a command shuts down gracefully on a signal. The other commands
// keep the default signal handling, because a command that is blocked on a terminal would not
// notice the cancellation.
func handlesSignals(args []string) bool {
	return len(args) == 0 || slices.Contains([]string{"serve", "shop", "orders", "lines", "sleep", "count", "get", "ask"}, args[0])
}

// usage lists the commands.
const usage = `demo [serve]           Run a web server on $PORT (8080) with /, /healthz, /burn?ms=N, /fail?for=N and /exit?code=N.
demo shop URL          Like serve, and forward /orders to the server at URL.
demo orders DIR        Like serve, and store orders. POST /orders stores and syncs the number in its body,
                       GET /orders lists the numbers, and POST /drop deletes them all. The version "bad"
                       deletes them when it starts, and exits with code 1.
demo registry ADDR DIR Serve the OCI layout in DIR as a read-only registry. DIR/tags/TAG is a tag's manifest.
demo lines [DIR]       Like serve, and store numbered lines. GET /lines returns the last number, POST /lines
                       appends and syncs a line, and POST /files?n=N&kb=N writes files with random data.
demo sleep [SECONDS]   Sleep until SIGTERM, or for SECONDS.
demo exit [CODE]       Exit immediately with CODE.
demo print WORD...     Print the words on one line.
demo count N RATE      Print N numbered lines, at RATE lines per second.
demo count N RATE random
                       Like count, and end each line with random text.
demo echo              Echo each line of input. Exit with code 5 at the end of the input.
demo env               Print the environment.
demo cat FILE...       Print the files.
demo get URL           Fetch URL and print the body. Exit with code 1 unless the status is 2xx.
demo post URL TEXT     Post TEXT, retrying until the server responds, and print the body. Exit with code 1
                       unless the status is 2xx.
demo ask [--rate N] [--for 10s] URL...
                       Send N requests per second, then print a JSON summary with the number of failures.
`

// run runs the command in args, which excludes the program name, and returns the exit code.
func run(ctx context.Context, args []string) int {
	command := "serve"
	if len(args) > 0 {
		command, args = args[0], args[1:]
	}
	var err error
	switch command {
	case "serve", "shop", "orders", "lines":
		err = serveAs(ctx, command, args, log.New(os.Stdout, "", log.LstdFlags|log.LUTC))
	case "registry":
		err = serveRegistry(args)
	case "sleep":
		err = sleep(ctx, args)
	case "exit":
		if len(args) == 0 {
			return 0
		}
		code, err := strconv.Atoi(args[0])
		if err != nil {
			return 2
		}
		return code
	case "print":
		fmt.Println(strings.Join(args, " "))
	case "count":
		err = count(ctx, args)
	case "echo":
		in := bufio.NewScanner(os.Stdin)
		for in.Scan() {
			fmt.Println("got " + in.Text())
		}
		return 5
	case "env":
		fmt.Println(strings.Join(os.Environ(), "\n"))
	case "cat":
		err = cat(args)
	case "get":
		err = get(ctx, args)
	case "post":
		err = post(ctx, args)
	case "ask":
		err = load(ctx, args)
	default:
		fmt.Fprint(os.Stderr, usage)
		return 2
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "demo:", err)
		return 1
	}
	return 0
}

// count prints numbered lines at a constant rate, one write per line.
func count(ctx context.Context, args []string) error {
	random := len(args) == 3 && args[2] == "random"
	if len(args) != 2 && !random {
		return errors.New("count requires a number of lines and a rate in lines per second")
	}
	n, err := strconv.Atoi(args[0])
	if err != nil {
		return err
	}
	rate, err := strconv.Atoi(args[1])
	if err != nil || rate < 1 {
		return errors.New("the rate must be a positive number of lines per second")
	}
	start := time.Now()
	for i := 1; i <= n; i++ {
		due := start.Add(time.Duration(i) * time.Second / time.Duration(rate))
		if wait := time.Until(due); wait > 5*time.Millisecond {
			select {
			case <-ctx.Done():
				return nil
			case <-time.After(wait):
			}
		}

		line := "line " + strconv.Itoa(i)
		if random {
			line += " " + rand.Text()
		}
		if _, err := os.Stdout.WriteString(line + "\n"); err != nil {
			return err
		}
	}
	return nil
}

func sleep(ctx context.Context, args []string) error {
	if len(args) > 0 {
		n, err := strconv.ParseFloat(args[0], 64)
		if err != nil {
			return fmt.Errorf("invalid number of seconds %q", args[0])
		}
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, time.Duration(n*float64(time.Second)))
		defer cancel()
	}
	<-ctx.Done()
	return nil
}

func cat(names []string) error {
	var errs []error
	for _, name := range names {
		f, err := os.Open(name)
		if err == nil {
			_, err = io.Copy(os.Stdout, f)
			err = errors.Join(err, f.Close())
		}
		errs = append(errs, err)
	}
	return errors.Join(errs...)
}

// getTimeout limits one GET request, and postTimeout a POST request including its retries.
const (
	getTimeout  = 10 * time.Second
	postTimeout = 40 * time.Second
)

func get(ctx context.Context, args []string) error {
	if len(args) != 1 {
		return errors.New("get requires exactly one URL")
	}
	ctx, cancel := context.WithTimeout(ctx, getTimeout)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, args[0], nil)
	if err != nil {
		return err
	}
	res, err := newClient(getTimeout).Do(req)
	if err != nil {
		return err
	}
	defer res.Body.Close()
	if _, err := io.Copy(os.Stdout, res.Body); err != nil {
		return err
	}
	if res.StatusCode/100 != 2 {
		return errors.New(res.Status)
	}
	return nil
}

func post(ctx context.Context, args []string) error {
	if len(args) != 2 {
		return errors.New("post requires a URL and a request body")
	}
	ctx, cancel := context.WithTimeout(ctx, postTimeout)
	defer cancel()
	r, err := doWithRetry(ctx, newClient(attemptTimeout), http.MethodPost, args[0], []byte(args[1]))
	if err != nil {
		return err
	}
	if _, err := os.Stdout.Write(r.body); err != nil {
		return err
	}
	if r.status/100 != 2 {
		return fmt.Errorf("status %d", r.status)
	}
	return nil
}
