package podapi

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	protocol "k8s.io/apimachinery/pkg/util/remotecommand"
	"k8s.io/cri-streaming/pkg/streaming/remotecommand"
	"k8s.io/streaming/pkg/httpstream"
	"k8s.io/streaming/pkg/httpstream/wsstream"
	utilexec "k8s.io/utils/exec"

	"github.com/skein-dev/skein/agent/api/kube/resource"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// A command is an exec or attach request.
type command struct {
	remotecommand.Options
	pod       *corev1.Pod
	container string
}

func (s *server) exec(w http.ResponseWriter, r *http.Request, req resource.Request) error {
	c, err := s.parseCommand(r, req)
	if err != nil {
		return err
	}
	args := r.URL.Query()["command"]
	if len(args) == 0 {
		return badRequest("you must specify at least one command for the container")
	}
	c.serve(w, r, func(ctx context.Context, t *terminal) error {
		start := &skeinv1.ExecStart{Container: c.container, Command: args, Stdin: c.Stdin, Tty: c.TTY, Size: t.size}
		if err := s.RelayExec(ctx, c.pod, &skeinv1.ExecRequest{Message: &skeinv1.ExecRequest_Start{Start: start}}, t); err != nil {
			return s.ErrorWithHint(ctx, err)
		}
		if t.exitCode != 0 {
			return utilexec.CodeExitError{Err: fmt.Errorf("exit code %d", t.exitCode), Code: t.exitCode}
		}
		return nil
	})
	return nil
}

// attach reports success whatever the container's exit code is, as Kubernetes does.
func (s *server) attach(w http.ResponseWriter, r *http.Request, req resource.Request) error {
	c, err := s.parseCommand(r, req)
	if err != nil {
		return err
	}
	c.serve(w, r, func(ctx context.Context, t *terminal) error {
		start := &skeinv1.AttachStart{Container: c.container, Stdin: c.Stdin, Size: t.size}
		return s.ErrorWithHint(ctx, s.RelayAttach(ctx, c.pod, &skeinv1.AttachRequest{Message: &skeinv1.AttachRequest_Start{Start: start}}, attachedTerminal{t}))
	})
	return nil
}

func (s *server) parseCommand(r *http.Request, req resource.Request) (*command, error) {
	pod, err := s.scheduledPod(req)
	if err != nil {
		return nil, err
	}
	query := r.URL.Query()
	c := &command{pod: pod}
	if c.container, err = containerOf(pod, query); err != nil {
		return nil, err
	}
	c.Stdin = isSet(query, "stdin")
	c.Stdout = isSet(query, "stdout")
	c.TTY = isSet(query, "tty")
	c.Stderr = isSet(query, "stderr") && !c.TTY // a terminal has one output
	switch {
	case !httpstream.IsUpgradeRequest(r):
		return nil, badRequest("Upgrade request required")
	case !c.Stdin && !c.Stdout && !c.Stderr:
		return nil, badRequest("you must specify at least 1 of stdin, stdout, stderr")
	}
	return c, nil
}

// serve upgrades the connection, calls run with the client's streams, and reports run's result.
func (c *command) serve(w http.ResponseWriter, r *http.Request, run func(context.Context, *terminal) error) {
	e := executor{c, run}
	upgraded(w, r, func(w http.ResponseWriter, r *http.Request) {
		if wsstream.IsWebSocketRequestWithStreamCloseProtocol(r) {
			e.serveV5(w, r)
			return
		}
		remotecommand.ServeExec(w, r, e, c.pod.Name, string(c.pod.UID), c.container, nil, &c.Options,
			idleTimeout, streamCreationTimeout, protocol.SupportedStreamingProtocols)
	})
}

type executor struct {
	*command
	run func(context.Context, *terminal) error
}

// ExecInContainer implements remotecommand.Executor.
func (e executor) ExecInContainer(ctx context.Context, _, _, _ string, _ []string, stdin io.Reader, stdout, stderr io.WriteCloser, _ bool, sizes <-chan remotecommand.TerminalSize, _ time.Duration) error {
	return e.runWith(ctx, stdin, stdout, stderr, sizes)
}

