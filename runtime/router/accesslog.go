package router

import (
	"encoding/json"
	"net/netip"
	"time"
)

const maxLogField = 1024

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
	Kind          string     `json:"kind,omitempty"` // of Ingress, if it names a route
	Service       string     `json:"service,omitempty"`
	Endpoint      string     `json:"endpoint,omitempty"`
	Error         string     `json:"error,omitempty"`
}

func (x *exchange) logAccess() {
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
		e.Namespace = x.rule.Namespace
		e.Ingress = x.rule.Ingress
		e.Kind = x.rule.Kind
		e.Service = x.share.Service
	}
	if x.endpoint != nil {
		e.Endpoint = x.endpoint.address
	}
	if x.failure != nil {
		e.Error = printable(x.failure.Error(), maxLogField)
	}
	s := x.server
	s.accessLogMu.Lock()
	defer s.accessLogMu.Unlock()
	if err := json.NewEncoder(s.config.AccessLog).Encode(&e); err != nil {
		s.log.Debug("cannot write the access log", "err", err)
	}
}
