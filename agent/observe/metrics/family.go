package metrics

import (
	"errors"
	"strings"

	"github.com/prometheus/client_golang/prometheus"
)

// A family describes one metric. The name, help and labels are stored separately because a
// prometheus.Desc does not expose them, and they are needed to generate docs/reference/metrics.md.
type family struct {
	name, help string
	labels     []string
	kind       prometheus.ValueType
	desc       *prometheus.Desc
}

// families lists the metrics of one source.
type families []*family

func (f *families) add(kind prometheus.ValueType, name, help string, labels []string) *family {
	fam := &family{name: name, help: help, labels: labels, kind: kind, desc: prometheus.NewDesc(name, help, labels, nil)}
	*f = append(*f, fam)
	return fam
}

func (f *families) gauge(name, help string, labels ...string) *family {
	return f.add(prometheus.GaugeValue, name, help, labels)
}

func (f *families) counter(name, help string, labels ...string) *family {
	return f.add(prometheus.CounterValue, name, help, labels)
}

// histogram adds a family for emitHistogram. UntypedValue marks a family as a histogram.
func (f *families) histogram(name, help string, labels ...string) *family {
	return f.add(prometheus.UntypedValue, name, help, labels)
}

// A sink holds the samples and errors of one scrape. It implements prometheus.Collector.
type sink struct {
	samples []prometheus.Metric
	errs    []error
}

// Describe sends nothing: the set of metrics varies between scrapes. The registry still
// rejects duplicate and inconsistent samples.
func (*sink) Describe(chan<- *prometheus.Desc) {}

// Collect sends the samples, and the errors as an invalid metric.
func (s *sink) Collect(ch chan<- prometheus.Metric) {
	for _, m := range s.samples {
		ch <- m
	}
	if err := errors.Join(s.errs...); err != nil {
		ch <- prometheus.NewInvalidMetric(prometheus.NewInvalidDesc(err), err)
	}
}

// emit adds a sample. Label values must be in the order in which the labels were declared.
func (s *sink) emit(f *family, value float64, labels ...string) {
	valid := make([]string, len(labels))
	for i, l := range labels {
		valid[i] = strings.ToValidUTF8(l, "\uFFFD") // device and mount names are arbitrary bytes
	}
	m, err := prometheus.NewConstMetric(f.desc, f.kind, value, valid...)
	if err != nil {
		s.fail(err)
		return
	}
	s.samples = append(s.samples, m)
}

// emitHistogram adds a histogram with cumulative counts by upper bound.
func (s *sink) emitHistogram(f *family, count uint64, sum float64, buckets map[float64]uint64, labels ...string) {
	m, err := prometheus.NewConstHistogram(f.desc, count, sum, buckets, labels...)
	if err != nil {
		s.fail(err)
		return
	}
	s.samples = append(s.samples, m)
}

// oneOf emits a series for each possible value of the last label: 1 for current and 0 for the
// others.
func (s *sink) oneOf(f *family, current string, all []string, labels ...string) {
	for _, value := range all {
		s.emit(f, boolToFloat(value == current), append(labels[:len(labels):len(labels)], value)...)
	}
}

func boolToFloat(b bool) float64 {
	if b {
		return 1
	}
	return 0
}

// fail records an error. The scrape still returns all other samples.
func (s *sink) fail(err error) { s.errs = append(s.errs, err) }
