package cli

import (
	"cmp"
	"context"
	"errors"
	"io"
	"strconv"
	"strings"
	"time"

	"connectrpc.com/connect/v2"
	"github.com/urfave/cli/v2"
	"golang.org/x/sync/errgroup"
	"golang.org/x/term"

	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

const (
	defaultWait = "2m"
	unbounded   = 7 * 24 * time.Hour // what "--timeout 0" asks of the server
	// lateBy is how much longer than promised we wait for the server's own
	// verdict on a deadline before we give ours.
	lateBy     = 5 * time.Second
	firstPause = 100 * time.Millisecond
	lastPause  = 2 * time.Second
)

func waitFlags() []cli.Flag {
	return []cli.Flag{
		&cli.BoolFlag{Name: "no-wait", Usage: "return once the change is accepted"},
		&cli.StringFlag{Name: "timeout", Value: defaultWait, Usage: "give up waiting after `DURATION`; 0: never"},
		&cli.BoolFlag{Name: "quiet", Aliases: []string{"q"}, Usage: "no progress, only the outcome"},
	}
}

// waiting is how a command waits for what it changed.
type waiting struct {
	session  *session
	cluster  *cluster
	progress *progress
	timeout  time.Duration
	off      bool
	scaled   bool   // only numbers of Pods were changed
	gone     bool   // what is waited for was deleted
	asks     bool   // the change is made by whoever answers: without an answer there is none
	undo     string // what takes the change back, and what that does; may be empty

	namespaces map[string]string // of what is waited for, where that is told
}

// here has the commands in a text about something that is waited for lead to its namespace.
func (w *waiting) here(subject, text string) string {
	return w.session.inNamespace(cmp.Or(w.namespaces[subject], w.cluster.namespace), text)
}

func (s *session) newWaiting(c *cli.Context, cluster *cluster) (*waiting, error) {
	timeout, err := parseDuration("--timeout", cmp.Or(c.String("timeout"), defaultWait))
	if err != nil {
		return nil, err
	}
	if timeout == 0 {
		timeout = unbounded
	}
	w := io.Discard
	if !c.Bool("quiet") {
		w = s.stderr
	}
	return &waiting{
		session: s, cluster: cluster, timeout: timeout, off: c.Bool("no-wait") || c.Bool("dry-run"), scaled: c.Command.Name == "scale",
		progress: newProgress(w, s.errTTY && !c.Bool("quiet"), s.columns),
	}, nil
}

// columns is how wide the terminal is, or 80.
func (s *session) columns() int {
	for _, file := range []int{int(s.outFile.Fd()), int(s.stdin.Fd())} {
		if columns, _, err := term.GetSize(file); err == nil && columns > 0 {
			return columns
		}
	}
	return 80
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

// each calls wait for the indexes from 0 to n-1, at most maxWaits at a time, and returns the
// results. All waits share one timeout.
func (w *waiting) each(n int, wait func(i int, deadline time.Time) error) []error {
	errs := make([]error, n)
	deadline := w.session.now().Add(w.timeout)
	var group errgroup.Group
	group.SetLimit(maxWaits)
	for i := range n {
		group.Go(func() error {
			own := deadline
			if i >= maxWaits {
				own = own.Add(min(max(w.session.now().Add(lastCheck).Sub(deadline), 0), maxOverrun))
			}
			errs[i] = wait(i, own)
			return nil
		})
	}
	_ = group.Wait() // the errors are in errs
	return errs
}

// all waits for every awaitable object, and returns all failures together.
func (w *waiting) all(ctx context.Context, objects []*skeinv1.Applied, gone bool) error {
	if w.off {
		return nil
	}
	w.namespaces, w.gone = map[string]string{}, gone
	var awaited []*skeinv1.Applied
	for _, object := range objects {
		w.namespaces[shown(object.GetObject())] = object.GetObject().GetNamespace()
		if object.GetAwaitable() {
			awaited = append(awaited, object)
		}
	}
	return joinFailures(w.each(len(awaited), func(i int, deadline time.Time) error {
		object := awaited[i]
		return w.follow(ctx, shown(object.GetObject()), deadline, func(ctx context.Context, left time.Duration) (awaitStream, error) {
			return w.cluster.Await(ctx, &skeinv1.AwaitRequest{
				Object: object.GetObject(), Generation: object.GetGeneration(), Gone: gone, TimeoutMs: left.Milliseconds(), Scaled: w.scaled, Uid: object.GetUid(),
			})
		})
	}))
}

// next is how to see how far it is what is no longer waited for.
func (w *waiting) next(subject string) string {
	if w.gone { // and cannot be described
		return "\"skein get pods\" shows what is still being stopped"
	}
	if w.undo != "" {
		return "\"skein describe " + subject + "\" shows how far it is; " + w.undo
	}
	return "skein describe " + subject
}

// awaitStream is what Await and Drain answer with.
type awaitStream interface {
	Receive() (*skeinv1.AwaitResponse, error)
	Close() error
}

// A heardStream notes that somebody has answered.
type heardStream struct {
	awaitStream
	heard *bool
}

func (h heardStream) Receive() (*skeinv1.AwaitResponse, error) {
	message, err := h.awaitStream.Receive()
	*h.heard = *h.heard || err == nil
	return message, err
}

// follow shows one stream of progress until its outcome. The change is made
// already, or by the first answer: a leader that goes away in between only means to ask again.
func (w *waiting) follow(ctx context.Context, subject string, deadline time.Time, open func(context.Context, time.Duration) (awaitStream, error)) error {
	last := ""
	defer func() { w.progress.done(subject, last) }()
	ctx, cancel := context.WithDeadlineCause(ctx, deadline.Add(lateBy), errLate)
	defer cancel()
	made := !w.asks
	for pause := firstPause; ; pause = min(2*pause, lastPause) {
		stream, err := open(ctx, max(time.Millisecond, deadline.Sub(w.session.now())))
		if err == nil {
			var outcome *skeinv1.AwaitResponse
			if outcome, err = w.show(subject, heardStream{stream, &made}); outcome != nil {
				last, outcome.Hint = outcome.GetSummary(), w.here(subject, outcome.GetHint())
				return verdict(subject, outcome)
			}
			if err == nil {
				err = &unreachableError{failure: failure{message: "the answer ended early"}}
			}
		}
		if ctx.Err() != nil && !made {
			code := exitCancelled
			if errors.Is(context.Cause(ctx), errLate) {
				code = exitNoLeader
			}
			return &failure{message: "no longer asking for " + subject + ": no leader has taken the request", hint: `see which machines are missing with "skein status"`, code: code}
		}
		if errors.Is(context.Cause(ctx), errLate) {
			return &failure{message: subject + ": accepted, but there was no word of it by the deadline", hint: "skein status", code: exitNotConverged}
		}
		if ctx.Err() != nil {
			return &failure{message: "no longer waiting for " + subject + "; the change itself goes on", hint: w.here(subject, w.next(subject)), code: exitCancelled}
		}
		switch {
		case made && connect.CodeOf(err) == connect.CodeResourceExhausted && w.session.now().Before(deadline):
			// Other commands of this user hold the node's streams.
			w.progress.tell(subject, "waiting for a free connection: "+explain(err).message, "waiting for a connection")
		case passing(err):
			w.progress.tell(subject, "waiting for a leader: "+explain(err).message, "waiting for a leader")
		default:
			return err
		}
		if !sleep(ctx, pause) {
			continue // and say why above
		}
	}
}

var errLate = errors.New("deadline is over")

// show tells each message and returns the one that holds the outcome.
func (w *waiting) show(subject string, stream awaitStream) (*skeinv1.AwaitResponse, error) {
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
			w.progress.pulling(subject, pulls)
			continue
		}
		if message.GetDone() {
			w.progress.tell(subject, w.here(subject, message.GetLine()), "")
			return message, nil
		}
		w.progress.tell(subject, w.here(subject, message.GetLine()), message.GetSummary())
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
	return &failure{message: message, hint: outcome.GetHint(), code: int(outcome.GetExitCode())}
}

// passing says whether an error may be over in a moment: nobody answered, or
// there was no leader. Not asked once our own context has ended.
func passing(err error) bool {
	var gone *unreachableError
	if errors.As(err, &gone) {
		return true
	}
	var answer *connect.Error
	if !errors.As(err, &answer) {
		return false
	}
	// Cancelled, and not by us: it led the cluster, and does no longer.
	return answer.Code() == connect.CodeUnavailable || answer.Code() == connect.CodeCanceled
}

// sleep reports whether it slept the whole time.
func sleep(ctx context.Context, d time.Duration) bool {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-ctx.Done():
		return false
	case <-timer.C:
		return true
	}
}

// parseDuration reads 90s, 5m, 2h30m, and days: 30d. How long to wait may be a bare
// number of seconds.
func parseDuration(flag, text string) (time.Duration, error) {
	if text == "" || text == "0" {
		return 0, nil
	}
	if _, err := strconv.ParseUint(text, 10, 32); err == nil && flag == "--timeout" {
		text += "s"
	}
	d, err := time.ParseDuration(text)
	if days, ok := strings.CutSuffix(text, "d"); ok {
		if d, err = time.ParseDuration(days + "h"); err == nil {
			d *= 24
		}
	}
	if err != nil || d < 0 {
		return 0, usageError("", "%s %q is no duration: want 30s, 5m, 2h or 7d", flag, text)
	}
	return d, nil
}
