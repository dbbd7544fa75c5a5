package metrics

import (
	"bufio"
	"errors"
	"io"
	"math"
	"net/http"
	"strconv"
	"strings"
	"sync"

	"github.com/klauspost/compress/gzip"
	"github.com/prometheus/client_golang/prometheus"
	dto "github.com/prometheus/client_model/go"
	"github.com/prometheus/common/expfmt"
)

// compressors are at the fastest level: the default one takes as long as all the formatting.
var compressors = sync.Pool{New: func() any {
	z, _ := gzip.NewWriterLevel(nil, gzip.BestSpeed) // the level is valid
	return z
}}

// formats are those that promhttp offers.
var formats = []expfmt.Format{
	expfmt.NewFormat(expfmt.TypeProtoDelim), expfmt.NewFormat(expfmt.TypeProtoText), expfmt.NewFormat(expfmt.TypeProtoCompact), expfmt.NewFormat(expfmt.TypeTextPlain),
}

// expose answers a scrape in the format that it asks for. Each part is sent before the next is
// gathered, so that the client reads it meanwhile. It returns why some metrics are missing; that the
// client has gone is no error.
func expose(w http.ResponseWriter, r *http.Request, parts prometheus.Gatherers) error {
	format := expfmt.NegotiateAccept(r.Header, formats...)
	w.Header().Set("Content-Type", string(format))
	var body io.Writer = w
	if acceptsGzip(r.Header) {
		w.Header().Set("Content-Encoding", "gzip")
		z, _ := compressors.Get().(*gzip.Writer)
		defer compressors.Put(z)
		z.Reset(w)
		defer func() { _ = z.Close() }() // the client may be gone
		body = z
	}
	out := bufio.NewWriterSize(body, 32<<10)
	general, plain := expfmt.NewEncoder(out, format), format.FormatType() == expfmt.TypeTextPlain
	var errs []error
	for i, part := range parts {
		if i > 0 { // the client may be gone
			if z, ok := body.(*gzip.Writer); ok {
				_ = z.Flush()
			}
			_ = http.NewResponseController(w).Flush()
		}
		all, err := part.Gather()
		errs = append(errs, err)
		for _, f := range all {
			if kind := f.GetType(); plain && (kind == dto.MetricType_GAUGE || kind == dto.MetricType_COUNTER) {
				writeText(out, f)
			} else if err := general.Encode(f); err != nil && out.Flush() == nil {
				errs = append(errs, err)
			}
		}
		_ = out.Flush() // the client may be gone
	}
	return errors.Join(errs...)
}

func acceptsGzip(h http.Header) bool {
	for coding := range strings.SplitSeq(strings.Join(h.Values("Accept-Encoding"), ","), ",") {
		if name, parameter, _ := strings.Cut(coding, ";"); strings.TrimSpace(name) == "gzip" {
			q, err := strconv.ParseFloat(strings.TrimPrefix(strings.TrimSpace(parameter), "q="), 64)
			return err != nil || q > 0
		}
	}
	return false
}

var (
	helpEscaper  = strings.NewReplacer(`\`, `\\`, "\n", `\n`)
	valueEscaper = strings.NewReplacer(`\`, `\\`, "\n", `\n`, `"`, `\"`)
)

// writeText writes gauges or counters as expfmt does in the text format. That validates the names
// of the metric and its labels again for each series, which is most of its time. Ours are
// constants, which a test lints.
func writeText(w *bufio.Writer, f *dto.MetricFamily) {
	name := f.GetName()
	_, _ = w.WriteString("# HELP " + name + " " + helpEscaper.Replace(f.GetHelp()) + "\n# TYPE " + name + " " + strings.ToLower(f.GetType().String()) + "\n")
	for _, m := range f.GetMetric() {
		line, before := append(w.AvailableBuffer(), name...), byte('{')
		for _, l := range m.GetLabel() {
			line = append(append(append(line, before), l.GetName()...), '=', '"')
			line, before = append(append(line, valueEscaper.Replace(l.GetValue())...), '"'), ','
		}
		if len(m.GetLabel()) > 0 {
			line = append(line, '}')
		}
		value := m.GetGauge().GetValue() + m.GetCounter().GetValue()        // one of them is absent
		_, _ = w.Write(append(appendValue(append(line, ' '), value), '\n')) // w keeps its error
	}
}

func appendValue(b []byte, value float64) []byte {
	if value == math.Trunc(value) && math.Abs(value) < 1e6 { // as most are; from there on 'g' has an exponent
		return strconv.AppendInt(b, int64(value), 10)
	}
	return strconv.AppendFloat(b, value, 'g', -1, 64)
}
