package podapi

import (
	"net/url"
	"testing"
	"time"

	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func FuzzQueries(f *testing.F) {
	f.Add("limitBytes=3&timestamps=true&ports=80,443")
	f.Add("sinceSeconds=9223372036854775807&tailLines=0&ports=0")
	f.Add("sinceTime=2026-01-01T00:00:00Z&limitBytes=-2&ports=65536")
	f.Fuzz(func(t *testing.T, raw string) {
		query, _ := url.ParseQuery(raw) // keeps the valid parameters, as a server does
		ports, _ := parsePorts(query["ports"])
		for i, port := range ports {
			if port < 1 || port > 65535 || i >= maxPorts {
				t.Fatalf("accepted the ports %v", ports)
			}
		}
		now := time.Unix(1<<31, 0)
		opts, err := parseLogOptions(query, "web", now)
		if err != nil {
			return
		}
		if query.Has("sinceSeconds") && !opts.since.Before(now) {
			t.Fatalf("sinceSeconds starts at %v, which is not in the past", opts.since)
		}
		line := &skeinv1.LogsResponse{TimeUnixNano: now.UnixNano(), Line: []byte(raw)}
		text := (&logFormat{logOptions: opts}).appendText(nil, &skeinv1.LogsResponse{Batch: []*skeinv1.LogsResponse{line, line}})
		if opts.limit >= 0 && int64(len(text)) > opts.limit {
			t.Fatalf("%d bytes exceed the limit of %d", len(text), opts.limit)
		}
	})
}
