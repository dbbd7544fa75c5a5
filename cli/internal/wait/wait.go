// Package wait waits for changes to take effect and reconnects streams that break.
package wait

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"connectrpc.com/connect/v2"
	"github.com/urfave/cli/v2"
	"golang.org/x/sync/errgroup"

	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/output"
	"github.com/skein-dev/skein/cli/internal/resource"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// Waiter is how a command waits for what it changed.
type Waiter struct {
	Session  *cmdutil.Session
	Cluster  *client.Cluster
	Progress *output.Progress
	Timeout  time.Duration
	Disabled bool
	scaled   bool   // only numbers of Pods were changed
	gone     bool   // what is waited for was deleted
	Asks     bool   // the change is made by whoever answers: without an answer there is none
	Undo     string // what takes the change back, and what that does; may be empty

	namespaces map[string]string // of what is waited for, where that is told
}

// here has the commands in a text about something that is waited for lead to its namespace.
func (w *Waiter) here(subject, text string) string {
	return w.Session.QualifyIn(cmp.Or(w.namespaces[subject], w.Cluster.Namespace), text)
}

func New(s *cmdutil.Session, c *cli.Context, cluster *client.Cluster) (*Waiter, error) {
	timeout, err := cmdutil.ParseDuration("--timeout", cmp.Or(c.String("timeout"), cmdutil.DefaultWait))
	if err != nil {
		return nil, err
	}
	if timeout == 0 {
		timeout = cmdutil.NoTimeout
	}
	w := io.Discard
	if !c.Bool("quiet") {
		w = s.Stderr
	}
	return &Waiter{
		Session: s, Cluster: cluster, Timeout: timeout, Disabled: c.Bool("no-wait") || c.Bool("dry-run"), scaled: c.Command.Name == "scale",
		Progress: output.NewProgress(w, s.ErrTTY && !c.Bool("quiet"), s.Columns),
	}, nil
}

// maxWaits is how many objects one command waits for at a time. A node allows each user 256 open
// streams.
const maxWaits = 100

// A wait that gets its turn after the deadline still has lastCheck to see whether its object is
// ready, unless the deadline has passed by maxOverrun.
const (
	lastCheck  = time.Second
	maxOverrun = 30 * time.Second
)

// Each calls wait for the indexes from 0 to n-1, at most maxWaits at a time, and returns the
// results. All waits share one timeout.
func (w *Waiter) Each(n int, wait func(i int, deadline time.Time) error) []error {
	errs := make([]error, n)
	deadline := w.Session.Now().Add(w.Timeout)
	var group errgroup.Group
	group.SetLimit(maxWaits)
	for i := range n {
		group.Go(func() error {
			own := deadline
			if i >= maxWaits {
				own = own.Add(min(max(w.Session.Now().Add(lastCheck).Sub(deadline), 0), maxOverrun))
			}
			errs[i] = wait(i, own)
			return nil
		})
	}
	_ = group.Wait() // the errors are in errs
	return errs
}

// All waits for every awaitable object, and returns all failures together.
func (w *Waiter) All(ctx context.Context, objects []*skeinv1.Applied, gone bool) error {
	if w.Disabled {
		return nil
	}
	w.namespaces, w.gone = map[string]string{}, gone
	var awaited []*skeinv1.Applied
	for _, object := range objects {
		w.namespaces[resource.FormatRef(object.GetObject())] = object.GetObject().GetNamespace()
		if object.GetAwaitable() {
			awaited = append(awaited, object)
		}
	}
	return clierr.Join(w.Each(len(awaited), func(i int, deadline time.Time) error {
		object := awaited[i]
		return w.Follow(ctx, resource.FormatRef(object.GetObject()), deadline, func(ctx context.Context, left time.Duration) (AwaitStream, error) {
			return w.Cluster.Await(ctx, &skeinv1.AwaitRequest{
				Object: object.GetObject(), Generation: object.GetGeneration(), Gone: gone, TimeoutMs: left.Milliseconds(), Scaled: w.scaled, Uid: object.GetUid(),
			})
		})
	}))
}

// next is how to see how far it is what is no longer waited for.
func (w *Waiter) next(subject string) string {
	if w.gone { // and cannot be described
		return "\"skein get pods\" shows what is still being stopped"
	}
	if w.Undo != "" {
		return "\"skein describe " + subject + "\" shows how far it is; " + w.Undo
	}
	return "skein describe " + subject
}

// AwaitStream is what Await and Drain answer with.
type AwaitStream interface {
	Receive() (*skeinv1.AwaitResponse, error)
	Close() error
}

// A heardStream notes that somebody has answered.
type heardStream struct {
	AwaitStream
	heard *bool
}

