package dockersocket

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"

	"github.com/skein-dev/skein/internal/project/discovery"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

const (
	// successorInterval is how often a stream checks for the next Pod of its service.
	successorInterval = 500 * time.Millisecond
	// logTimeFormat has a fixed width, on which clients rely.
	logTimeFormat = "2006-01-02T15:04:05.000000000Z07:00"
)

var errUntil = errors.New("the requested part of the log has ended")

// logOptions are the parameters of /containers/ID/logs.
type logOptions struct {
	stdout, stderr, follow, timestamps bool
	since, until                       time.Time // may be zero
	tail                               int64     // -1 for all
}

func parseLogOptions(query url.Values) (o logOptions, err error) {
	o = logOptions{
		stdout: isTrue(query.Get("stdout")), stderr: isTrue(query.Get("stderr")),
		follow: isTrue(query.Get("follow")), timestamps: isTrue(query.Get("timestamps")), tail: -1,
	}
	if !o.stdout && !o.stderr {
		return o, errors.New("select stdout, stderr or both")
	}
	if lines, err := strconv.ParseInt(query.Get("tail"), 10, 64); err == nil && lines >= 0 { // Docker reads any other value as "all"
		o.tail = lines
	}

	o.since, err = parseTime(query.Get("since"))
	if err != nil {
		return o, err
	}
	o.until, err = parseTime(query.Get("until"))
	return o, err
}

// parseTime parses Unix seconds with an optional fraction. It returns the zero value for 0 and earlier.
func parseTime(text string) (time.Time, error) {
	if text == "" {
		return time.Time{}, nil
	}

	whole, fraction, _ := strings.Cut(text, ".")
	seconds, wholeErr := strconv.ParseInt(whole, 10, 64)
	nanoseconds, fractionErr := strconv.ParseUint((fraction + "000000000")[:9], 10, 32)
	if wholeErr != nil || fractionErr != nil {
		return time.Time{}, fmt.Errorf("%q is not a time in Unix seconds", text)
	}
	if seconds <= 0 {
		return time.Time{}, nil
	}
	return time.Unix(seconds, int64(nanoseconds)), nil
}

// sendLogs answers /containers/ID/logs.
func (s *socket) sendLogs(w http.ResponseWriter, r *http.Request, e *entry) {
	if !s.view.Load().logs {
		s.noteRefusal(r)
		writeError(w, http.StatusForbidden, errors.New("skein's discovery socket serves logs only with a grant; an administrator can give it with: "+
			discovery.LogsCommand(s.sandbox.Namespace)))
		return
	}
	options, err := parseLogOptions(r.URL.Query())
	if err != nil {
		writeError(w, http.StatusBadRequest, err)
		return
	}
	if e.running && s.replicaOf(e) == nil {
		writeError(w, http.StatusConflict, fmt.Errorf(`%s does not run on node %s at present; use "skein logs %s -n %s"`, e.name(), s.cfg.Node, e.workload, e.namespace))
		return
	}

	ctx, end := s.follow(w, r, e, func(v *view) bool { return v.logs })
	if ctx == nil {
		return
	}
	defer end()

	w.Header().Set("Content-Type", "application/vnd.docker.multiplexed-stream")
	if http.NewResponseController(w).Flush() == nil && r.Method == http.MethodGet {
		s.copyLogs(ctx, e, &logWriter{w: w, logOptions: options})
	}
}

// copyLogs continues with the next Pod, because an entry stays the same when its Pod is replaced.
func (s *socket) copyLogs(ctx context.Context, e *entry, out *logWriter) {
	if out.follow && !out.until.IsZero() {
		out.follow = time.Now().Before(out.until)
	}
	if out.follow && !out.until.IsZero() {
		var cancel func()
		ctx, cancel = context.WithDeadline(ctx, out.until)
		defer cancel()
	}

	ended := "" // the UID of the Pod whose log was read to its end
	for {
		if r := s.replicaOf(e); r != nil && string(r.pod.UID) != ended {
			err := s.cfg.Logs(ctx, out.request(r), out.write)
			if err == nil { // otherwise the container may not have started yet
				ended = string(r.pod.UID)
			}
			out.resume()
		}

		continues := out.follow && out.err == nil && s.isRunning(e)
		if !continues || !sleep(ctx, successorInterval) {
			return
		}
	}
}

// A logWriter writes lines in the frames of a container without a terminal.
type logWriter struct {
	logOptions
	w    http.ResponseWriter
	last time.Time // of the latest line
	err  error     // the stream has ended
}

func (l *logWriter) request(r *replica) *skeinv1.PodLogsRequest {
	req := &skeinv1.PodLogsRequest{
		Namespace: r.pod.Namespace, Pod: r.pod.Name, Uid: string(r.pod.UID), Container: r.container.Name,
		Follow: l.follow, TailLines: l.tail, Batches: true,
	}
	if !l.since.IsZero() {
		const margin = time.Second // write applies the exact time
		req.SinceMs = (max(0, time.Since(l.since)) + margin).Milliseconds()
	}
	return req
}

// resume makes the next request continue after the latest line.
func (l *logWriter) resume() {
	if !l.last.IsZero() {
		l.since = l.last.Add(time.Nanosecond)
		l.tail = -1
	}
}

func (l *logWriter) write(msg *skeinv1.LogsResponse) error {
	var frames []byte
	for _, line := range append(msg.GetBatch(), msg) {
		at := time.Unix(0, line.GetTimeUnixNano())
		if line.GetTimeUnixNano() == 0 || at.Before(l.since) { // a batch or a notice has no time
			continue
		}
		if !l.until.IsZero() && at.After(l.until) {
			l.err = errUntil
			break
		}

		l.last = at
		frames = l.appendFrame(frames, line)
	}

	extendWriteDeadline(l.w)
	_, err := l.w.Write(frames)
	l.err = errors.Join(l.err, err, http.NewResponseController(l.w).Flush())
	return l.err
}

func (l *logWriter) appendFrame(frames []byte, line *skeinv1.LogsResponse) []byte {
	stream := byte(1)
	selected := l.stdout
	if line.GetStderr() {
		stream = 2
		selected = l.stderr
	}
	if !selected {
		return frames
	}

	var text []byte
	if l.timestamps {
		text = append(l.last.UTC().AppendFormat(nil, logTimeFormat), ' ')
	}
	text = append(text, line.GetLine()...)
	if !line.GetPartial() {
		text = append(text, '\n')
	}

	frames = binary.BigEndian.AppendUint32(append(frames, stream, 0, 0, 0), uint32(len(text)))
	return append(frames, text...)
}
