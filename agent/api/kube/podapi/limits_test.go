package podapi

import (
	"io"
	"strings"
	"testing"
)

func TestTerminalSizesAreLimitedInLength(t *testing.T) {
	t.Parallel()
	const size = `{"Width":80,"Height":24}`
	input := strings.Repeat(size, 1000) + `{"Padding":"` + strings.Repeat("x", 4*maxSizeBytes) + `"}` + size
	got := 0
	for range decodeSizes(t.Context(), strings.NewReader(input)) {
		got++
	}
	if got != 1000 {
		t.Errorf("got %d sizes, want the 1000 before the long one", got)
	}
}

func TestForwardedConnectionsAreLimited(t *testing.T) {
	t.Parallel()
	var forward forwarder
	opened := 0
	// Each connection opens another while it is open itself.
	forward = forwarder(func(port int32, stream io.ReadWriteCloser) error {
		opened++
		if opened > 10 {
			return nil
		}
		return forward(port, stream)
	}).limited(3)
	for _, want := range []int{3, 6} {
		if err := forward(80, nil); err == nil || opened != want {
			t.Errorf("%d connections were opened with error %v, want %d and a refusal", opened, err, want)
		}
	}
}
