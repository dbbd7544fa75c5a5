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

// Waiter waits for a command's changes to take effect.
type Waiter struct {
	Session     *cmdutil.Session
	Cluster     *client.Cluster
	Progress    *output.Progress
	Timeout     time.Duration
	Disabled    bool
	scaled      bool   // only replica counts changed
	restarted   bool   // the objects were restarted
	deleting    bool   // waiting for deletion
	MakesChange bool   // the wait request itself makes the change
	OmitReady   bool   // print no result for an object that is ready from the start
	Undo        string // hint on how to undo the change; may be empty
	// StatusHint replaces the hint after an interrupt, for a subject that cannot be described.
	StatusHint string
	MayCancel  bool // an interrupt may cancel the change

	namespaces map[string]string // namespace by subject, where known
}

// qualify adds subject's namespace to the commands suggested in text.
func (w *Waiter) qualify(subject, text string) string {
	return w.Session.QualifyIn(cmp.Or(w.namespaces[subject], w.Cluster.Namespace), text)
}

// Options holds the flags that control a wait.
type Options struct {
	Timeout   string // as given; empty selects the default
	Disabled  bool
	Quiet     bool
	Scaled    bool // only replica counts change
	Restarted bool // the objects are restarted
}

// ParseOptions reads the flags of a command.
func ParseOptions(c *cli.Context) Options {
	return Options{
		Timeout: c.String("timeout"), Disabled: c.Bool("no-wait") || c.Bool("dry-run"),
		Quiet: c.Bool("quiet"), Scaled: c.Command.Name == "scale", Restarted: c.Command.Name == "restart",
	}
}

// New returns a Waiter for the flags of a command.
func New(s *cmdutil.Session, c *cli.Context, cluster *client.Cluster) (*Waiter, error) {
	return ParseOptions(c).NewWaiter(s, cluster)
}

// NewWaiter fails if the timeout is invalid.
func (o Options) NewWaiter(s *cmdutil.Session, cluster *client.Cluster) (*Waiter, error) {
	timeout, err := cmdutil.ParseDuration("--timeout", cmp.Or(o.Timeout, cmdutil.DefaultWait))
	if err != nil {
		return nil, err
	}
	if timeout == 0 {
		timeout = cmdutil.NoTimeout
	}
	w := io.Discard
	if !o.Quiet {
		w = s.Redraw
	}
	return &Waiter{
		Session: s, Cluster: cluster, Timeout: timeout, Disabled: o.Disabled, scaled: o.Scaled, restarted: o.Restarted,
		Progress: output.NewProgress(w, s.ErrTTY && !o.Quiet, s.Columns),
	}, nil
}

// MaxWaits limits the number of concurrent waits. A node allows each user 256 open streams.
const MaxWaits = 100

// A wait that starts after the deadline is still given LastCheck to see whether its object is
// ready. The deadline is never extended by more than maxOverrun.
const (
	LastCheck  = time.Second
	maxOverrun = 30 * time.Second
)

