package streaming

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/proto"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/labels"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/auth/authz"
	"github.com/skein-dev/skein/agent/object"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// fragmentSize is the size of each fragment of a long line. A shorter partial line is one that the
// container has not finished yet.
const fragmentSize = 16 << 10

// A logSearch serves a Logs call that uses the archive or a filter. It first merges the stored
// lines: those in the archives and those in the shims' files, which may be newer. These sources
// overlap, and a line is identified by its container and time. It then follows the Pods.
type logSearch struct {
	server  *Server
	req     *skeinv1.LogsRequest
	send    func(*skeinv1.LogsResponse) error
	pattern *regexp.Regexp
	start   time.Time
	until   int64 // 0 means no limit

	last map[containerKey]int64 // time of the last merged line
	gaps map[containerKey]bool  // a gap was reported

	mu       sync.Mutex
	lastLive map[containerKey]int64 // time of the last line read from a shim, before filtering
	notices  []string
}

func (s *Server) searchLogs(ctx context.Context, req *skeinv1.LogsRequest, listPods func() ([]*corev1.Pod, error), send func(*skeinv1.LogsResponse) error) error {
	q := &logSearch{
		server: s, req: req, send: send, start: s.Cfg.Now(),
		last: map[containerKey]int64{}, gaps: map[containerKey]bool{}, lastLive: map[containerKey]int64{},
	}
	var err error
	if q.pattern, err = compileGrep(req.GetGrep()); err != nil {
		return err
	}
	if req.GetUntilMs() > 0 {
		if req.GetFollow() {
			return backend.BadRequest("--until cannot be used with --follow")
		}
		q.until = q.ago(req.GetUntilMs())
	}
	var archives []*skeinv1.ReadHistoryRequest
	var missing error // the reason to fail if no archive has lines either
	if usesArchive(req) {
		if archives, listPods, missing, err = q.selectArchived(ctx, listPods); err != nil {
			return err
		}
	}
	pods, err := listPods()
	if err != nil {
		return err
	}
	awaitsPods := s.awaitsPods(req)
	if err := checkLogPods(pods, req.GetContainer()); err != nil {
		switch {
		case len(pods) == 0 && awaitsPods:
		case archives == nil, len(pods) > maxLogPods && req.GetFollow():
			return err
		case len(pods) > maxLogPods:
			pods = nil // the archives lag by less than a second
		default:
			missing = cmp.Or(missing, err)
		}
	}
	if err := q.sendStored(ctx, archives, pods); err != nil {
		return err
	}
	if missing != nil && len(q.last) == 0 && (q.pattern == nil || len(pods) == 0) {
		return missing
	}
	if !req.GetFollow() {
		return nil
	}
	if len(pods) == 0 && !awaitsPods {
		return nil
	}
	return q.follow(ctx, listPods)
}

func usesArchive(req *skeinv1.LogsRequest) bool { return req.GetHistory() && !req.GetPrevious() }

// ago converts an age to Unix nanoseconds. The result is positive.
func (q *logSearch) ago(ms int64) int64 {
	return max(q.start.UnixNano()-min(ms, q.start.UnixMilli())*int64(time.Millisecond), 1)
}

// sinceMs returns the age that the start of the requested period has now.
func (q *logSearch) sinceMs() int64 {
	if q.req.GetSinceMs() <= 0 {
		return 0
	}
	return min(q.req.GetSinceMs(), q.start.UnixMilli()) + q.server.Cfg.Now().Sub(q.start).Milliseconds()
}

