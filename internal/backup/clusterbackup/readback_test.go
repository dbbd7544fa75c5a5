package clusterbackup

import (
	"strings"
	"testing"
)

func TestHasContent(t *testing.T) {
	t.Parallel()
	want := strings.Repeat("pack", 20_000)
	for name, stored := range map[string]string{
		"intact":    want,
		"changed":   want[:50_000] + "x" + want[50_001:],
		"truncated": want[:len(want)-1],
		"extended":  want + "x",
		"missing":   "",
	} {
		store := newMemStore()
		if stored != "" {
			store.files["pack"] = memFile{data: []byte(stored)}
		}
		if got, err := hasContent(t.Context(), store, "pack", []byte(want)); err != nil || got != (stored == want) {
			t.Errorf("%s: got %v, %v", name, got, err)
		}
	}
}