// Each calls wait for the indexes from 0 to n-1, at most MaxWaits at a time, and returns the
// results. All waits share one timeout.
func (w *Waiter) Each(n int, wait func(i int, deadline time.Time) error) []error {
	errs := make([]error, n)
	deadline := w.Session.Now().Add(w.Timeout)
	var group errgroup.Group
	group.SetLimit(MaxWaits)
	for i := range n {
		group.Go(func() error {
			itemDeadline := deadline
			if i >= MaxWaits {
				itemDeadline = itemDeadline.Add(min(max(w.Session.Now().Add(LastCheck).Sub(deadline), 0), maxOverrun))
			}
			errs[i] = wait(i, itemDeadline)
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
	w.namespaces = map[string]string{}
	w.deleting = gone
	var awaited []*skeinv1.Applied
	for _, object := range objects {
		w.namespaces[resource.FormatRef(object.GetObject())] = object.GetObject().GetNamespace()
		if object.GetAwaitable() {
			awaited = append(awaited, object)
		}
	}
	return clierr.Join(w.Each(len(awaited), func(i int, deadline time.Time) error {
		object := awaited[i]
		return w.Follow(ctx, resource.FormatRef(object.GetObject()), deadline, func(ctx context.Context, remaining time.Duration) (AwaitStream, error) {
			return w.Cluster.Await(ctx, &skeinv1.AwaitRequest{
				Object: object.GetObject(), Generation: object.GetGeneration(), Gone: gone, TimeoutMs: remaining.Milliseconds(), Scaled: w.scaled, Uid: object.GetUid(),
				Restarted: w.restarted,
			})
		})
	}))
}

// interruptHint returns a hint on how to check on subject after the wait was interrupted.
func (w *Waiter) interruptHint(subject string) string {
	if w.StatusHint != "" {
		return w.StatusHint
	}
	if w.deleting { // a deleted object cannot be described
		return `run "skein get pods" to see which Pods are still terminating`
	}
	if w.Undo != "" {
		return "run \"skein describe " + subject + `" to see the progress; ` + w.Undo
	}
	return "skein describe " + subject
}

// interrupted returns the error for a wait that the user has ended.
func (w *Waiter) interrupted(subject string) error {
	effect := "the change continues in the background"
	if w.MayCancel {
		effect = "that may have canceled the change"
	}
	return &clierr.Failure{Message: "stopped waiting for " + subject + "; " + effect, Hint: w.qualify(subject, w.interruptHint(subject)), Code: clierr.ExitCanceled}
}

// AwaitStream is the response stream of Await and Drain.
type AwaitStream interface {
	Receive() (*skeinv1.AwaitResponse, error)
	Close() error
}

// trackingStream records whether any message was received.
type trackingStream struct {
	AwaitStream
	received *bool
}

func (h trackingStream) Receive() (*skeinv1.AwaitResponse, error) {
	message, err := h.AwaitStream.Receive()
	*h.received = *h.received || err == nil
	return message, err
}

// Follow shows a progress stream until the stream reports an outcome. If the leader is lost, Follow
// simply retries. That is safe because the change was made either before the call or before the
// first response.
func (w *Waiter) Follow(ctx context.Context, subject string, deadline time.Time, open func(context.Context, time.Duration) (AwaitStream, error)) error {
	last := ""
	defer func() { w.Progress.Done(subject, last) }()
	ctx, cancel := context.WithDeadlineCause(ctx, deadline.Add(cmdutil.WaitGrace), ErrTimeout)
	defer cancel()
	accepted := !w.MakesChange
	for backoff := cmdutil.InitialBackoff; ; backoff = min(2*backoff, cmdutil.MaxBackoff) {
		stream, err := open(ctx, max(time.Millisecond, deadline.Sub(w.Session.Now())))
		if err == nil {
			var outcome *skeinv1.AwaitResponse
			outcome, err = w.show(subject, trackingStream{stream, &accepted})
			if outcome != nil {
				wasReady := outcome.GetExitCode() == 0 && !w.Progress.HasShown(subject)
				if !wasReady || !w.OmitReady {
					last = outcome.GetSummary()
				}
				outcome.Hint = w.qualify(subject, outcome.GetHint())
				return verdict(subject, outcome)
			}
			if err == nil {
				err = &client.UnreachableError{Failure: clierr.Failure{Message: "the response ended unexpectedly"}}
			}
		}
		if ctx.Err() != nil && !accepted {
			code := clierr.ExitCanceled
			if errors.Is(context.Cause(ctx), ErrTimeout) {
				code = clierr.ExitNoLeader
			}
			return &clierr.Failure{Message: "gave up on " + subject + ": no leader accepted the request", Hint: `run "skein status" to see which nodes are down`, Code: code}
		}
		if errors.Is(context.Cause(ctx), ErrTimeout) {
			return &clierr.Failure{Message: subject + ": the change was accepted, but no status was received before the timeout", Hint: "skein status", Code: clierr.ExitNotConverged}
		}
		if ctx.Err() != nil {
			return w.interrupted(subject)
		}
		switch {
		case accepted && connect.CodeOf(err) == connect.CodeResourceExhausted && w.Session.Now().Before(deadline):
			// The user's other commands are using all of the node's streams.
			w.Progress.Update(subject, "waiting for a free connection: "+clierr.From(err).Message, "waiting for a connection")
		case client.IsTransient(err):
			w.Progress.Update(subject, "waiting for a leader: "+clierr.From(err).Message, "waiting for a leader")
		default:
			return err
		}
		if !client.Sleep(ctx, backoff) {
			continue // the checks above report why
		}
	}
}

var ErrTimeout = errors.New("timed out")

// show displays each message and returns the one with the outcome.
func (w *Waiter) show(subject string, stream AwaitStream) (*skeinv1.AwaitResponse, error) {
	defer func() { _ = stream.Close() }() // Receive reports any error
	for {
		message, err := stream.Receive()
		if errors.Is(err, io.EOF) {
			return nil, nil
		}
		if err != nil {
			return nil, err
		}
		if transfer := message.GetTransfer(); transfer != "" {
			w.Progress.UpdateLive(subject, transfer)
			continue
		}
		if pulls := message.GetPulls(); len(pulls) > 0 || message.GetLine() == "" && message.GetSummary() == "" && !message.GetDone() {
			w.Progress.UpdatePulls(subject, pulls)
			continue
		}
		if message.GetDone() {
			w.Progress.Update(subject, w.qualify(subject, message.GetLine()), "")
			return message, nil
		}
		w.Progress.Update(subject, w.qualify(subject, message.GetLine()), message.GetSummary())
	}
}

func verdict(subject string, outcome *skeinv1.AwaitResponse) error {
	if outcome.GetExitCode() == 0 {
		return nil
	}
	message := outcome.GetError()
	if message == "" {
		message = subject + " did not reach the desired state"
	} else if !strings.Contains(message, subject) {
		message = subject + ": " + message
	}
	return &clierr.Failure{Message: message, Hint: outcome.GetHint(), Code: int(outcome.GetExitCode())}
}

// UntilAccepted waits only for the first response. The server sends it after it has stored the
// request.
func UntilAccepted(ctx context.Context, s *cmdutil.Session, subject, action string, wait *Waiter, open func(context.Context, time.Duration) (AwaitStream, error)) error {
	stream, err := open(ctx, wait.Timeout)
	if err != nil {
		return err
	}
	defer func() { _ = stream.Close() }() // Receive reports any error
	message, err := stream.Receive()
	if err != nil {
		return err
	}
	if message.GetDone() && message.GetExitCode() != 0 {
		return verdict(subject, message)
	}
	fmt.Fprintf(s.Text(), "%s %s\n", subject, action)
	return nil
}
