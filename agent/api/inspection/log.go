package inspection

import (
	"bytes"
	"cmp"
	"context"
	"regexp"
	"slices"
	"strings"
	"sync"
	"unicode"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object/kind"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

const (
	logLines     = 10
	maxLineBytes = 200
	// scannedLines leaves room for the lines in which a web server logs the trial's own requests.
	scannedLines = 200
)

// A logSource is one attempt of a container.
type logSource struct {
	pod       *corev1.Pod
	container string
	previous  bool
	health    health
}

type health int

const (
	failed health = iota
	unready
	ready
	completed
)

// LastLog returns the last lines of the service's least healthy container that has logged any.
func (s *Server) LastLog(ctx context.Context, namespace, service string) []string {
	pods, _ := s.projectPods(namespace) // a verdict needs no log
	var sources []logSource
	for _, pod := range pods {
		if serviceOf(pod) == service {
			sources = append(sources, logSourcesOf(pod)...)
		}
	}
	slices.SortStableFunc(sources, func(a, b logSource) int {
		return cmp.Or(cmp.Compare(a.health, b.health), b.pod.CreationTimestamp.Compare(a.pod.CreationTimestamp.Time))
	})

	for _, source := range sources {
		if lines := s.readLog(ctx, source); len(lines) > 0 {
			return lines
		}
	}
	return nil
}

func logSourcesOf(pod *corev1.Pod) (sources []logSource) {
	for _, c := range slices.Concat(pod.Status.ContainerStatuses, pod.Status.InitContainerStatuses) {
		current := logSource{pod: pod, container: c.Name}
		previous := logSource{pod: pod, container: c.Name, previous: true}
		exit := c.State.Terminated
		restarts := c.LastTerminationState.Terminated != nil

		switch {
		case exit != nil && exit.ExitCode == 0:
			current.health = completed
		case exit != nil, restarts: // the node may already run the next attempt
			sources = append(sources, previous)
		case c.Ready:
			current.health = ready
		default:
			current.health = unready
		}
		sources = append(sources, current)
	}
	return sources
}

func (s *Server) readLog(ctx context.Context, source logSource) (lines []string) {
	request := &skeinv1.PodLogsRequest{Container: source.container, Previous: source.previous, TailLines: scannedLines, OneAttempt: true}
	continued := false
	lastRequest := -1                                                                    // the index of the only line about the trial's requests that is kept
	_ = s.logs.RelayLogs(ctx, source.pod, request, func(m *skeinv1.LogsResponse) error { // the caller tries the next source
		if line := printable(m.GetLine()); line != "" && !continued {
			if bytes.Contains(m.GetLine(), []byte(userAgent)) {
				if lastRequest >= 0 {
					lines = slices.Delete(lines, lastRequest, lastRequest+1)
				}
				lastRequest = len(lines)
			}
			lines = append(lines, line)
		}
		continued = m.GetPartial()
		return nil
	})
	return lines[max(0, len(lines)-logLines):]
}

var terminalCodes = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`\x1b\[[0-?]*[ -/]*[@-~]`) })

// printable shortens a line, and removes colors and whatever else could control a terminal.
func printable(line []byte) string {
	text := strings.Map(func(r rune) rune {
		switch {
		case unicode.IsSpace(r):
			return ' '
		case !unicode.IsPrint(r):
			return -1
		}
		return r
	}, string(terminalCodes().ReplaceAll(line, nil)))
	return kind.ClipTo(strings.TrimRight(text, " "), maxLineBytes)
}
