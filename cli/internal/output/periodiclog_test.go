package output

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"

	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// logOf returns the lines that a Progress without a terminal prints during run and the hour after it.
func logOf(t *testing.T, run func(*Progress)) (lines []string) {
	t.Helper()
	synctest.Test(t, func(*testing.T) {
		var b strings.Builder
		p := NewProgress(&b, false, nil)
		run(p)
		time.Sleep(time.Hour)

		p.mu.Lock()
		defer p.mu.Unlock()
		for line := range strings.Lines(b.String()) {
			lines = append(lines, strings.TrimSuffix(line, "\n"))
		}
	})
	return lines
}

func TestPeriodicLog(t *testing.T) {
	const second = time.Second
	tests := map[string]struct {
		run  func(*Progress)
		want []string
	}{
		"a short transfer prints nothing": {
			func(p *Progress) {
				bar := NewBar(p, "saving", time.Now)
				bar.Set(1<<20, 8<<20)
				time.Sleep(second)
				bar.Clear()
			},
			nil,
		},
		"a long transfer prints its latest state": {
			func(p *Progress) {
				bar := NewBar(p, "saving", time.Now)
				bar.Set(0, 8<<20)
				time.Sleep(second)
				bar.Set(2<<20, 8<<20)
				time.Sleep(2 * second)
				bar.Clear()
			},
			[]string{"saving: 2Mi of 8Mi, 2Mi/s, 3s left (after 2s)"},
		},
		"other lines postpone it": {
			func(p *Progress) {
				p.Update("web", "", "0 of 1 ready")
				time.Sleep(second)
				p.Update("db", "", "0 of 1 ready")
				time.Sleep(3 * second)
				p.Done("db", "")
				p.Done("web", "")
			},
			[]string{"web: 0 of 1 ready", "db: 0 of 1 ready", "web: 0 of 1 ready, and 1 more (after 3s)"},
		},
		"a pull explains the wait": {
			func(p *Progress) {
				p.Update("web", "", "0 of 1 ready")
				p.UpdatePulls("web", []*skeinv1.ImagePull{{Node: "n1", Image: "nginx"}})
				time.Sleep(3 * second)
				p.Done("web", "")
			},
			[]string{"web: 0 of 1 ready", "n1 is pulling nginx", "n1  pulling nginx (after 2s)"},
		},
	}
	for name, tt := range tests {
		t.Run(name, func(t *testing.T) {
			if diff := cmp.Diff(tt.want, logOf(t, tt.run)); diff != "" {
				t.Errorf("lines (-want +got):\n%s", diff)
			}
		})
	}
}

func TestPeriodicLogSlowsDown(t *testing.T) {
	lines := logOf(t, func(p *Progress) {
		p.UpdateLive("saving", "reading")
		time.Sleep(time.Hour)
		p.Done("saving", "")
	})
	if len(lines) < 50 || len(lines) > 70 {
		t.Errorf("got %d lines in an hour, want about 65", len(lines))
	}
}
