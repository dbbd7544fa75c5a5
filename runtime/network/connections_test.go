//go:build kernel

package network

import (
	"errors"
	"fmt"
	"io/fs"
	"testing"
)

func TestConnections(t *testing.T) {
	t.Parallel()
	p, ln := listenInPod(t, "tcp", ":7")
	client := dialAndSend(t, p, "").LocalAddr()
	accept(t, ln)

	want := fmt.Sprintf("[{127.0.0.1:7 %[1]s}] [{%[1]s 127.0.0.1:7}] <nil>", client)
	if got := fmt.Sprint(p.Connections("a")); got != want {
		t.Errorf("Connections() = %s, want %s", got, want)
	}
	if _, _, err := p.Connections("deleted"); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("without a namespace: got %v, want ErrNotExist", err)
	}
}