func (e executor) runWith(ctx context.Context, stdin io.Reader, stdout, stderr io.Writer, sizes <-chan remotecommand.TerminalSize) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	return e.run(ctx, newTerminal(ctx, e.Options, stdin, stdout, stderr, sizes))
}

// serveV5 serves version 5 of the WebSocket protocol, which package remotecommand lacks. It is the
// first version in which a client can close stdin.
func (e executor) serveV5(w http.ResponseWriter, r *http.Request) {
	ifSet := func(set bool, channel wsstream.ChannelType) wsstream.ChannelType {
		if set {
			return channel
		}
		return wsstream.IgnoreChannel
	}
	conn := wsstream.NewConn(map[string]wsstream.ChannelProtocolConfig{protocol.StreamProtocolV5Name: {
		Binary: true,
		Channels: []wsstream.ChannelType{
			protocol.StreamStdIn:  ifSet(e.Stdin, wsstream.ReadChannel),
			protocol.StreamStdOut: ifSet(e.Stdout, wsstream.WriteChannel),
			protocol.StreamStdErr: ifSet(e.Stderr, wsstream.WriteChannel),
			protocol.StreamErr:    wsstream.WriteChannel,
			protocol.StreamResize: ifSet(e.TTY, wsstream.ReadChannel),
		},
	}})
	conn.SetIdleTimeout(idleTimeout)
	_, streams, err := conn.Open(w, r)
	if err != nil {
		return // Open has responded
	}
	defer func() { _ = conn.Close() }()
	// Clients take the first message, even an empty one, as the sign that the streams are ready.
	first := protocol.StreamErr
	if e.Stdout {
		first = protocol.StreamStdOut
	} else if e.Stderr {
		first = protocol.StreamStdErr
	}
	if _, err := streams[first].Write(nil); err != nil {
		return
	}
	sizes := decodeSizes(r.Context(), streams[protocol.StreamResize])
	err = e.runWith(r.Context(), streams[protocol.StreamStdIn], streams[protocol.StreamStdOut], streams[protocol.StreamStdErr], sizes)
	if status, err := json.Marshal(commandStatus(err)); err == nil {
		_, _ = streams[protocol.StreamErr].Write(status) // the client may have disconnected
	}
}

// maxSizeBytes limits the JSON of one terminal size, which the decoder buffers.
const maxSizeBytes = 4 << 10

// decodeSizes returns the terminal sizes in a stream of JSON objects.
func decodeSizes(ctx context.Context, r io.Reader) <-chan remotecommand.TerminalSize {
	sizes := make(chan remotecommand.TerminalSize)
	go func() {
		defer func() { _, _ = io.Copy(io.Discard, r) }() // an unread channel would block all others
		defer close(sizes)
		limited := &io.LimitedReader{R: r}
		for decoder := json.NewDecoder(limited); ; {
			limited.N = maxSizeBytes
			var size remotecommand.TerminalSize
			if decoder.Decode(&size) != nil {
				return
			}
			select {
			case sizes <- size:
			case <-ctx.Done():
				return
			}
		}
	}()
	return sizes
}

// commandStatus returns the last message of a command's streams.
func commandStatus(err error) metav1.Status {
	var exit utilexec.CodeExitError
	switch {
	case err == nil:
		return metav1.Status{Status: metav1.StatusSuccess}
	case errors.As(err, &exit):
		return metav1.Status{
			Status: metav1.StatusFailure, Reason: protocol.NonZeroExitCodeReason,
			Message: "command terminated with non-zero exit code: " + exit.Error(),
			Details: &metav1.StatusDetails{Causes: []metav1.StatusCause{{Type: protocol.ExitCodeCauseType, Message: strconv.Itoa(exit.Code)}}},
		}
	}
	return apierrors.NewInternalError(err).ErrStatus
}
