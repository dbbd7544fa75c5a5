package disk

import (
	"maps"
	"slices"
	"syscall"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
)

func TestStep(t *testing.T) {
	good, slow := Write{Took: 10 * time.Millisecond}, Write{Took: 500 * time.Millisecond}
	failed := func(errno syscall.Errno) Write { return Write{Err: &errnoError{errno}} }
	touch := func(took time.Duration) Write { return Write{Took: took, Touch: true} }
	healthy := Look{Free: 1000 * mb, Reserve: 64 * mb, Want: 64 * mb}
	with := func(base Look, change func(*Look)) Look { change(&base); return base }
	wrote := func(w ...Write) Look { return with(healthy, func(l *Look) { l.Done = w }) }
	freed := func(free uint64, w ...Write) Look {
		return Look{Free: free, Want: 64 * mb, Done: w}
	}
	tests := map[string]struct {
		samples []Look
		want    []string // kinds of problems
		actions Orders   // after the last sample
	}{
		"idle healthy disk":                         {samples: []Look{healthy, healthy}},
		"busy healthy disk":                         {samples: []Look{wrote(good), wrote(good)}},
		"reserve is created":                        {samples: []Look{freed(200 * mb)}, actions: Orders{Make: true}},
		"reserve does not take the last free space": {samples: []Look{freed(100 * mb)}},
		"ENOSPC frees the reserve": {
			samples: []Look{wrote(good, failed(syscall.ENOSPC))},
			want:    []string{Full}, actions: Orders{Free: true, Probe: true},
		},
		"EDQUOT frees the reserve": {
			samples: []Look{wrote(failed(syscall.EDQUOT))},
			want:    []string{Full}, actions: Orders{Free: true, Probe: true},
		},
		"still full with only the reserve's space": {
			samples: []Look{wrote(failed(syscall.ENOSPC)), freed(64*mb, good)},
			want:    []string{Full}, actions: Orders{Probe: true},
		},
		"reserve is recreated when space returns": {
			samples: []Look{wrote(failed(syscall.ENOSPC)), freed(300*mb, good)},
			want:    []string{Full}, actions: Orders{Make: true},
		},
		"healthy once the reserve is recreated": {samples: []Look{wrote(failed(syscall.ENOSPC)), freed(300*mb, good), wrote(good)}},
		"mounted read-only": {
			samples: []Look{with(healthy, func(l *Look) { l.ReadOnly = true })},
			want:    []string{ReadOnly}, actions: Orders{Probe: true},
		},
		"write returns EROFS": {
			samples: []Look{wrote(failed(syscall.EROFS))},
			want:    []string{ReadOnly}, actions: Orders{Probe: true},
		},
		"read-only until a write succeeds": {
			samples: []Look{wrote(failed(syscall.EROFS)), healthy},
			want:    []string{ReadOnly}, actions: Orders{Probe: true},
		},
		"writable again": {samples: []Look{wrote(failed(syscall.EROFS)), wrote(good)}},
		"write returns EIO": {
			samples: []Look{wrote(failed(syscall.EIO))},
			want:    []string{Failing}, actions: Orders{Probe: true},
		},
		"write below the hang threshold": {
			samples: []Look{with(healthy, func(l *Look) { l.Waiting = 1900 * time.Millisecond })},
		},
		"hung write": {
			samples: []Look{with(healthy, func(l *Look) { l.Waiting = 2 * time.Second })},
			want:    []string{Slow},
		},
		"still slow after a hung write returns": {
			samples: []Look{with(healthy, func(l *Look) { l.Waiting = 9 * time.Second }), wrote(Write{Took: 9 * time.Second})},
			want:    []string{Slow}, actions: Orders{Probe: true},
		},
		"two slow writes":                 {samples: []Look{wrote(slow, good, slow, good)}},
		"three slow writes":               {samples: []Look{wrote(slow), wrote(good, slow), wrote(slow)}, want: []string{Slow}, actions: Orders{Probe: true}},
		"four fast writes do not recover": {samples: []Look{wrote(slow, slow, slow, good, good, good, good)}, want: []string{Slow}, actions: Orders{Probe: true}},
		"five fast writes recover":        {samples: []Look{wrote(slow, slow, slow), wrote(good, good, good, good, good)}},
		"slow touches are ignored":        {samples: []Look{wrote(touch(500*time.Millisecond), touch(time.Second), touch(time.Second))}},
		"hung touch": {
			samples: []Look{with(healthy, func(l *Look) { l.Waiting = 9 * time.Second }), wrote(touch(9 * time.Second))},
			want:    []string{Slow}, actions: Orders{Probe: true},
		},
		"touch returns EROFS": {
			samples: []Look{wrote(Write{Touch: true, Err: syscall.EROFS})},
			want:    []string{ReadOnly}, actions: Orders{Probe: true},
		},
		"old slow writes are forgotten": {
			samples: []Look{wrote(slow, slow, good, good, good, good, good, slow)},
		},
		"without a reserve one write recovers": {
			samples: []Look{{Free: mb, Done: []Write{failed(syscall.ENOSPC)}}, {Free: mb, Done: []Write{good}}},
		},
	}
	for name, tt := range tests {
		t.Run(name, func(t *testing.T) {
			var s State
			var actions Orders
			for _, l := range tt.samples {
				s, actions = Step(s, l)
			}
			got := slices.Sorted(maps.Keys(s.problems("/data")))
			if diff := cmp.Diff(tt.want, got); diff != "" {
				t.Errorf("problems (-want +got):\n%s", diff)
			}
			if diff := cmp.Diff(tt.actions, actions); diff != "" {
				t.Errorf("actions (-want +got):\n%s", diff)
			}
		})
	}
}
