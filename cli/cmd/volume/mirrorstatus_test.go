package volume

import (
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/skein-dev/skein/cli/internal/textutil"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func TestStatusOfRestoredVolume(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct{ primary, mirror, want string }{
		{"restored", "in sync", `disk was restored; waiting for a failover; see "skein status"`},
		{"primary", "restored", "used by pod/db"},
	} {
		copies := []*skeinv1.MirrorCopyInfo{{Node: "n1", State: tt.primary}, {Node: "n2", State: tt.mirror}}
		v := &skeinv1.VolumeInfo{Volume: "v", Pods: []string{"db"}, Mirror: &skeinv1.VolumeMirrorInfo{Copies: copies}}
		if got := volumeStatus(nil, v); got != tt.want {
			t.Errorf("status with the copies %v = %q, want %q", copies, got, tt.want)
		}
	}
}

func TestMirrorText(t *testing.T) {
	t.Parallel()
	m := &skeinv1.VolumeMirrorInfo{Problem: "node n3 is down", FlushLatencyUs: 2540, Copies: []*skeinv1.MirrorCopyInfo{
		{Node: "n1", State: "primary"},
		{Node: "n2", State: "resyncing", ResyncPercent: 40},
		{Node: "n3", NodeStatus: "Lost", State: "out of date", StaleSince: 60},
	}}
	got := []string{mirrorsText(m)}
	printMirror(func(name, text string) { got = append(got, name+": "+text) }, m)
	want := []string{
		"n2: resyncing 40%, n3 (lost): out of date (!)",
		"Mirrored: yes; a flush takes 2.5 ms on average",
		"Copy: n1, primary",
		"Copy: n2, resyncing 40%",
		"Copy: n3 (lost), out of date; lacks the writes after 1970-01-01 00:01 UTC",
		"Problem: too few current copies: node n3 is down",
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("text (-want +got):\n%s", diff)
	}
}

func TestTextOfFullThinVolume(t *testing.T) {
	t.Parallel()
	m := &skeinv1.VolumeMirrorInfo{Thin: true, DeviceBytes: 80 << 30, Copies: []*skeinv1.MirrorCopyInfo{
		{Node: "n1", State: "primary", Full: true},
		{Node: "n2", State: "out of date", Full: true},
	}}
	v := &skeinv1.VolumeInfo{Volume: "v", SizeBytes: 1 << 30, Measured: true, UsedBytes: 3 << 30, LimitBytes: 78 << 30, Mirror: m}

	got := []string{sizeText(v), usedText(v), mirrorsText(m), volumeStatus(nil, v)}
	want := []string{
		"1Gi requested; not enforced, limited by the disks and by a file system of 80Gi",
		"3Gi (300%)",
		"n2: out of date (disk full)",
		`writes wait for disk space; see "skein status"`,
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("text (-want +got):\n%s", diff)
	}
}

func TestDeletedThinVolumeHasNoPercentage(t *testing.T) {
	t.Parallel()
	v := &skeinv1.VolumeInfo{SizeBytes: 1 << 20, Measured: true, UsedBytes: 9 << 20, KeptUntil: 60, Mirror: &skeinv1.VolumeMirrorInfo{Thin: true}}
	if got := usedText(v); got != "9Mi" {
		t.Errorf("usedText = %q, want 9Mi", got)
	}
}

func TestOneCopyIsMarkedOnlyIfMirrorIsMissing(t *testing.T) {
	for problem, want := range map[string]string{"": "one copy", "no other node has room": textutil.OrNone("") + " (!)"} {
		m := &skeinv1.VolumeMirrorInfo{Copies: []*skeinv1.MirrorCopyInfo{{Node: "n1", State: "primary"}}, Problem: problem}
		if got := mirrorsText(m); got != want {
			t.Errorf("with the problem %q: got %q, want %q", problem, got, want)
		}
	}
}