// selectArchived returns the archive queries, one for each namespace, and a version of listPods
// that tolerates deleted objects. missing is the error for the first deleted object.
func (q *logSearch) selectArchived(ctx context.Context, listPods func() ([]*corev1.Pod, error)) (queries []*skeinv1.ReadHistoryRequest, list func() ([]*corev1.Pod, error), missing, err error) {
	s := q.server
	query := func(namespace string) *skeinv1.ReadHistoryRequest {
		if i := slices.IndexFunc(queries, func(r *skeinv1.ReadHistoryRequest) bool { return r.GetNamespace() == namespace }); i >= 0 {
			return queries[i]
		}
		r := &skeinv1.ReadHistoryRequest{
			Namespace: namespace, UntilUnixNano: q.until, Container: q.req.GetContainer(), Grep: q.req.GetGrep(),
			CreatedSinceUnix: s.historyStart(ctx, namespace, authz.Action("get", "", "pods/log")),
		}
		if q.req.GetSinceMs() > 0 {
			r.SinceUnixNano = q.ago(q.req.GetSinceMs())
		}
		queries = append(queries, r)
		return r
	}
	if len(q.req.GetObjects()) == 0 {
		r := query(backend.NamespaceOrDefault(q.req.GetNamespace()))
		r.LabelSelectors = []string{q.req.GetLabelSelector()}
		return queries, listPods, nil, nil
	}
	for _, ref := range q.req.GetObjects() {
		kind, err := backend.LookupKind(cmp.Or(ref.GetKind(), "pod"))
		if err != nil {
			return nil, nil, nil, err
		}
		pods, err := s.PodsOf(ref)
		if err != nil && !s.isNotFound(ctx, err) {
			return nil, nil, nil, err
		}
		missing = cmp.Or(missing, err)
		r := query(ref.GetNamespace())
		for _, pod := range pods {
			r.Pods = append(r.Pods, pod.Name)
		}
		switch kind.Name {
		case object.KindPod:
			if !strings.Contains(ref.GetName(), "/") { // it would select an owner
				r.Pods = append(r.Pods, ref.GetName())
			}
		case object.KindService:
			if row, _, err := s.Row(ref); err == nil {
				if svc, err := object.Decode[corev1.Service](row); err == nil && len(svc.Spec.Selector) > 0 {
					r.LabelSelectors = append(r.LabelSelectors, labels.FormatLabels(svc.Spec.Selector))
				}
			}
		default:
			r.Owners = append(r.Owners, kind.Name+"/"+ref.GetName())
		}
	}
	return queries, func() (out []*corev1.Pod, _ error) {
		for _, ref := range q.req.GetObjects() {
			pods, _ := s.PodsOf(ref) // the object may be deleted
			out = append(out, pods...)
		}
		return out, nil
	}, missing, nil
}

func (s *Server) isNotFound(ctx context.Context, err error) bool {
	code, _, _ := s.Explain(ctx, err)
	return code == connect.CodeNotFound
}

// sendStored sends the lines that exist now.
func (q *logSearch) sendStored(ctx context.Context, archives []*skeinv1.ReadHistoryRequest, pods []*corev1.Pod) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	order := newTimeline(false)
	var nodes *fanOut
	for _, query := range archives {
		nodes = q.server.readArchives(ctx, query, order)
	}
	health := q.server.Cfg.Peers.Health()
	var failures []error // guarded by q.mu
	sources := 0
	for _, pod := range pods {
		if pod.Spec.NodeName == "" || archives != nil && q.server.isDown(health, pod.Spec.NodeName) {
			continue
		}
		for _, container := range logContainers(q.req, pod) {
			src := order.source()
			sources++
			go func() {
				defer order.end(src)
				err := q.readShim(ctx, pod, container, func(msg *skeinv1.LogsResponse) error { return order.put(ctx, src, msg) })
				if err == nil || archives != nil { // the notice about the node's archive covers the error
					return
				}
				q.mu.Lock()
				defer q.mu.Unlock()
				failures = append(failures, err)
				q.notices = append(q.notices, "cannot read the logs of pod "+pod.Name+": "+q.server.ErrorText(ctx, err))
			}()
		}
	}
	order.close()

	out := &batcher{send: q.emit}
	tail := &lastLines{limit: q.req.GetTailLines(), queues: map[containerKey]*lineQueue{}}
	var err error
	order.run(ctx, true, func(msg *skeinv1.LogsResponse) error {
		for _, line := range linesOf(msg) {
			if !q.isNew(line) {
				continue
			}
			if tail.limit >= 0 {
				err = tail.add(line)
			} else {
				err = out.add(line)
			}
			if err != nil {
				return err
			}
		}
		err = out.flush()
		return err
	})
	if err = cmp.Or(err, ctx.Err()); err != nil {
		return err
	}
	if len(failures) > 0 && len(failures) == sources && !q.req.GetFollow() {
		return failures[0]
	}
	if nodes != nil {
		q.notices = append(q.notices, nodes.notice())
	}
	lines := tail.sorted()
	for _, notice := range q.notices {
		if notice != "" {
			lines = append(lines, &skeinv1.LogsResponse{Notice: notice})
		}
	}
	for _, line := range lines {
		if err := out.add(line); err != nil {
			return err
		}
	}
	return out.flush()
}

// maxGapNotices limits the notices about missing lines in one call.
const maxGapNotices = 10

