package compose

import (
	"context"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestReplicasGetDistinctHostNames(t *testing.T) {
	t.Parallel()
	file := filepath.Join(t.TempDir(), "compose.yaml")
	if err := os.WriteFile(file, []byte("services:\n  my_worker: {image: worker}\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	scaled := func(context.Context, string) (*Stored, error) { return &Stored{Scaled: []string{"my-worker"}}, nil }
	for name, test := range map[string]struct {
		options Options
		shared  bool
	}{
		"one replica":        {Options{}, true},
		"scaled":             {Options{Scale: map[string]int{"my_worker": 3}}, false},
		"scaled earlier":     {Options{Stored: scaled}, false},
		"scaled back to one": {Options{Stored: scaled, Scale: map[string]int{"my_worker": 1}}, true},
	} {
		test.options.Files = []string{file}
		test.options.Name = "shop"
		if got := convertToText(t, test.options); strings.Contains(got, "hostname: my-worker") != test.shared {
			t.Errorf("%s: want fixed host name = %t, got:\n%s", name, test.shared, got)
		}
	}
}
