package dashboard

import (
	"math"
	"strings"
	"testing"
	"unicode"
	"unicode/utf8"

	"github.com/google/go-cmp/cmp"

	"github.com/skein-dev/skein/agent/api/diagnose"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

var plainTexts = map[string]string{
	"\x1b[1;31mred\x1b[0m\tok":              "red\tok",
	"\x1b]0;title\a\x1b(Btext":              "text",
	"\x1b]8;;http://x\x1b\\a\x1b]8;;\x1b\\": "a",
	"a\rb\x00\xff\u202e\x1b":                "a\ufffdb\ufffd\ufffd\ufffd\ufffd",
}

func TestPlainText(t *testing.T) {
	t.Parallel()
	for in, want := range plainTexts {
		if got := plainText(in); got != want {
			t.Errorf("plainText(%q) = %q, want %q", in, got, want)
		}
	}
}

func FuzzPlainText(f *testing.F) {
	for in := range plainTexts {
		f.Add(in)
	}
	f.Fuzz(func(t *testing.T, in string) {
		got := plainText(in)
		if !utf8.ValidString(got) || strings.ContainsFunc(got, func(r rune) bool { return unicode.IsControl(r) && r != '\t' && r != '\n' }) {
			t.Errorf("plainText(%q) = %q, which is not plain text", in, got)
		}
	})
}

func TestEndlessLineIsSentOnce(t *testing.T) {
	t.Parallel()
	joiner := lineJoiner{}
	part := []byte(strings.Repeat("x", 4<<10))
	var lines []logLine
	for range 256 {
		lines = append(lines, joiner.add(&skeinv1.LogsResponse{Pod: "a", Line: part, Partial: true})...)
	}
	if len(lines) != 1 || len(lines[0].Text) > maxLogLine+100 {
		t.Fatalf("got %d lines, want one truncated line", len(lines))
	}
	got := joiner.add(&skeinv1.LogsResponse{Batch: []*skeinv1.LogsResponse{
		{Pod: "b", Line: []byte("one "), Partial: true}, {Pod: "a", Line: part}, {Pod: "a", Line: []byte("next")}, {Pod: "b", Line: []byte("line\r")},
	}})
	if diff := cmp.Diff([]logLine{{Pod: "a", Text: "next"}, {Pod: "b", Text: "one line"}}, got); diff != "" {
		t.Errorf("lines (-want +got):\n%s", diff)
	}
}

func TestChartLeavesGaps(t *testing.T) {
	t.Parallel()
	got := newChart("Errors", bad, []float64{0, 2, math.NaN(), 0.5}, formatRate)
	want := chart{
		Name: "Errors", Tone: bad, Latest: "30/min", Peak: "2/s", Width: 4, Values: "0/s|2/s||30/min",
		Line: "M 0,98.0 1,6.0 2,6.0M 3,75.0 4,75.0", Area: "M0,100 0,98.0 1,6.0 2,6.0 2,100ZM3,100 3,75.0 4,75.0 4,100Z",
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("chart (-want +got):\n%s", diff)
	}
}

func TestFreeIsNeitherUsedNorRequested(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		heard     bool
		requested int64
		want      string
	}{{true, 100, "1000m"}, {true, 1500, "300m"}, {true, 3000, "0m"}, {false, 100, "–"}} {
		if got := newGauge("CPU", diagnose.NodeOverview{Heard: tt.heard}, 0.5, 2000, 1800, tt.requested, formatCPU).Free; got != tt.want {
			t.Errorf("%+v: free is %s", tt, got)
		}
	}
}

func TestGroupProblems(t *testing.T) {
	t.Parallel()
	roots, _ := groupProblems([]diagnose.Problem{{ID: "web", Cause: "n2"}, {ID: "n2", Object: "node/n2"}, {ID: "db", Cause: "hidden"}}, func(string) bool { return false })
	if len(roots) != 2 || roots[0].Link != "node?name=n2" || len(roots[0].Effects) != 1 || roots[1].ID != "db" {
		t.Errorf("got %+v, want n2 with one effect, and db", roots)
	}
}

func TestChartPeriod(t *testing.T) {
	const length = 288
	for _, tt := range []struct{ first, hours, skip int }{
		{0, 24, 0}, {215, 24, 0}, {216, 6, 216}, {275, 6, 216}, {276, 1, 276}, {287, 1, 276}, {length, 24, 0},
	} {
		points := make([]float64, length)
		points[0] = math.NaN()
		for i := tt.first; i < length; i++ {
			points[i] = 1
		}
		if hours, skip := chartPeriod(300, nil, points); hours != tt.hours || skip != tt.skip {
			t.Errorf("usage from point %d: got %d hours from point %d, want %d from %d", tt.first, hours, skip, tt.hours, tt.skip)
		}
	}
}
