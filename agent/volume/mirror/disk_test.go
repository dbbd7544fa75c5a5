package mirror

import (
	"os"
	"testing"

	"github.com/skein-dev/skein/internal/storage/mirrorstate"
	"github.com/skein-dev/skein/runtime/volume/mirror"
)

func TestMirrorIsKeptIfFailoverWasForcedWithoutIt(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct{ inSync, diverged, wantKept bool }{
		"in sync before a forced failover":     {inSync: true, diverged: true, wantKept: true},
		"out of date before a forced failover": {diverged: true},
		"replaced":                             {inSync: true},
	} {
		s := newIdleSupervisor(t)
		record := mirrorstate.Record{Primary: "a", Members: []mirrorstate.Member{{Image: "b", InSync: tc.inSync}}}
		if err := os.MkdirAll(s.copyDir("pvc-1"), 0o700); err != nil {
			t.Fatal(err)
		}
		if err := s.discard("pvc-1", mirror.Meta{Image: "b", Record: record}, tc.diverged); err != nil {
			t.Fatal(err)
		}

		if _, err := s.scan(); err != nil || (len(s.retired) == 1) != tc.wantKept {
			t.Fatalf("%s: the retired copies are %+v, %v; want one: %v", name, s.retired, err, tc.wantKept)
		}
		for _, retired := range s.retired {
			if err := s.deleteSnapshot(t.Context(), "pvc-1", retired.ID); err != nil {
				t.Errorf("%s: %v", name, err)
			}
		}
		if left, err := os.ReadDir(s.cfg.Images); err != nil || len(left) > 0 {
			t.Errorf("%s: the disk still has %v, %v", name, left, err)
		}
	}
}
