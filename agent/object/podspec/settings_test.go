package podspec

import (
	"testing"

	"github.com/google/go-cmp/cmp"
)

func TestParseSettings(t *testing.T) {
	t.Parallel()
	got, err := ParseSettings("pids=100 cpuset=0-2,5 oom-score-adj=0 umask=027 log-bytes=4096 group=video group=audio")
	want := Settings{PIDs: 100, CPUSet: "0-2,5", OOMScoreAdj: new(0), Umask: new(uint32(0o27)), LogBytes: 4096, Groups: []string{"video", "audio"}}
	if diff := cmp.Diff(want, got); err != nil || diff != "" {
		t.Errorf("error %v, (-want +got):\n%s", err, diff)
	}
	for _, text := range []string{"pids=0", "pids", "cpuset=all", "oom-score-adj=-1001", "umask=1000", "umask=8", "group=a:b", "swap=1"} {
		if _, err := ParseSettings(text); err == nil {
			t.Errorf("%q was accepted", text)
		}
	}
}

func FuzzParseSettings(f *testing.F) {
	f.Add("pids=100 cpuset=0-2,5 oom-score-adj=-5 umask=027 log-bytes=4096 group=video")
	f.Fuzz(func(t *testing.T, text string) {
		s, err := ParseSettings(text)
		if err == nil && (s.PIDs < 0 || s.LogBytes < 0 || s.Umask != nil && *s.Umask > 0o777 || s.OOMScoreAdj != nil && *s.OOMScoreAdj < -1000) {
			t.Errorf("%q is out of range: %+v", text, s)
		}
	})
}
