// Package exec implements the exec and attach commands.
package exec

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"math"
	"net"
	"os"
	"strings"

	"connectrpc.com/connect/v2"
	"github.com/urfave/cli/v2"
	"golang.org/x/term"

	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/output"
	"github.com/skein-dev/skein/cli/internal/project/live"
	"github.com/skein-dev/skein/cli/internal/spec"
	"github.com/skein-dev/skein/cli/internal/target"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func NewCommand(s *cmdutil.Session) *cli.Command {
	return &cli.Command{
		Name:      "exec",
		Category:  cmdutil.GroupContainers,
		Usage:     "run a command in a container",
		ArgsUsage: "[-it] POD [-c CONTAINER] -- COMMAND [ARG…]",
		UsageText: `skein exec web-1 -- cat /etc/hosts
skein exec -it web -- sh                a shell in a Pod of Deployment web
skein exec -u root --index 2 web -- id  run as root in its second Pod
tar c . | skein exec -i web-1 -c app -- tar x -C /srv`,
		Description: "Exits with the command's exit code, or with 255 if the connection is lost.",
		Flags: []cli.Flag{
			&cli.BoolFlag{Name: "stdin", Aliases: []string{"i", "interactive"}, Usage: "pass standard input to the command; on by default for a Compose service (disable with --stdin=false)"},
			&cli.BoolFlag{Name: "tty", Aliases: []string{"t"}, Usage: "allocate a terminal"},
			&cli.BoolFlag{Name: "no-tty", Aliases: []string{"T"}, Usage: "do not allocate a terminal for a Compose service"},
			&cli.StringFlag{Name: "container", Aliases: []string{"c"}, Usage: "container `NAME` (default: the Compose service's, or else the first)"},
			&cli.StringSliceFlag{Name: "env", Aliases: []string{"e"}, Usage: "set an environment variable as `NAME=VALUE`, or NAME to pass its value from your shell; may be repeated"},
			&cli.StringFlag{Name: "user", Aliases: []string{"u"}, Usage: "run as `USER[:GROUP]`, by name or ID (default: the container's user)"},
			&cli.StringFlag{Name: "workdir", Aliases: []string{"w"}, Usage: "working directory `DIR` in the container"},
			&cli.IntFlag{Name: "index", Usage: "use Pod number `N`, counting from 1 in name order"},
		},
		Action: s.Action(runExec),
	}
}

func runExec(s *cmdutil.Session, c *cli.Context) error {
	switch {
	case !c.Args().Present():
		return clierr.MissingArg(c, "a Pod")
	case c.NArg() > 1:
		return clierr.UnexpectedArg(c, c.Args().Get(1))
	case len(s.Trailing) == 0:
		return clierr.MissingArg(c, "a command")
	}
	if c.IsSet("index") && c.Int("index") < 1 {
		return clierr.Usage("", "--index %d: must be at least 1", c.Int("index"))
	}
	if c.Int("index") > math.MaxInt32 {
		return clierr.Usage("", "--index %d: must be at most %d", c.Int("index"), math.MaxInt32)
	}
	variables, err := spec.ParseEnv(c.StringSlice("env"))
	if err != nil {
		return err
	}
	cluster, err := s.Connect(c)
	if err != nil {
		return err
	}
	name := c.Args().First()
	target.EnterProject(s, c, cluster, name)
	start := &skeinv1.ExecStart{
		Pod: &skeinv1.ObjectRef{Kind: "pod", Namespace: cluster.Namespace, Name: name}, Container: c.String("container"),
		Command: s.Trailing, Stdin: c.Bool("stdin"), Tty: c.Bool("tty"),
		User: c.String("user"), Workdir: c.String("workdir"), Index: int32(c.Int("index")),
	}
	composeExec(s, c, cluster, name, start)
	for _, v := range variables {
		start.Env = append(start.Env, v.Name+"="+v.Value)
	}
	if start.GetTty() && start.GetStdin() && !s.InTTY {
		fmt.Fprintln(s.Stderr, "warning: standard input is not a terminal; continuing without a TTY")
		start.Tty = false
	}
	// The name usually refers to a Pod, and looking it up first would make the command about 10%
	// slower, so try it as a Pod and retry if none exists. A retry is impossible with stdin,
	// because input that was consumed cannot be sent again.
	if strings.Contains(name, "/") || start.GetStdin() || start.GetTty() {
		ref, container := live.ContainerRef(c.Context, cluster, cluster.Namespace, name)
		start.Pod = ref
		start.Container = cmp.Or(start.GetContainer(), container)
		return target.SuggestName(s, c, cluster, streamExec(c.Context, s, cluster, start), name)
	}
	err = streamExec(c.Context, s, cluster, start)
	if connect.CodeOf(err) == connect.CodeNotFound {
		if other, container := live.ContainerRef(c.Context, cluster, cluster.Namespace, name); other.GetKind() != start.GetPod().GetKind() {
			start.Pod = other
			start.Container = cmp.Or(start.GetContainer(), container)
			err = streamExec(c.Context, s, cluster, start)
		}
	}
	return target.SuggestName(s, c, cluster, err, name)
}

