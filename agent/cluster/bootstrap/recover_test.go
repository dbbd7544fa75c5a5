package bootstrap

import (
	"strings"
	"testing"
)

func TestPrintLostSuggestsOneCommandPerNode(t *testing.T) {
	var out strings.Builder
	printLost(&out, nil)
	if out.Len() != 0 {
		t.Errorf("no lost nodes: got %q, want no output", out.String())
	}
	printLost(&out, []string{"n2", "n3"})
	if want := "run:\n  skein node rm n2\n  skein node rm n3\n"; !strings.HasSuffix(out.String(), want) {
		t.Errorf("got %q, want suffix %q", out.String(), want)
	}
}
