package dashboard

import (
	"errors"
	"io"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/skein-dev/skein/agent/api/backend"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

const (
	// logTail is the number of past lines that a page requests from each container.
	logTail = 1000
	// tailSlack allows for the clock of a node, and for the lines that are written while it gets the request.
	tailSlack = 5 * time.Second
	// maxLogLine is the number of bytes that a page shows of one line.
	maxLogLine = 8 << 10
)

// A logLine is a line of output or a notice, as the page's script receives it.
type logLine struct {
	Time      int64  `json:"time,omitempty"` // Unix milliseconds
	Pod       string `json:"pod,omitempty"`
	Container string `json:"container,omitempty"`
	Text      string `json:"text"`
	Stderr    bool   `json:"stderr,omitempty"`
	Notice    bool   `json:"notice,omitempty"`
}

// parseSince parses the age of the oldest data to show. It returns 0 for an empty string.
func parseSince(text string) (time.Duration, error) {
	if text == "" {
		return 0, nil
	}
	since, err := time.ParseDuration(text)
	if err != nil || since <= 0 {
		return 0, backend.BadRequest("%q is not a duration such as 12h", text)
	}
	return since, nil
}

func logsRequest(query url.Values) (*skeinv1.LogsRequest, error) {
	key, err := applicationKey(query)
	if err != nil {
		return nil, err
	}
	since, err := parseSince(query.Get("since"))
	return &skeinv1.LogsRequest{
		Objects: []*skeinv1.ObjectRef{refOf(key)}, Namespace: key.Namespace, Container: query.Get("container"),
		Follow: true, Batches: true, TailLines: logTail, SinceMs: since.Milliseconds(), History: since > 0, Grep: query.Get("grep"),
	}, err
}

// serveLogs streams the merged logs of an application. The last event is "end", with the error if
// there is one.
func (s *server) serveLogs(w http.ResponseWriter, r *http.Request) {
	stream, ok := s.openStream(w, r)
	if !ok {
		return
	}
	err := s.sendLogs(r, stream)
	if r.Context().Err() == nil { // otherwise the page reconnects, for example to a new leader
		_ = stream.send("end", s.failure(r.Context(), err)) // the client may have disconnected
	}
}

func (s *server) sendLogs(r *http.Request, stream eventStream) error {
	req, err := logsRequest(r.URL.Query())
	if err != nil {
		return err
	}
	logs, err := s.cluster.Logs(r.Context(), req)
	if err != nil {
		return err
	}
	defer func() { _ = logs.Close() }() // Receive has returned any error

	joiner := lineJoiner{}
	past := pastLines{until: s.now().Add(tailSlack).UnixMilli(), counts: map[logSource]int{}}
	for {
		resp, err := logs.Receive()
		if errors.Is(err, io.EOF) {
			return stream.send("lines", joiner.flush())
		} else if err != nil {
			return err
		}

		lines := joiner.add(resp)
		if past.reachesTail(lines) {
			if err := stream.send("cut", logTail); err != nil {
				return err
			}
		}
		if len(lines) > 0 {
			if err := stream.send("lines", lines); err != nil {
				return err
			}
		}
	}
}

// pastLines counts the lines that each container wrote before a stream began.
type pastLines struct {
	until  int64 // Unix milliseconds
	counts map[logSource]int
}

// reachesTail counts lines, and reports whether they complete the logTail lines of a container.
func (p pastLines) reachesTail(lines []logLine) (reached bool) {
	for _, line := range lines {
		if line.Notice || line.Time > p.until {
			continue
		}

		container := logSource{pod: line.Pod, container: line.Container}
		p.counts[container]++
		reached = reached || p.counts[container] == logTail
	}
	return reached
}

// A lineJoiner joins the parts of long lines and truncates them. It holds the unfinished line of
// each output stream.
type lineJoiner map[logSource]*partialLine

type logSource struct {
	pod, container string
	stderr         bool
}

type partialLine struct {
	time      int64
	text      []byte
	truncated bool // the line was sent, and its remaining parts are dropped
}

// add returns the lines that resp completes. A line that exceeds maxLogLine is returned at once,
// because it may never end.
func (j lineJoiner) add(resp *skeinv1.LogsResponse) (lines []logLine) {
	if batch := resp.GetBatch(); len(batch) > 0 {
		for _, part := range batch {
			lines = append(lines, j.add(part)...)
		}
		return lines
	}
	if notice := resp.GetNotice(); notice != "" {
		return []logLine{{Text: plainText(notice), Notice: true}}
	}
	source := logSource{resp.GetPod(), resp.GetContainer(), resp.GetStderr()}
	line := j[source]
	if line == nil {
		line = &partialLine{time: resp.GetTimeUnixNano()}
		j[source] = line
	}
	if !resp.GetPartial() {
		delete(j, source)
	}
	if line.truncated {
		return nil
	}

	line.text = append(line.text, resp.GetLine()...)
	if len(line.text) > maxLogLine {
		line.text = line.text[:maxLogLine]
		line.truncated = true
	} else if resp.GetPartial() {
		return nil
	}
	return []logLine{line.render(source)}
}

// flush returns the unfinished lines.
func (j lineJoiner) flush() []logLine {
	lines := []logLine{}
	for source, line := range j {
		if !line.truncated {
			lines = append(lines, line.render(source))
		}
	}
	return lines
}

func (l *partialLine) render(source logSource) logLine {
	text := plainText(strings.TrimSuffix(string(l.text), "\r"))
	if l.truncated {
		text += ` … (truncated; "skein logs" prints the whole line)`
	}
	return logLine{Time: l.time / int64(time.Millisecond), Pod: source.pod, Container: source.container, Text: text, Stderr: source.stderr}
}