// isNew reports whether a merged line is not a duplicate. It also records a notice if lines before
// it are in no archive.
func (q *logSearch) isNew(line *skeinv1.LogsResponse) bool {
	key := keyOf(line)
	previous := line.GetPreviousUnixNano()
	line.PreviousUnixNano = 0
	if line.GetTimeUnixNano() <= q.last[key] {
		return false
	}
	if previous > q.last[key] && q.req.GetTailLines() < 0 && !q.gaps[key] && len(q.gaps) < maxGapNotices {
		q.gaps[key] = true
		q.notify(fmt.Sprintf("some lines of pod %s before %s are missing from the archive", key.pod, time.Unix(0, line.GetTimeUnixNano()).UTC().Format(time.RFC3339)))
	}
	q.last[key] = line.GetTimeUnixNano()
	return true
}

func (q *logSearch) notify(notice string) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if !slices.Contains(q.notices, notice) {
		q.notices = append(q.notices, notice)
	}
}

// uniqueTimes gives lines the strictly increasing times that they have in the archive.
type uniqueTimes map[containerKey]int64

func (u uniqueTimes) assign(line *skeinv1.LogsResponse) {
	key := keyOf(line)
	line.TimeUnixNano = max(line.GetTimeUnixNano(), u[key]+1)
	u[key] = line.GetTimeUnixNano()
}

var errPastUntil = errors.New("reached the end of the period")

// readShim sends the matching lines that a container's shim holds.
func (q *logSearch) readShim(ctx context.Context, pod *corev1.Pod, container string, send func(*skeinv1.LogsResponse) error) error {
	req := &skeinv1.LogsRequest{Container: container, Previous: q.req.GetPrevious(), SinceMs: q.sinceMs(), TailLines: -1, Batches: true}
	out := &batcher{send: send}
	times := uniqueTimes{}
	filter := newGrep(q.pattern, out.add)
	err := withTimeout(ctx, func(ctx context.Context, send func(*skeinv1.LogsResponse) error) error {
		return q.server.podLogs(ctx, pod, req, send)
	}, func(msg *skeinv1.LogsResponse) error {
		for _, line := range linesOf(msg) {
			if line.GetNotice() != "" {
				q.notify(line.GetNotice())
				continue
			}
			if q.req.GetFollow() && line.GetPartial() && len(line.GetLine()) < fragmentSize {
				continue // following delivers the whole line
			}

			times.assign(line)
			if q.until != 0 && line.GetTimeUnixNano() > q.until {
				return errPastUntil
			}
			if err := filter.add(line); err != nil {
				return err
			}
		}
		return nil
	})
	q.mu.Lock()
	maps.Copy(q.lastLive, times)
	q.mu.Unlock()
	switch {
	case errors.Is(err, errPastUntil):
		err = nil
	case errors.Is(err, errNoResponse):
		err = backend.Errorf(connect.CodeUnavailable, backend.ExitFailed, "", "node %s is not responding", pod.Spec.NodeName)
	}
	if err == nil && !q.req.GetFollow() {
		err = filter.flush()
	}
	return cmp.Or(err, out.flush())
}

// follow sends the lines that were written after sendStored read the shims' files.
func (q *logSearch) follow(ctx context.Context, listPods func() ([]*corev1.Pod, error)) error {
	req := proto.CloneOf(q.req)
	req.SinceMs = q.sinceMs()
	req.TailLines = -1
	req.Batches = true
	out := &batcher{send: q.emit}
	times := uniqueTimes{}
	filter := newGrep(q.pattern, func(line *skeinv1.LogsResponse) error {
		if line.GetNotice() == "" && line.GetTimeUnixNano() <= q.last[keyOf(line)] {
			return nil
		}
		return out.add(line)
	})
	err := q.server.streamLogs(ctx, req, listPods, func(msg *skeinv1.LogsResponse) error {
		for _, line := range linesOf(msg) {
			key := keyOf(line)
			if line.GetNotice() == "" {
				if read := q.lastLive[key]; times[key] == 0 && read > 0 && line.GetTimeUnixNano() > read {
					if err := out.add(&skeinv1.LogsResponse{Pod: key.pod, Notice: "lines of pod " + key.pod + " may be missing: its log was rotated while earlier lines were sent"}); err != nil {
						return err
					}
				}
				times.assign(line)
			}
			if err := filter.add(line); err != nil {
				return err
			}
		}
		return out.flush()
	})
	if err != nil {
		return err
	}
	return cmp.Or(filter.flush(), out.flush())
}

// emit sends a batch in the form that the client supports.
func (q *logSearch) emit(msg *skeinv1.LogsResponse) error {
	messages := []*skeinv1.LogsResponse{msg}
	if !q.req.GetBatches() {
		messages = msg.GetBatch()
	}
	for _, m := range messages {
		m.Filtered = q.pattern != nil || q.until != 0
		if err := q.send(m); err != nil {
			return err
		}
	}
	return nil
}
