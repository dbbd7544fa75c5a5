package router

import (
	"context"
	"encoding/json"
	"io"
	"log/slog"
	"net/netip"
	"sync"
	"time"
)

const (
	maxLogBacklog = 1 << 20 // bytes
	maxLogField   = 1024
)

// An accessEntry is one line of the access log. It omits the query, which often holds tokens.
type accessEntry struct {
	Time          time.Time  `json:"time"`
	Client        netip.Addr `json:"client"`
	Method        string     `json:"method"`
	Scheme        string     `json:"scheme"`
	Host          string     `json:"host"`
	Path          string     `json:"path"`
	Protocol      string     `json:"protocol"`
	Status        int        `json:"status"`
	Seconds       float64    `json:"seconds"`
	ReceivedBytes uint64     `json:"receivedBytes"`
	SentBytes     uint64     `json:"sentBytes"`
	UserAgent     string     `json:"userAgent,omitempty"`
	Namespace     string     `json:"namespace,omitempty"`
	Ingress       string     `json:"ingress,omitempty"`
	Service       string     `json:"service,omitempty"`
	Endpoint      string     `json:"endpoint,omitempty"`
	Error         string     `json:"error,omitempty"`
}

// An accessLog writes in the background, and drops lines rather than delay requests.
type accessLog struct {
	out io.Writer
	log *slog.Logger

	mu      sync.Mutex
	backlog [][]byte
	size    int
	dropped int
	writing chan struct{} // non-nil while the writer runs, and closed when it exits
}

func (l *accessLog) add(x *exchange) {
	if l.out == nil {
		return
	}
	e := accessEntry{
		Time: x.start.UTC(), Client: x.client, Scheme: "http", Protocol: x.in.Proto, Status: x.status,
		Method: printable(x.in.Method, 32), Host: printable(x.hostName, 253), Path: printable(x.target.path, maxLogField),
		UserAgent: printable(x.in.UserAgent(), maxLogField), Seconds: time.Since(x.start).Round(time.Microsecond).Seconds(),
		ReceivedBytes: x.received.Load(), SentBytes: x.sent.Load(),
	}
	if x.secure {
		e.Scheme = "https"
	}
	if x.rule != nil {
		e.Namespace, e.Ingress, e.Service = x.rule.Namespace, x.rule.Ingress, x.rule.Service
	}
	if x.endpoint != nil {
		e.Endpoint = x.endpoint.address
	}
	if x.failure != nil {
		e.Error = printable(x.failure.Error(), maxLogField)
	}
	line, err := json.Marshal(&e)

	l.mu.Lock()
	defer l.mu.Unlock()
	if err != nil || l.size+len(line) > maxLogBacklog {
		l.dropped++
		return
	}
	l.backlog, l.size = append(l.backlog, append(line, '\n')), l.size+len(line)
	if l.writing == nil {
		l.writing = make(chan struct{})
		go l.write()
	}
}

func (l *accessLog) write() {
	for {
		l.mu.Lock()
		lines, dropped := l.backlog, l.dropped
		l.backlog, l.size, l.dropped = nil, 0, 0
		if len(lines) == 0 {
			close(l.writing)
			l.writing = nil
		}
		l.mu.Unlock()
		if dropped > 0 {
			l.log.Warn("dropped access log lines", "count", dropped)
		}
		if len(lines) == 0 {
			return
		}
		for _, line := range lines {
			if _, err := l.out.Write(line); err != nil {
				l.log.Debug("cannot write the access log", "err", err)
				break
			}
		}
	}
}

// flush waits until the backlog is written.
func (l *accessLog) flush(ctx context.Context) error {
	l.mu.Lock()
	writing := l.writing
	l.mu.Unlock()
	if writing == nil {
		return nil
	}
	select {
	case <-writing:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}
