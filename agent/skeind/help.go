package main

import (
	"io"
	"os"
	"regexp"
	"strings"

	"github.com/urfave/cli/v2"
	"golang.org/x/term"

	"github.com/skein-dev/skein/internal/text/textwrap"
)

// columns returns the width of the terminal f, or 80 if f is not a terminal.
func columns(f *os.File) int {
	if width, _, err := term.GetSize(int(f.Fd())); err == nil && width > 0 {
		return width
	}
	return 80
}

// messageWriter returns a writer for f that wraps lines if f is a terminal.
func messageWriter(f *os.File) io.Writer {
	if !term.IsTerminal(int(f.Fd())) {
		return f
	}
	return textwrap.Writer{W: f, Columns: func() int { return columns(f) }}
}

// printHelp prints urfave/cli's help, fitted to the terminal. Flag names are too long to leave room
// for a second column, so each description goes below its flag.
func printHelp(w io.Writer, template string, data any) {
	var b strings.Builder
	cli.HelpPrinterCustom(&b, template, data, nil)
	flagLine := regexp.MustCompile(`^( +--\S.*?)  +(.*)$`)
	width := columns(os.Stdout)
	lines := strings.Split(b.String(), "\n")
	for i, line := range lines {
		if m := flagLine.FindStringSubmatch(line); m != nil {
			lines[i] = m[1] + "\n" + textwrap.Fill("       "+m[2], width)
		} else {
			lines[i] = textwrap.Wrap(line, width)
		}
	}
	_, _ = io.WriteString(w, strings.Join(lines, "\n")) // urfave/cli cannot report the error
}
