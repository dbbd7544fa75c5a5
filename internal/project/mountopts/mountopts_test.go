package mountopts

import (
	"testing"

	"github.com/google/go-cmp/cmp"
)

func TestParse(t *testing.T) {
	t.Parallel()
	got, err := Parse("data:populate,per-replica;tmp:tmpfs,exec,mode=1770,uid=0")
	want := map[string]Options{
		"data": {Populate: true, PerReplica: true},
		"tmp":  {Tmpfs: true, Exec: true, Mode: new(uint32(0o1770)), UID: new(uint32(0))},
	}
	if diff := cmp.Diff(want, got); err != nil || diff != "" {
		t.Errorf("Parse: %v (-want +got):\n%s", err, diff)
	}
	for _, value := range []string{"a", "a:", "a:suid", "a:mode=9", "a:mode=10000", "a:uid=-1", "a:tmpfs;"} {
		if _, err := Parse(value); err == nil {
			t.Errorf("Parse(%q) succeeded, want an error", value)
		}
	}
}

func FuzzParse(f *testing.F) {
	f.Add("data:populate,mode=755;tmp:tmpfs,uid=1,gid=2")
	f.Fuzz(func(t *testing.T, value string) {
		first, err := Parse(value)
		if err != nil {
			return
		}
		second, err := Parse(Format(first))
		if diff := cmp.Diff(first, second); err != nil || diff != "" {
			t.Errorf("round trip: %v\n%s", err, diff)
		}
	})
}
