package metrics

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

type sourceFunc func(*sink)

func (f sourceFunc) collect(out *sink) { f(out) }

func TestBadSampleIsLoggedAndOmitted(t *testing.T) {
	t.Parallel()
	var all families
	gauge := all.gauge("example", "An example.", "name")
	for name, tt := range map[string]struct {
		bad sourceFunc
		log string
	}{
		"duplicate":     {func(out *sink) { out.emit(gauge, 1, "first") }, "collected before"},
		"missing label": {func(out *sink) { out.emit(gauge, 1) }, "inconsistent label cardinality"},
		"failed source": {func(out *sink) { out.fail(errors.New("no table")) }, "no table"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			var log strings.Builder
			s, _ := newServer(t)
			s.log = slog.New(slog.NewTextHandler(&log, nil))
			first := sourceFunc(func(out *sink) { out.emit(gauge, 1, "first") })
			last := sourceFunc(func(out *sink) { out.emit(gauge, 2, "last\xff") })
			got := scrape(t, s.handler(func(context.Context) (prometheus.Gatherer, error) {
				return gather(&sink{}, first, tt.bad, last), nil
			}))
			want := "# HELP example An example.\n# TYPE example gauge\nexample{name=\"first\"} 1\nexample{name=\"last\uFFFD\"} 2\n"
			if diff := cmp.Diff(want, got); diff != "" {
				t.Errorf("body (-want +got):\n%s", diff)
			}
			if !strings.Contains(log.String(), tt.log) {
				t.Errorf("log = %q, want it to contain %q", log.String(), tt.log)
			}
		})
	}
}

func TestUnreadablePodDoesNotFailScrape(t *testing.T) {
	t.Parallel()
	var log strings.Builder
	s, a := newServer(t)
	s.log = slog.New(slog.NewTextHandler(&log, nil))
	a.put(webPod(1))
	rows := append(s.cfg.Pods(), &state.Row{Key: state.Key{Kind: object.KindPod, Namespace: "default", Name: "corrupt"}, Body: []byte("{")})
	s.cfg.Pods = func() []*state.Row { return rows }
	s.cfg.Samples = samples(webPod(1))
	if out := scrape(t, s.Node()); !strings.Contains(out, `pod="web-1"`) {
		t.Errorf("no samples for web-1:\n%s", out)
	}
	if !strings.Contains(log.String(), "corrupt") {
		t.Errorf("log = %q, want it to name the Pod", log.String())
	}
}

func TestTrafficErrorDoesNotFailScrape(t *testing.T) {
	s, _ := newServer(t)
	s.cfg.Traffic = func(context.Context) ([]*skeinv1.ServiceTraffic, error) { return nil, errors.New("no table") }
	if out := scrape(t, s.Node()); !strings.Contains(out, "\nskein_raft_is_leader 1\n") || strings.Contains(out, "skein_service_") {
		t.Errorf("want Raft metrics and no Service metrics, got:\n%s", out)
	}
}
