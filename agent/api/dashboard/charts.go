package dashboard

import (
	"context"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// chartHeight is the height of a chart's coordinate system. Its width is the number of points.
const chartHeight = 100

type charts struct {
	Charts  []chart
	Notices []string
	Failure *failure
	// The points are Step milliseconds apart, from the Unix time Start in milliseconds.
	Start, Step int64
	Hours       int // the period that the charts cover
}

// A chart plots one series.
type chart struct {
	Name         string
	Tone         tone
	Latest, Peak string // empty if there is no data
	Width        int
	Line, Area   string // SVG paths
	Values       string // the formatted value of each point, separated by "|"
}

// charts returns the charts of an application, or nil if they are not known yet.
func (s *server) charts(ctx context.Context, v *view, key state.Key) *charts {
	return cached(v, "charts", 30*time.Second, func() *charts {
		day, err := s.inside.UsageHistory(ctx, &skeinv1.UsageHistoryRequest{Object: refOf(key)})
		if err != nil {
			return &charts{Failure: s.failure(ctx, err)}
		}
		cpu := func(v float64) string { return formatCPU(int64(v + 0.5)) }
		memory := func(v float64) string { return formatBytes(int64(v)) }
		hours, skip := chartPeriod(day.GetStepSeconds(), day.GetCpuMilli(), day.GetMemoryBytes(), day.GetRequests(), day.GetErrors())
		out := &charts{Notices: day.GetNotices(), Step: 1000 * day.GetStepSeconds(), Hours: hours}
		out.Start = 1000*day.GetStartUnix() + int64(skip)*out.Step
		recent := func(points []float64) []float64 { return points[min(skip, len(points)):] }
		out.Charts = []chart{
			newChart("CPU", busy, recent(day.GetCpuMilli()), cpu), newChart("Memory", busy, recent(day.GetMemoryBytes()), memory),
			newChart("Requests", good, recent(day.GetRequests()), formatRate), newChart("Errors", bad, recent(day.GetErrors()), formatRate),
		}
		return out
	})
}

// chartPeriod returns the shortest of 1, 6 and 24 hours that includes all usage, and the number of
// points before that period. On the scale of a day, a new application would be a single dot.
func chartPeriod(stepSeconds int64, series ...[]float64) (hours, skip int) {
	length := 0
	first := math.MaxInt
	for _, points := range series {
		length = max(length, len(points))
		if i := slices.IndexFunc(points, func(p float64) bool { return p > 0 }); i >= 0 {
			first = min(first, i)
		}
	}
	for _, hours := range []int{1, 6} {
		if skip := length - hours*3600/int(max(stepSeconds, 1)); skip >= 0 && skip <= first && first < length {
			return hours, skip
		}
	}
	return 24, 0
}

// formatRate formats a rate per second. A low rate is given per minute, so that a single error does
// not round to zero.
func formatRate(perSecond float64) string {
	value := perSecond
	unit := "/s"
	if perSecond > 0 && perSecond < 1 {
		value = 60 * perSecond
		unit = "/min"
	}
	return strings.TrimSuffix(strconv.FormatFloat(value, 'f', 1, 64), ".0") + unit
}

// newChart plots points from zero to their peak. A point that is NaN leaves a gap.
func newChart(name string, t tone, points []float64, format func(float64) string) chart {
	c := chart{Name: name, Tone: t, Width: max(len(points), 1)}
	known := func(i int) bool { return i < len(points) && !math.IsNaN(points[i]) }
	peak := 0.0
	values := make([]string, len(points))
	for i, p := range points {
		if known(i) {
			peak = max(peak, p)
			values[i] = format(p)
			c.Latest = values[i]
			c.Peak = format(peak)
		}
	}
	if !known(max(len(points)-1, 0)) && !known(max(len(points)-2, 0)) { // the last step may have no sample yet
		c.Latest = ""
	}
	c.Values = strings.Join(values, "|")
	var line, area strings.Builder
	for start := 0; start < len(points); start++ {
		var run strings.Builder
		end := start
		for ; known(end); end++ {
			y := chartHeight - 2.0 // the margins keep the line inside the chart
			if peak > 0 {
				y -= (chartHeight - 8) * points[end] / peak
			}
			fmt.Fprintf(&run, " %d,%.1f", end, y)
			if !known(end + 1) { // a single point needs a width
				fmt.Fprintf(&run, " %d,%.1f", end+1, y)
			}
		}
		if end > start {
			fmt.Fprintf(&line, "M%s", run.String())
			fmt.Fprintf(&area, "M%d,%d%s %d,%dZ", start, chartHeight, run.String(), end, chartHeight)
		}
		start = end
	}
	c.Line = line.String()
	c.Area = area.String()
	return c
}
