package archive

import (
	"bytes"
	"os"
	"strings"
	"testing"
)

func TestPathsBeyondPathMax(t *testing.T) {
	t.Parallel()
	from, err := os.OpenRoot(t.TempDir())
	noError(t, err)
	defer from.Close()
	to, err := os.OpenRoot(t.TempDir())
	noError(t, err)
	defer to.Close()
	deep := strings.Repeat(strings.Repeat("d", 250)+"/", 70)
	noError(t, from.MkdirAll(deep, 0o700), from.WriteFile(deep+"f", []byte("deep"), 0o600), from.WriteFile(deep+"gone", nil, 0o600), from.Link(deep+"f", "link"))
	full, _ := save(t, from.Name(), "one")
	_, changes := storedChain(t, "long-paths") // of the same tree; deletes gone
	_, err = Unpack(t.Context(), to.Name(), noLimit, bytes.NewReader(full), bytes.NewReader(changes))
	noError(t, err)
	for _, name := range []string{deep + "f", "link"} {
		if got, err := to.ReadFile(name); string(got) != "deep" {
			t.Errorf("restored file %.10s contains %q, %.100v; want deep", name, got, err)
		}
	}
	if _, err := to.Stat(deep + "gone"); !os.IsNotExist(err) {
		t.Errorf("deleted file: got %.100v, want it not to exist", err)
	}
}
