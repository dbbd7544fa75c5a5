// Command record runs a program and saves its output as an animated SVG image of a terminal.
// "make demo-svg" uses it to record the demo for the README.
//
// Usage:
//
//	record -o FILE [-title TEXT] PROGRAM [ARG...]
package main

import (
	"bufio"
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/exec"
	"time"
)

func main() {
	out := flag.String("o", "", "write the image to `file`")
	title := flag.String("title", "", "show `text` as the command that was typed")
	flag.Parse()
	if *out == "" || flag.NArg() == 0 {
		flag.Usage()
		os.Exit(2)
	}
	lines, err := run(flag.Args())
	if err == nil {
		err = os.WriteFile(*out, render(append([]line{{text: "$ " + *title}}, lines...)), 0o644)
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "record:", err)
		os.Exit(1)
	}
}

// line is one line of output, with the time since the program started.
type line struct {
	at   time.Duration
	text string
}

// run runs a program, and prints and returns the lines of its combined output.
func run(args []string) ([]line, error) {
	cmd := exec.CommandContext(context.Background(), args[0], args[1:]...)
	output, err := cmd.StdoutPipe()
	if err != nil {
		return nil, err
	}
	cmd.Stderr = cmd.Stdout
	start := time.Now()
	if err := cmd.Start(); err != nil {
		return nil, err
	}
	var lines []line
	scanner := bufio.NewScanner(io.TeeReader(output, os.Stdout))
	for scanner.Scan() {
		lines = append(lines, line{time.Since(start), scanner.Text()})
	}
	_ = output.Close() // unblocks the program if scanning stopped early
	return lines, errors.Join(scanner.Err(), cmd.Wait())
}
