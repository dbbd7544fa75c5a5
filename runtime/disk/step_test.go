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
	good := Write{Took: 10 * time.Millisecond}
	slow := Write{Took: 500 * time.Millisecond}
	failed := func(errno syscall.Errno) Write { return Write{Err: &errnoError{errno}} }
	touch := func(took time.Duration) Write { return Write{Took: took, Touch: true} }
	healthy := Sample{Free: 1000 * mb, Reserve: 64 * mb, Want: 64 * mb}
	with := func(base Sample, change func(*Sample)) Sample { change(&base); return base }
	wrote := func(w ...Write) Sample { return with(healthy, func(l *Sample) { l.Done = w }) }
	freed := func(free uint64, w ...Write) Sample {
		return Sample{Free: free, Want: 64 * mb, Done: w}
	}
	tests := map[string]struct {
		samples []Sample
		want    []string // kinds of problems
		actions Actions  // after the last sample
	}{
		"idle healthy disk":                         {samples: []Sample{healthy, healthy}},
		"busy healthy disk":                         {samples: []Sample{wrote(good), wrote(good)}},
		"reserve is created":                        {samples: []Sample{freed(200 * mb)}, actions: Actions{CreateReserve: true}},
		"reserve does not take the last free space": {samples: []Sample{freed(100 * mb)}},
		"ENOSPC frees the reserve": {
			samples: []Sample{wrote(good, failed(syscall.ENOSPC))},
			want:    []string{Full}, actions: Actions{FreeReserve: true, Probe: true},
		},
		"EDQUOT frees the reserve": {
			samples: []Sample{wrote(failed(syscall.EDQUOT))},
			want:    []string{Full}, actions: Actions{FreeReserve: true, Probe: true},
		},
		"still full if only the freed reserve is available": {
			samples: []Sample{wrote(failed(syscall.ENOSPC)), freed(64*mb, good)},
			want:    []string{Full}, actions: Actions{Probe: true},
		},
		"reserve is recreated when space returns": {
			samples: []Sample{wrote(failed(syscall.ENOSPC)), freed(300*mb, good)},
			want:    []string{Full}, actions: Actions{CreateReserve: true},
		},
		"healthy once the reserve is recreated": {samples: []Sample{wrote(failed(syscall.ENOSPC)), freed(300*mb, good), wrote(good)}},
		"mounted read-only": {
			samples: []Sample{with(healthy, func(l *Sample) { l.ReadOnly = true })},
			want:    []string{ReadOnly}, actions: Actions{Probe: true},
		},
		"write returns EROFS": {
			samples: []Sample{wrote(failed(syscall.EROFS))},
			want:    []string{ReadOnly}, actions: Actions{Probe: true},
		},
		"read-only until a write succeeds": {
			samples: []Sample{wrote(failed(syscall.EROFS)), healthy},
			want:    []string{ReadOnly}, actions: Actions{Probe: true},
		},
		"writable again": {samples: []Sample{wrote(failed(syscall.EROFS)), wrote(good)}},
		"write returns EIO": {
			samples: []Sample{wrote(failed(syscall.EIO))},
			want:    []string{Failing}, actions: Actions{Probe: true},
		},
		"write below the hang threshold": {
			samples: []Sample{with(healthy, func(l *Sample) { l.Waiting = 1900 * time.Millisecond })},
		},
		"hung write": {
			samples: []Sample{with(healthy, func(l *Sample) { l.Waiting = 2 * time.Second })},
			want:    []string{Slow},
		},
		"still slow after a hung write returns": {
			samples: []Sample{with(healthy, func(l *Sample) { l.Waiting = 9 * time.Second }), wrote(Write{Took: 9 * time.Second})},
			want:    []string{Slow}, actions: Actions{Probe: true},
		},
		"two slow writes":                   {samples: []Sample{wrote(slow, good, slow, good)}},
		"three slow writes":                 {samples: []Sample{wrote(slow), wrote(good, slow), wrote(slow)}, want: []string{Slow}, actions: Actions{Probe: true}},
		"still slow after four fast writes": {samples: []Sample{wrote(slow, slow, slow, good, good, good, good)}, want: []string{Slow}, actions: Actions{Probe: true}},
		"healthy after five fast writes":    {samples: []Sample{wrote(slow, slow, slow), wrote(good, good, good, good, good)}},
		"slow touches are ignored":          {samples: []Sample{wrote(touch(500*time.Millisecond), touch(time.Second), touch(time.Second))}},
		"hung touch": {
			samples: []Sample{with(healthy, func(l *Sample) { l.Waiting = 9 * time.Second }), wrote(touch(9 * time.Second))},
			want:    []string{Slow}, actions: Actions{Probe: true},
		},
		"touch returns EROFS": {
			samples: []Sample{wrote(Write{Touch: true, Err: syscall.EROFS})},
			want:    []string{ReadOnly}, actions: Actions{Probe: true},
		},
		"old slow writes are forgotten": {
			samples: []Sample{wrote(slow, slow, good, good, good, good, good, slow)},
		},
		"without a reserve, healthy after one successful write": {
			samples: []Sample{{Free: mb, Done: []Write{failed(syscall.ENOSPC)}}, {Free: mb, Done: []Write{good}}},
		},
	}
	for name, tt := range tests {
		t.Run(name, func(t *testing.T) {
			var s State
			var actions Actions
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
