// Package exec implements the exec and attach commands.
package exec

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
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
	"github.com/skein-dev/skein/cli/internal/project"
	"github.com/skein-dev/skein/cli/internal/spec"
	"github.com/skein-dev/skein/cli/internal/target"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func NewCommand(s *cmdutil.Session) *cli.Command {
	return &cli.Command{
		Name:      "exec",
		Category:  cmdutil.GroupInside,
		Usage:     "run a program in a container",
		ArgsUsage: "[-it] POD [-c CONTAINER] -- COMMAND [ARG…]",
		UsageText: `skein exec web-1 -- cat /etc/hosts
skein exec -it web -- sh              a shell, on a terminal of its own, in a Pod of the Deployment web
skein exec -u root --index 2 web -- id           as another user, in the second of its Pods
tar c . | skein exec -i web-1 -c app -- tar x -C /srv`,
		Description: "Exits with the program's own code, or with 255 if the connection is lost.",
		Flags: []cli.Flag{
			&cli.BoolFlag{Name: "stdin", Aliases: []string{"i", "interactive"}, Usage: "pass standard input on; for a Compose service this is the default, which --stdin=false turns off"},
			&cli.BoolFlag{Name: "tty", Aliases: []string{"t"}, Usage: "give the program a terminal"},
			&cli.BoolFlag{Name: "no-tty", Aliases: []string{"T"}, Usage: "of a Compose service: do not allocate a terminal"},
			&cli.StringFlag{Name: "container", Aliases: []string{"c"}, Usage: "in the container `NAME`; else the first"},
			&cli.StringSliceFlag{Name: "env", Aliases: []string{"e"}, Usage: "`NAME=VALUE` for the program, or NAME to take yours; may be repeated"},
			&cli.StringFlag{Name: "user", Aliases: []string{"u"}, Usage: "as `USER[:GROUP]`, names of the image or numbers; else as the container's own"},
			&cli.StringFlag{Name: "workdir", Aliases: []string{"w"}, Usage: "in the folder `DIR` of the container"},
			&cli.IntFlag{Name: "index", Usage: "in Pod `N` of several, from 1 in the order of their names"},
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
		return clierr.Usage("", "--index %d: they count from 1", c.Int("index"))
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
		User: c.String("user"), Workdir: c.String("workdir"), Index: int32(c.Int("index")), //nolint:gosec // the server says how many there are
	}
	composeExec(s, c, cluster, name, start)
	for _, one := range variables {
		start.Env = append(start.Env, one.Name+"="+one.Value)
	}
	if start.GetTty() && start.GetStdin() && !s.InTTY {
		fmt.Fprintln(s.Stderr, "warning: standard input is no terminal; going on without one")
		start.Tty = false
	}
	// Most often it is a Pod, and asking first would take a tenth of the time. But what was read
	// from standard input cannot be sent twice.
	if strings.Contains(name, "/") || start.GetStdin() || start.GetTty() {
		ref, container := project.ContainerRef(c.Context, cluster, cluster.Namespace, name)
		start.Pod, start.Container = ref, cmp.Or(start.GetContainer(), container)
		return target.SuggestName(s, c, cluster, streamExec(c.Context, s, cluster, start), name)
	}
	err = streamExec(c.Context, s, cluster, start)
	if connect.CodeOf(err) == connect.CodeNotFound {
		if other, container := project.ContainerRef(c.Context, cluster, cluster.Namespace, name); other.GetKind() != start.GetPod().GetKind() {
			start.Pod, start.Container = other, cmp.Or(start.GetContainer(), container)
			err = streamExec(c.Context, s, cluster, start)
		}
	}
	return target.SuggestName(s, c, cluster, err, name)
}

// terminalSize returns nil where there is no terminal.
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
			// From here on Ctrl-C is a letter for the program, no signal for us.
			before, err := term.MakeRaw(int(s.Stdin.Fd()))
			if err != nil {
				return fmt.Errorf("prepare the terminal: %w", err)
			}
			defer term.Restore(int(s.Stdin.Fd()), before) //nolint:errcheck // nothing is left to do about it
		}
	}
	stream, err := cluster.Exec(ctx)
	if err != nil {
		return err
	}
	defer func() { _ = stream.Close() }() // what matters was said by Receive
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

// readInput reads chunks until the end, then closes. A read of a terminal cannot
// be called off: at the end of the program one may be left hanging, harmlessly.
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

// An execStream is how one types to a program, and hears it.
type execStream interface {
	Send(*skeinv1.ExecRequest) error
	Receive() (*skeinv1.ExecResponse, error)
	CloseSend() error
}

// sendExec is the only one to send once the program has started. The end of
// input closes that alone: sizes may follow.
func sendExec(ctx context.Context, s *cmdutil.Session, stream execStream, input <-chan []byte, sizes <-chan struct{}) {
	for {
		request := &skeinv1.ExecRequest{}
		select {
		case <-ctx.Done():
			_ = stream.CloseSend() // else whoever receives is not let go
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
			return // whoever receives learns why
		}
	}
}

func receiveExec(s *cmdutil.Session, stream execStream) error {
	for {
		response, err := stream.Receive()
		if errors.Is(err, io.EOF) {
			return lostProgram()
		}
		if err != nil {
			return brokeOff(err)
		}
		switch message := response.GetMessage().(type) {
		case *skeinv1.ExecResponse_Stdout:
			_, err = s.Stdout.Write(message.Stdout)
		case *skeinv1.ExecResponse_Stderr:
			_, err = s.Stderr.Write(message.Stderr)
		case *skeinv1.ExecResponse_ExitCode:
			if message.ExitCode == 0 {
				return nil
			}
			return clierr.ExitStatus(message.ExitCode)
		}
		if err != nil {
			return fmt.Errorf("print: %w", err)
		}
	}
}

// lostProgram says that nobody hears a program any more, by an exit code that few programs
// have.
func lostProgram() *clierr.Failure {
	return &clierr.Failure{Message: "the connection was lost before the program ended; it may still be running", Hint: "see the machines with \"skein node ls\"", Code: clierr.ExitLost}
}

// brokeOff tells a connection that broke in the middle from one that was never made.
func brokeOff(err error) error {
	var (
		gone    *client.UnreachableError
		dialled *net.OpError
		trust   *tls.CertificateVerificationError
	)
	if !errors.As(err, &gone) || errors.As(err, &dialled) && dialled.Op == "dial" || errors.As(err, &trust) {
		return err
	}
	return lostProgram()
}
