package podapi

import (
	"bytes"
	"context"
	"io"
	"time"

	"k8s.io/cri-streaming/pkg/streaming/remotecommand"

	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

const (
	// chunkSize is the maximum amount of input in one message to a node.
	chunkSize = 32 << 10
	// firstSizeTimeout is how long a command's start waits for the size of the client's terminal.
	// Many programs read the size only once.
	firstSizeTimeout = 200 * time.Millisecond
)

// A terminal presents a client's streams as the messages of skein's Exec call.
type terminal struct {
	input          chan *skeinv1.ExecRequest
	done           <-chan struct{}
	stdout, stderr io.Writer             // nil if the client did not request the stream
	size           *skeinv1.TerminalSize // initial size; nil if unknown
	exitCode       int
}

// newTerminal reads the client's input until ctx is done.
func newTerminal(ctx context.Context, opts remotecommand.Options, stdin io.Reader, stdout, stderr io.Writer, sizes <-chan remotecommand.TerminalSize) *terminal {
	t := &terminal{input: make(chan *skeinv1.ExecRequest), done: ctx.Done(), stdout: stdout, stderr: stderr}
	if opts.Stdin {
		go t.readStdin(stdin)
	}
	if sizes == nil {
		return t
	}
	if opts.TTY {
		select {
		case size, ok := <-sizes:
			if ok {
				t.size = terminalSize(size)
			}
		case <-time.After(firstSizeTimeout):
		}
	}
	go func() {
		for size := range sizes {
			t.put(&skeinv1.ExecRequest{Message: &skeinv1.ExecRequest_Resize{Resize: terminalSize(size)}})
		}
	}()
	return t
}

func terminalSize(size remotecommand.TerminalSize) *skeinv1.TerminalSize {
	return &skeinv1.TerminalSize{Columns: uint32(size.Width), Rows: uint32(size.Height)}
}

// readStdin reads to the end even after the command has exited, because an unread stream blocks the
// whole connection.
func (t *terminal) readStdin(stdin io.Reader) {
	buffer := make([]byte, chunkSize)
	for {
		n, err := stdin.Read(buffer)
		if n > 0 {
			t.put(&skeinv1.ExecRequest{Message: &skeinv1.ExecRequest_Stdin{Stdin: bytes.Clone(buffer[:n])}})
		}
		if err != nil {
			t.put(&skeinv1.ExecRequest{Message: &skeinv1.ExecRequest_StdinClosed{StdinClosed: true}})
			return
		}
	}
}

func (t *terminal) put(msg *skeinv1.ExecRequest) {
	select {
	case t.input <- msg:
	case <-t.done:
	}
}

// Receive returns the client's next input.
func (t *terminal) Receive() (*skeinv1.ExecRequest, error) {
	select {
	case msg := <-t.input:
		return msg, nil
	case <-t.done:
		return nil, context.Canceled
	}
}

// Send writes output to the client, or records the exit code.
func (t *terminal) Send(msg *skeinv1.ExecResponse) (err error) {
	switch m := msg.GetMessage().(type) {
	case *skeinv1.ExecResponse_Stdout:
		if t.stdout != nil {
			_, err = t.stdout.Write(m.Stdout)
		}
	case *skeinv1.ExecResponse_Stderr:
		if t.stderr != nil {
			_, err = t.stderr.Write(m.Stderr)
		}
	case *skeinv1.ExecResponse_ExitCode:
		t.exitCode = int(m.ExitCode)
	}
	return err
}

// An attachedTerminal presents a client's streams as the messages of skein's Attach call.
type attachedTerminal struct{ *terminal }

// Receive returns the client's next input.
func (t attachedTerminal) Receive() (*skeinv1.AttachRequest, error) {
	msg, err := t.terminal.Receive()
	return &skeinv1.AttachRequest{Message: &skeinv1.AttachRequest_Input{Input: msg}}, err
}
