package volume

import "testing"

func TestFullID(t *testing.T) {
	kept := make([]deletedVolume, 3)
	for i, name := range []string{"pvc-0123abcd-4567", "pvc-0123ffff-4567", "pvc-9"} {
		kept[i].Metadata.Name = name
	}
	for prefix, want := range map[string]string{
		"pvc-0123abcd": "pvc-0123abcd-4567", "pvc-9": "pvc-9",
		"pvc-0123": "pvc-0123", "pvc-8": "pvc-8", "": "", // ambiguous, unknown, empty
	} {
		if got := fullID(kept, prefix); got != want {
			t.Errorf("fullID(%q) = %q, want %q", prefix, got, want)
		}
	}
}
