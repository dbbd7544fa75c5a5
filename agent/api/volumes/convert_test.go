package volumes

import (
	"strings"
	"testing"

	"github.com/skein-dev/skein/consensus/state"
)

func TestConversionPromisesAMirrorOnlyOnThreeNodes(t *testing.T) {
	for nodes, want := range map[int]string{1: "has one copy until", 2: `"skein volume mirror data --off -n shop"`, 3: "no mirror in sync yet"} {
		if got := missingMirrorText(state.Key{Namespace: "shop", Name: "data"}, nodes); !strings.Contains(got, want) {
			t.Errorf("with %d nodes: got %q, want %q", nodes, got, want)
		}
	}
}
