package cli

import (
	"cmp"
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"strings"

	"connectrpc.com/connect/v2"
	"github.com/urfave/cli/v2"
	"golang.org/x/term"

	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func (s *session) execCommand() *cli.Command {
	return &cli.Command{
		Name:      "exec",
		Category:  groupInside,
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
		Action: s.exec,
	}
}

func (s *session) exec(c *cli.Context) error {
	switch {
	case !c.Args().Present():
		return missing(c, "a Pod")
	case c.NArg() > 1:
		return tooMany(c, c.Args().Get(1))
	case len(s.trailing) == 0:
		return missing(c, "a command")
	}
	if c.IsSet("index") && c.Int("index") < 1 {
		return usageError("", "--index %d: they count from 1", c.Int("index"))
	}
	variables, err := parseEnv(c.StringSlice("env"))
	if err != nil {
		return err
	}
	cluster, err := s.connect(c)
	if err != nil {
		return err
	}
	name := c.Args().First()
	s.enterProject(c, cluster, name)
	start := &skeinv1.ExecStart{
		Pod: &skeinv1.ObjectRef{Kind: "pod", Namespace: cluster.namespace, Name: name}, Container: c.String("container"),
		Command: s.trailing, Stdin: c.Bool("stdin"), Tty: c.Bool("tty"),
		User: c.String("user"), Workdir: c.String("workdir"), Index: int32(c.Int("index")), //nolint:gosec // the server says how many there are
	}
	s.composeExec(c, cluster, name, start)
	for _, one := range variables {
		start.Env = append(start.Env, one.Name+"="+one.Value)
	}
	if start.GetTty() && start.GetStdin() && !s.inTTY {
		fmt.Fprintln(s.stderr, "warning: standard input is no terminal; going on without one")
		start.Tty = false
	}
	// Most often it is a Pod, and asking first would take a tenth of the time. But what was read
	// from standard input cannot be sent twice.
	if strings.Contains(name, "/") || start.GetStdin() || start.GetTty() {
		ref, container := cluster.containerRef(c.Context, cluster.namespace, name)
		start.Pod, start.Container = ref, cmp.Or(start.GetContainer(), container)
		return s.meantName(c, cluster, s.runExec(c.Context, cluster, start), name)
	}
	err = s.runExec(c.Context, cluster, start)
	if connect.CodeOf(err) == connect.CodeNotFound {
		if other, container := cluster.containerRef(c.Context, cluster.namespace, name); other.GetKind() != start.GetPod().GetKind() {
			start.Pod, start.Container = other, cmp.Or(start.GetContainer(), container)
			err = s.runExec(c.Context, cluster, start)
		}
	}
	return s.meantName(c, cluster, err, name)
}

// terminalSize returns nil where there is no terminal.
func (s *session) terminalSize() *skeinv1.TerminalSize {
	for _, file := range []*os.File{s.outFile, s.stdin} {
		if columns, rows, err := term.GetSize(int(file.Fd())); err == nil && columns > 0 {
			return &skeinv1.TerminalSize{Columns: uint32(columns), Rows: uint32(rows)}
		}
	}
	return nil
}

func (s *session) runExec(ctx context.Context, cluster *cluster, start *skeinv1.ExecStart) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var sizes <-chan struct{}
	if start.GetTty() {
		start.Size = s.terminalSize()
		if name := os.Getenv("TERM"); name != "" {
			start.Env = append([]string{"TERM=" + name}, start.GetEnv()...)
		}
		sizes = resized(ctx)
		if start.GetStdin() {
			// From here on Ctrl-C is a letter for the program, no signal for us.
			before, err := term.MakeRaw(int(s.stdin.Fd()))
			if err != nil {
				return fmt.Errorf("prepare the terminal: %w", err)
			}
			defer term.Restore(int(s.stdin.Fd()), before) //nolint:errcheck // nothing is left to do about it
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
		input = readInput(ctx, s.stdin)
	}
	go s.sendExec(ctx, stream, input, sizes)
	return s.receiveExec(stream)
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
func (s *session) sendExec(ctx context.Context, stream execStream, input <-chan []byte, sizes <-chan struct{}) {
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
			size := s.terminalSize()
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

func (s *session) receiveExec(stream execStream) error {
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
			_, err = s.stdout.Write(message.Stdout)
		case *skeinv1.ExecResponse_Stderr:
			_, err = s.stderr.Write(message.Stderr)
		case *skeinv1.ExecResponse_ExitCode:
			if message.ExitCode == 0 {
				return nil
			}
			return exitStatus(message.ExitCode)
		}
		if err != nil {
			return fmt.Errorf("print: %w", err)
		}
	}
}

// lostProgram says that nobody hears a program any more, by an exit code that few programs
// have.
func lostProgram() *failure {
	return &failure{message: "the connection was lost before the program ended; it may still be running", hint: "see the machines with \"skein node ls\"", code: exitLost}
}

// brokeOff tells a connection that broke in the middle from one that was never made.
func brokeOff(err error) error {
	var (
		gone    *unreachableError
		dialled *net.OpError
		trust   *tls.CertificateVerificationError
	)
	if !errors.As(err, &gone) || errors.As(err, &dialled) && dialled.Op == "dial" || errors.As(err, &trust) {
		return err
	}
	return lostProgram()
}

// containerNames asks for the containers of a Pod, the first one first.
func containerNames(ctx context.Context, cluster *cluster, ref *skeinv1.ObjectRef) ([]string, error) {
	answer, err := cluster.Get(ctx, &skeinv1.GetRequest{
		Kind: "pod", Namespace: ref.GetNamespace(), Name: ref.GetName(), Format: skeinv1.Format_FORMAT_JSON,
	})
	if err != nil {
		return nil, err
	}
	var pod struct {
		Spec struct {
			Containers []struct {
				Name string `json:"name"`
			} `json:"containers"`
		} `json:"spec"`
	}
	if err := json.Unmarshal(answer.GetDocument(), &pod); err != nil {
		return nil, fmt.Errorf("read the answer: %w", err)
	}
	var names []string
	for _, container := range pod.Spec.Containers {
		names = append(names, container.Name)
	}
	return names, nil
}
