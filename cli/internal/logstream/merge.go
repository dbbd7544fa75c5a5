package logstream

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"sync"
	"time"

	"github.com/skein-dev/skein/cli/internal/archive"
	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/textutil"
	"github.com/skein-dev/skein/cli/internal/wait"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// Merger interleaves the log lines of several containers.
type Merger struct {
	Session    *cmdutil.Session
	W          *bufio.Writer
	Timestamps bool
	Color      bool
	Label      LogLabel
	Pods       map[string]*Source
	Lines      map[string]*Line // keyed by "pod/container"
	open       stream           // whose overlong line is partly printed
}

// A stream is the standard output or error of a container.
type stream struct {
	container string // as in Merger.Lines
	stderr    bool
}

func streamOf(message *skeinv1.LogsResponse) stream {
	return stream{message.GetPod() + "/" + message.GetContainer(), message.GetStderr()}
}

// Source holds the display state of a Pod.
type Source struct {
	color          int
	container      string // first container seen
	multiContainer bool
}

// Line holds a container's incomplete lines and its position in the log.
type Line struct {
	stdout, stderr []byte
	last           position // of the last message
	skip           position // messages to drop after resuming

	resumed bool // no message has arrived since the stream was resumed
}

// pending returns the incomplete line of a stream.
func (l *Line) pending(stderr bool) *[]byte {
	if stderr {
		return &l.stderr
	}
	return &l.stdout
}

// position is a point in a container's log: a timestamp in Unix nanoseconds, and the number of messages
// with that timestamp.
type position struct {
	at    int64
	count int
}

// isRepeated reports whether a message was received before the stream broke.
func (l *Line) isRepeated(at int64) bool {
	switch {
	case l.skip.at == 0 || at == 0:
		return false
	case at < l.skip.at:
		return true
	case at == l.skip.at && l.skip.count > 0:
		l.skip.count--
		return true
	default:
		l.skip = position{}
		return false
	}
}

// maxLineBytes limits how much of an unterminated line is buffered.
const maxLineBytes = 1 << 20

// Follow prints the log stream. In follow mode, a broken stream is resumed after the last line of
// each container.
func (m *Merger) Follow(ctx context.Context, cluster *client.Cluster, request *skeinv1.LogsRequest) error {
	read := func(ctx context.Context, alive func()) error {
		stream, err := cluster.Logs(ctx, request)
		if err != nil {
			return err
		}
		defer func() { _ = stream.Close() }() // Receive reports any error
		for {
			message, err := stream.Receive()
			if err != nil {
				return errors.Join(m.W.Flush(), err)
			}
			alive()
			for _, entry := range append(message.GetBatch(), unbatched(message)...) {
				if err := m.handle(entry); err != nil {
					return err
				}
			}
			if err := m.W.Flush(); err != nil {
				return fmt.Errorf("write output: %w", err)
			}
		}
	}
	if !request.GetFollow() {
		endSearch := m.showSearch(request)
		err := read(ctx, endSearch)
		endSearch()
		if err != nil && !archive.IsCleanEOF(err) {
			return ignoreLimit(err)
		}
		return ignoreLimit(m.finish())
	}
	err := wait.Reconnect(ctx, m.Session, func(ctx context.Context, alive func()) error {
		err := read(ctx, alive)
		if archive.IsCleanEOF(err) || errors.Is(err, errLimitReached) {
			return errAllExited
		}
		m.resume(request)
		return err
	})
	if errors.Is(err, errAllExited) {
		err = nil
	}
	return errors.Join(ignoreLimit(m.finish()), err)
}

// showSearch reports that the cluster is searching the logs, until end is called. The first match in a large
// log can take seconds.
func (m *Merger) showSearch(request *skeinv1.LogsRequest) (end func()) {
	if request.GetGrep() == "" {
		return func() {}
	}

	bar := m.Session.NewBar("logs")
	bar.Describe("searching")
	return sync.OnceFunc(bar.Clear)
}

// LimitedWriter writes at most Remaining bytes and then fails with errLimitReached.
type LimitedWriter struct {
	W         io.Writer
	Remaining int64
}

var errLimitReached = errors.New("byte limit reached")

func (l *LimitedWriter) Write(b []byte) (int, error) {
	n, err := l.W.Write(b[:min(int64(len(b)), l.Remaining)])
	l.Remaining -= int64(n)
	if err == nil && n < len(b) {
		err = errLimitReached
	}
	return n, err
}

func ignoreLimit(err error) error {
	if errors.Is(err, errLimitReached) {
		return nil
	}
	return err
}

var errAllExited = errors.New("all containers have exited")

// resume updates request to start at the earliest position that any container still needs, which is
// the oldest of their last messages. Messages that are received again are recognized by their
// timestamps and dropped.
func (m *Merger) resume(request *skeinv1.LogsRequest) {
	oldest := int64(0)
	for _, l := range m.Lines {
		l.skip = l.last
		l.resumed = l.last.at > 0
		if !l.resumed {
			continue
		}
		if oldest == 0 || l.last.at < oldest {
			oldest = l.last.at
		}
	}
	if oldest > 0 {
		const slack = time.Minute // allows for clock skew between the node and this host
		request.SinceMs = max(slack, m.Session.Now().Sub(time.Unix(0, oldest))+slack).Milliseconds()
		request.TailLines = -1
	}
}

