package metrics

import (
	"compress/gzip"
	"context"
	"errors"
	"io"
	"math"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"
	dto "github.com/prometheus/client_model/go"

	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// oddities are values and labels that need care.
type oddities struct{}

func (oddities) collect(to *sink) {
	var all families
	odd := all.gauge("odd", "A \\, a \" and\na new line.", "text")
	for _, value := range []float64{0, math.Copysign(0, -1), 1, -1, 0.5, 999999, 1e6, -1e6, 1e21, 1e-7, math.NaN(), math.Inf(1), math.Inf(-1)} {
		to.tell(odd, value, "a \\, a \", a\nnew line, ü and \xff")
	}
	to.tell(odd, 1, strings.Repeat("longer than the buffer", 5000))
}

func TestAnswersAreThoseOfPrometheusOwnHandler(t *testing.T) {
	s, a := newServer(t)
	a.put(everything()...)
	s.cfg.Samples = samples(webPod(1))
	node, err := s.node(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	cluster, _ := s.cluster(t.Context())
	var all []*dto.MetricFamily
	for _, part := range append(append(node, cluster...), gather(nil, oddities{})) {
		some, err := part.Gather()
		if err != nil {
			t.Fatal(err)
		}
		all = append(all, some...)
	}
	fixed := prometheus.GathererFunc(func() ([]*dto.MetricFamily, error) { return all, nil })
	for name, header := range map[string]http.Header{
		"curl":         {"Accept": {"*/*"}},
		"Prometheus 2": {"Accept": {"application/openmetrics-text;version=1.0.0,text/plain;version=0.0.4;q=0.5,*/*;q=0.1"}, "Accept-Encoding": {"gzip"}},
		"UTF-8 names":  {"Accept": {"text/plain;version=1.0.0;escaping=allow-utf-8"}, "Accept-Encoding": {"br, gzip; q=0.5"}},
		"protobuf":     {"Accept": {"application/vnd.google.protobuf;proto=io.prometheus.client.MetricFamily;encoding=delimited"}},
		"gzip refused": {"Accept-Encoding": {"identity, gzip;q=0"}},
	} {
		t.Run(name, func(t *testing.T) {
			r := httptest.NewRequest(http.MethodGet, "/", nil)
			r.Header = header
			got, want := httptest.NewRecorder(), httptest.NewRecorder()
			if err := expose(got, r, prometheus.Gatherers{fixed}); err != nil {
				t.Fatal(err)
			}
			promhttp.HandlerFor(fixed, promhttp.HandlerOpts{}).ServeHTTP(want, r)
			if diff := cmp.Diff(want.Header(), got.Header()); diff != "" {
				t.Errorf("header (-want +got):\n%s", diff)
			}
			if diff := cmp.Diff(bodyOf(t, want), bodyOf(t, got)); diff != "" {
				t.Errorf("body (-want +got):\n%s", diff)
			}
		})
	}
}

func bodyOf(t *testing.T, w *httptest.ResponseRecorder) string {
	t.Helper()
	if w.Header().Get("Content-Encoding") == "" {
		return w.Body.String()
	}
	z, err := gzip.NewReader(w.Body)
	if err != nil {
		t.Fatal(err)
	}
	text, err := io.ReadAll(z)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

func TestANodeThatCannotCountConnectionsTellsAllElse(t *testing.T) {
	s, _ := newServer(t)
	s.cfg.Traffic = func(context.Context) ([]*skeinv1.ServiceTraffic, error) { return nil, errors.New("no table") }
	if out := scrape(t, s.Node()); !strings.Contains(out, "\nskein_raft_is_leader 1\n") || strings.Contains(out, "skein_service_") {
		t.Errorf("got:\n%s", out)
	}
}