// terminalSize returns the size of the terminal, or nil if there is none.
func terminalSize(s *cmdutil.Session) *skeinv1.TerminalSize {
	for _, file := range []*os.File{s.OutFile, s.Stdin} {
		if columns, rows, err := term.GetSize(int(file.Fd())); err == nil && columns > 0 {
			return &skeinv1.TerminalSize{Columns: uint32(columns), Rows: uint32(rows)}
		}
	}
	return nil
}

func streamExec(ctx context.Context, s *cmdutil.Session, cluster *client.Cluster, start *skeinv1.ExecStart) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var sizes <-chan struct{}
	if start.GetTty() {
		start.Size = terminalSize(s)
		if name := os.Getenv("TERM"); name != "" {
			start.Env = append([]string{"TERM=" + name}, start.GetEnv()...)
		}
		sizes = output.NotifyResize(ctx)
		if start.GetStdin() {
			// In raw mode, Ctrl-C is sent to the program instead of interrupting the CLI.
			oldState, err := term.MakeRaw(int(s.Stdin.Fd()))
			if err != nil {
				return fmt.Errorf("set terminal to raw mode: %w", err)
			}
			defer term.Restore(int(s.Stdin.Fd()), oldState) //nolint:errcheck // best effort
		}
	}
	stream, err := cluster.Exec(ctx)
	if err != nil {
		return err
	}
	defer func() { _ = stream.Close() }() // Receive reports any error
	first := &skeinv1.ExecRequest{Message: &skeinv1.ExecRequest_Start{Start: start}}
	if start.GetUser()+start.GetWorkdir() != "" || start.GetIndex() > 0 {
		first.Message = &skeinv1.ExecRequest_StartExactly{StartExactly: start}
	}
	if err := stream.Send(first); err != nil && !errors.Is(err, io.EOF) {
		return err
	}
	var input <-chan []byte
	if start.GetStdin() {
		input = readInput(ctx, s.Stdin)
	}
	go sendExec(ctx, s, stream, input, sizes)
	return receiveExec(s, stream)
}

// readInput returns a channel of chunks read from r, which is closed at EOF. A terminal read cannot
// be canceled, so the goroutine may stay blocked after the program exits. That is harmless.
func readInput(ctx context.Context, r io.Reader) <-chan []byte {
	chunks := make(chan []byte)
	go func() {
		defer close(chunks)
		for {
			buffer := make([]byte, 32<<10)
			n, err := r.Read(buffer)
			if n > 0 {
				select {
				case chunks <- buffer[:n]:
				case <-ctx.Done():
					return
				}
			}
			if err != nil {
				return
			}
		}
	}()
	return chunks
}

// execStream carries the input and output of a remote program.
type execStream interface {
	Send(*skeinv1.ExecRequest) error
	Receive() (*skeinv1.ExecResponse, error)
	CloseSend() error
}

// sendExec forwards input and resize events. No other goroutine sends on stream once the program
// has started. At the end of the input it closes only the remote stdin and keeps the stream open,
// because resize events may follow.
func sendExec(ctx context.Context, s *cmdutil.Session, stream execStream, input <-chan []byte, sizes <-chan struct{}) {
	for {
		request := &skeinv1.ExecRequest{}
		select {
		case <-ctx.Done():
			_ = stream.CloseSend() // unblocks the receiver
			return
		case chunk, ok := <-input:
			if ok {
				request.Message = &skeinv1.ExecRequest_Stdin{Stdin: chunk}
			} else {
				input = nil
				request.Message = &skeinv1.ExecRequest_StdinClosed{StdinClosed: true}
			}
		case <-sizes:
			size := terminalSize(s)
			if size == nil {
				continue
			}
			request.Message = &skeinv1.ExecRequest_Resize{Resize: size}
		}
		if stream.Send(request) != nil {
			return // the receiver gets the error
		}
	}
}

func receiveExec(s *cmdutil.Session, stream execStream) error {
	for {
		response, err := stream.Receive()
		if errors.Is(err, io.EOF) {
			return connectionLostError()
		}
		if err != nil {
			return streamError(err)
		}
		switch message := response.GetMessage().(type) {
		case *skeinv1.ExecResponse_Stdout:
			_, err = s.RawStdout.Write(message.Stdout)
		case *skeinv1.ExecResponse_Stderr:
			_, err = s.RawStderr.Write(message.Stderr)
		case *skeinv1.ExecResponse_ExitCode:
			if message.ExitCode == 0 {
				return nil
			}
			return clierr.ExitStatus(message.ExitCode)
		}
		if err != nil {
			return fmt.Errorf("write output: %w", err)
		}
	}
}

// connectionLostError returns the error for a lost connection to a program. It uses an exit code
// that programs rarely return themselves.
func connectionLostError() *clierr.Failure {
	return &clierr.Failure{Message: "the connection was lost before the command exited; the command may still be running", Hint: `run "skein node ls" to check the nodes`, Code: clierr.ExitLost}
}

// streamError returns connectionLostError if an established connection broke, and otherwise err.
func streamError(err error) error {
	var (
		unreachable *client.UnreachableError
		opErr       *net.OpError
		certErr     *tls.CertificateVerificationError
	)
	if !errors.As(err, &unreachable) || errors.As(err, &opErr) && opErr.Op == "dial" || errors.As(err, &certErr) {
		return err
	}
	return connectionLostError()
}