func (m *Merger) handle(message *skeinv1.LogsResponse) error {
	if notice := message.GetNotice(); notice != "" {
		if err := m.W.Flush(); err != nil {
			return fmt.Errorf("write output: %w", err)
		}
		fmt.Fprintf(m.Session.Stderr, "note: %s\n", textutil.Sanitize(notice))
		return nil
	}
	key := streamOf(message).container
	l := m.Lines[key]
	if l == nil {
		l = &Line{}
		m.Lines[key] = l
	}
	// A resumed stream repeats the last message, unless the node no longer has it.
	if l.resumed && message.GetTimeUnixNano() > l.skip.at {
		if err := m.handle(&skeinv1.LogsResponse{Notice: "lines of pod " + message.GetPod() + " may be missing: its log was rotated or restarted while the connection was down"}); err != nil {
			return err
		}
	}
	l.resumed = false
	if l.isRepeated(message.GetTimeUnixNano()) {
		return nil
	}
	if message.GetTimeUnixNano() != l.last.at {
		l.last = position{at: message.GetTimeUnixNano()}
	}
	l.last.count++

	text := l.pending(message.GetStderr())
	*text = append(*text, message.GetLine()...)
	if message.GetPartial() && len(*text) < maxLineBytes {
		return nil
	}
	m.print(message, *text, message.GetPartial())
	*text = (*text)[:0]
	return nil
}

// unbatched returns message as a one-element slice, or nil if it is a batch.
func unbatched(message *skeinv1.LogsResponse) []*skeinv1.LogsResponse {
	if len(message.GetBatch()) > 0 {
		return nil
	}
	return []*skeinv1.LogsResponse{message}
}

// finish prints any unterminated lines.
func (m *Merger) finish() error {
	for key, l := range m.Lines {
		pod, container, _ := strings.Cut(key, "/")
		for _, stderr := range []bool{false, true} {
			if text := *l.pending(stderr); len(text) > 0 {
				m.print(&skeinv1.LogsResponse{Pod: pod, Container: container, Stderr: stderr}, text, false)
			}
		}
	}
	m.endLine()
	if err := m.W.Flush(); err != nil {
		return fmt.Errorf("write output: %w", err)
	}
	return nil
}

// palette holds the colors assigned to Pods in turn. They are readable on dark and light
// backgrounds.
var palette = []int{36, 33, 32, 35, 34, 96, 93, 92, 95, 94}

// endLine terminates a partly printed line.
func (m *Merger) endLine() {
	if m.open != (stream{}) {
		_ = m.W.WriteByte('\n') // Flush reports errors
		m.open = stream{}
	}
}

// print prints a line or, if more is set, part of a line. The next part continues the same output
// line unless another stream has written in between.
func (m *Merger) print(message *skeinv1.LogsResponse, text []byte, more bool) {
	key := streamOf(message)
	if m.open != key {
		m.endLine()
		m.printPrefix(message)
	}
	_, _ = m.W.Write(text)
	m.open = key
	if !more {
		m.endLine()
	}
}

// printPrefix prints the label and timestamp of a line.
func (m *Merger) printPrefix(message *skeinv1.LogsResponse) {
	pod := m.Pods[message.GetPod()]
	if pod == nil {
		pod = &Source{color: palette[len(m.Pods)%len(palette)], container: message.GetContainer()}
		m.Pods[message.GetPod()] = pod
	}
	pod.multiContainer = pod.multiContainer || pod.container != message.GetContainer()
	label := ""
	switch {
	case m.Label == LabelNever:
	case m.Label == labelContainer:
		label = message.GetContainer()
	case m.Label == labelPod:
		label = message.GetPod()
	case m.Label == labelBoth:
		label = message.GetPod() + "/" + message.GetContainer()
	case len(m.Pods) < 2 && !pod.multiContainer:
	case pod.multiContainer:
		label = message.GetPod() + "/" + message.GetContainer()
	default:
		label = message.GetPod()
	}
	if label != "" {
		label = textutil.Sanitize(label) + " | "
		if m.Color {
			label = fmt.Sprintf("\x1b[%dm%s\x1b[0m", pod.color, label)
		}
		_, _ = m.W.WriteString(label)
	}
	if m.Timestamps && message.GetTimeUnixNano() != 0 {
		_, _ = m.W.WriteString(time.Unix(0, message.GetTimeUnixNano()).UTC().Format("2006-01-02T15:04:05.000Z") + " ")
	}
}

// LogLabel selects the prefix of each line.
type LogLabel int

const (
	LabelWhenSeveral LogLabel = iota // label lines once a second source is seen
	labelPod
	labelContainer
	labelBoth
	LabelNever
)
