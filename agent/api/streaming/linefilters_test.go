package streaming

import (
	"regexp"
	"strconv"
	"testing"

	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func TestGrepLimitsUnfinishedLines(t *testing.T) {
	t.Parallel()
	const pods = 64
	text := make([]byte, maxGrepLine/2)
	matched := 0
	g := newGrep(regexp.MustCompile("^"), func(*skeinv1.LogsResponse) error {
		matched++
		return nil
	})
	for i := range pods {
		if err := g.add(&skeinv1.LogsResponse{Pod: strconv.Itoa(i), Line: text, Partial: true}); err != nil {
			t.Fatal(err)
		}
	}
	if held := (pods - matched) * len(text); held > maxGrepBytes {
		t.Errorf("%d bytes are held, want at most %d", held, maxGrepBytes)
	}
	if err := g.flush(); err != nil || matched != pods {
		t.Errorf("%d lines matched with error %v, want %d", matched, err, pods)
	}
}
