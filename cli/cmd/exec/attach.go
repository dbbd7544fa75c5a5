package exec

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/urfave/cli/v2"
	"golang.org/x/term"

	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/output"
	"github.com/skein-dev/skein/cli/internal/project/live"
	"github.com/skein-dev/skein/cli/internal/target"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

func NewAttachCommand(s *cmdutil.Session) *cli.Command {
	return &cli.Command{
		Name:      "attach",
		Category:  cmdutil.GroupContainers,
		Usage:     "attach to a running container",
		ArgsUsage: "[-it] POD [-c CONTAINER]",
		UsageText: `skein attach web-1        stream new output
skein attach -it shell-1  attach a terminal; Ctrl-P Ctrl-Q detaches
echo hello | skein attach -i reader-1`,
		Description: "Exits with the container's exit code. Several clients can attach at once. Input requires " +
			"\"stdin: true\" in the container's spec, and a terminal requires \"tty: true\".",
		Flags: []cli.Flag{
			&cli.BoolFlag{Name: "stdin", Aliases: []string{"i"}, Usage: "pass standard input to the container"},
			&cli.BoolFlag{Name: "tty", Aliases: []string{"t"}, Usage: "connect this terminal to the container's terminal"},
			&cli.StringFlag{Name: "container", Aliases: []string{"c"}, Usage: "container `NAME` (default: the Compose service's, or else the first)"},
		},
		Action: s.Action(runAttach),
	}
}

func runAttach(s *cmdutil.Session, c *cli.Context) error {
	switch {
	case !c.Args().Present():
		return clierr.MissingArg(c, "a Pod")
	case c.NArg() > 1:
		return clierr.UnexpectedArg(c, c.Args().Get(1))
	}
	cluster, err := s.Connect(c)
	if err != nil {
		return err
	}
	target.EnterProject(s, c, cluster, c.Args().First())
	tty := c.Bool("tty")
	if tty && c.Bool("stdin") && !s.InTTY {
		fmt.Fprintln(s.Stderr, "warning: standard input is not a terminal; continuing without a TTY")
		tty = false
	}

	ref, service := live.ContainerRef(c.Context, cluster, cluster.Namespace, c.Args().First())
	start := &skeinv1.AttachStart{Pod: ref, Container: cmp.Or(c.String("container"), service), Stdin: c.Bool("stdin")}
	return target.SuggestName(s, c, cluster, Attach(c.Context, s, cluster, start, tty), c.Args().First())
}

// attachStream adapts an established Attach stream to execStream.
type attachStream struct {
	skeinv1connect.InsideServiceAttachClientStream
}

func (a attachStream) Send(msg *skeinv1.ExecRequest) error {
	return a.InsideServiceAttachClientStream.Send(&skeinv1.AttachRequest{Message: &skeinv1.AttachRequest_Input{Input: msg}})
}

// errDetached indicates that the user detached and left the container running.
var errDetached = errors.New("detached")

func Attach(ctx context.Context, s *cmdutil.Session, cluster *client.Cluster, start *skeinv1.AttachStart, tty bool) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	var (
		sizes <-chan struct{}
		input <-chan []byte
	)
	if start.GetStdin() {
		input = readInput(ctx, s.Stdin)
	}
	if tty {
		start.Size = terminalSize(s)
		sizes = output.NotifyResize(ctx)
		if start.GetStdin() {
			oldState, err := term.MakeRaw(int(s.Stdin.Fd()))
			if err != nil {
				return fmt.Errorf("set terminal to raw mode: %w", err)
			}
			defer term.Restore(int(s.Stdin.Fd()), oldState) //nolint:errcheck // best effort
			input = watchDetach(ctx, input, func() { cancel(errDetached) })
		}
	}
	stream, err := cluster.Attach(ctx)
	if err != nil {
		return err
	}
	defer func() { _ = stream.Close() }() // Receive reports any error
	err = stream.Send(&skeinv1.AttachRequest{Message: &skeinv1.AttachRequest_Start{Start: start}})
	if err != nil && !errors.Is(err, io.EOF) {
		return err
	}
	if tty && start.GetStdin() {
		fmt.Fprint(s.Stderr, "If you don't see a prompt, press Enter. Press Ctrl-P Ctrl-Q to detach.\r\n")
	}
	go sendExec(ctx, s, attachStream{stream}, input, sizes)
	err = receiveExec(s, attachStream{stream})
	if errors.Is(context.Cause(ctx), errDetached) {
		fmt.Fprint(s.Stderr, "\r\ndetached; the container is still running\r\n")
		return nil
	}
	return err
}

// The key sequence that detaches from a container: Ctrl-P, Ctrl-Q.
const (
	detachFirst  = 0x10
	detachSecond = 0x11
)

// watchDetach forwards input until it reads the detach sequence, and then calls detach. It buffers
// the first key of the sequence until the next key arrives.
func watchDetach(ctx context.Context, from <-chan []byte, detach func()) <-chan []byte {
	to := make(chan []byte)
	go func() {
		defer close(to)
		pending := false
		for {
			var chunk []byte
			select {
			case next, ok := <-from:
				if !ok {
					return
				}
				chunk = next
			case <-ctx.Done():
				return
			}
			var out []byte
			for _, key := range chunk {
				switch {
				case pending && key == detachSecond:
					detach()
					return
				case pending:
					out = append(out, detachFirst)
					pending = key == detachFirst
					if !pending {
						out = append(out, key)
					}
				case key == detachFirst:
					pending = true
				default:
					out = append(out, key)
				}
			}
			if len(out) == 0 {
				continue
			}
			select {
			case to <- out:
			case <-ctx.Done():
				return
			}
		}
	}()
	return to
}
