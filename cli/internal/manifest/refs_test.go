package manifest

import (
	"testing"

	"github.com/skein-dev/skein/cli/internal/cmdutil"
)

func TestRefsRepeatedKey(t *testing.T) {
	t.Parallel()
	refs, err := Refs((&cmdutil.Session{}), &Manifest{Data: []byte("kind: Pod\nmetadata:\n  name: a\n  name: b\n---\n")}, "default")
	if err != nil || len(refs) != 1 || refs[0].GetName() != "b" {
		t.Errorf("got %v, %v, want pod/b", refs, err)
	}
}