func (h heardStream) Receive() (*skeinv1.AwaitResponse, error) {
	message, err := h.AwaitStream.Receive()
	*h.heard = *h.heard || err == nil
	return message, err
}

// Follow shows one stream of progress until its outcome. The change is made
// already, or by the first answer: a leader that goes away in between only means to ask again.
func (w *Waiter) Follow(ctx context.Context, subject string, deadline time.Time, open func(context.Context, time.Duration) (AwaitStream, error)) error {
	last := ""
	defer func() { w.Progress.Done(subject, last) }()
	ctx, cancel := context.WithDeadlineCause(ctx, deadline.Add(cmdutil.WaitGrace), ErrTimeout)
	defer cancel()
	made := !w.Asks
	for pause := cmdutil.InitialBackoff; ; pause = min(2*pause, cmdutil.MaxBackoff) {
		stream, err := open(ctx, max(time.Millisecond, deadline.Sub(w.Session.Now())))
		if err == nil {
			var outcome *skeinv1.AwaitResponse
			if outcome, err = w.show(subject, heardStream{stream, &made}); outcome != nil {
				last, outcome.Hint = outcome.GetSummary(), w.here(subject, outcome.GetHint())
				return verdict(subject, outcome)
			}
			if err == nil {
				err = &client.UnreachableError{Failure: clierr.Failure{Message: "the answer ended early"}}
			}
		}
		if ctx.Err() != nil && !made {
			code := clierr.ExitCanceled
			if errors.Is(context.Cause(ctx), ErrTimeout) {
				code = clierr.ExitNoLeader
			}
			return &clierr.Failure{Message: "no longer asking for " + subject + ": no leader has taken the request", Hint: `see which machines are missing with "skein status"`, Code: code}
		}
		if errors.Is(context.Cause(ctx), ErrTimeout) {
			return &clierr.Failure{Message: subject + ": accepted, but there was no word of it by the deadline", Hint: "skein status", Code: clierr.ExitNotConverged}
		}
		if ctx.Err() != nil {
			return &clierr.Failure{Message: "no longer waiting for " + subject + "; the change itself goes on", Hint: w.here(subject, w.next(subject)), Code: clierr.ExitCanceled}
		}
		switch {
		case made && connect.CodeOf(err) == connect.CodeResourceExhausted && w.Session.Now().Before(deadline):
			// Other commands of this user hold the node's streams.
			w.Progress.Update(subject, "waiting for a free connection: "+clierr.From(err).Message, "waiting for a connection")
		case client.IsTransient(err):
			w.Progress.Update(subject, "waiting for a leader: "+clierr.From(err).Message, "waiting for a leader")
		default:
			return err
		}
		if !client.Sleep(ctx, pause) {
			continue // and say why above
		}
	}
}

var ErrTimeout = errors.New("deadline is over")

// show tells each message and returns the one that holds the outcome.
func (w *Waiter) show(subject string, stream AwaitStream) (*skeinv1.AwaitResponse, error) {
	defer func() { _ = stream.Close() }() // what matters was said by Receive
	for {
		message, err := stream.Receive()
		if errors.Is(err, io.EOF) {
			return nil, nil
		}
		if err != nil {
			return nil, err
		}
		if pulls := message.GetPulls(); len(pulls) > 0 || message.GetLine() == "" && message.GetSummary() == "" && !message.GetDone() {
			w.Progress.UpdatePulls(subject, pulls)
			continue
		}
		if message.GetDone() {
			w.Progress.Update(subject, w.here(subject, message.GetLine()), "")
			return message, nil
		}
		w.Progress.Update(subject, w.here(subject, message.GetLine()), message.GetSummary())
	}
}

func verdict(subject string, outcome *skeinv1.AwaitResponse) error {
	if outcome.GetExitCode() == 0 {
		return nil
	}
	message := outcome.GetError()
	if message == "" {
		message = subject + " did not become as wanted"
	} else if !strings.Contains(message, subject) {
		message = subject + ": " + message
	}
	return &clierr.Failure{Message: message, Hint: outcome.GetHint(), Code: int(outcome.GetExitCode())}
}

// UntilAccepted stays until the first word: by then what is asked for is written down.
func UntilAccepted(ctx context.Context, s *cmdutil.Session, subject, doing string, wait *Waiter, open func(context.Context, time.Duration) (AwaitStream, error)) error {
	stream, err := open(ctx, wait.Timeout)
	if err != nil {
		return err
	}
	defer func() { _ = stream.Close() }() // what matters was said by Receive
	message, err := stream.Receive()
	if err != nil {
		return err
	}
	if message.GetDone() && message.GetExitCode() != 0 {
		return verdict(subject, message)
	}
	fmt.Fprintf(s.Stdout, "%s %s\n", subject, doing)
	return nil
}
