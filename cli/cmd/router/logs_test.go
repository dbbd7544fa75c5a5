package router

import (
	"strings"
	"testing"

	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func TestWriteLogLines(t *testing.T) {
	t.Parallel()
	msg := &skeinv1.RouterLogsResponse{Node: "n1", Lines: []byte("a\rb\n\tmain.go:1\n")}
	for withNode, want := range map[bool]string{true: "n1 | a\\rb\nn1 |     main.go:1\n", false: "a\\rb\n    main.go:1\n"} {
		var got strings.Builder
		writeLogLines(&got, msg, withNode)
		if got.String() != want {
			t.Errorf("writeLogLines with withNode = %t wrote %q, want %q", withNode, &got, want)
		}
	}
}
