package agent

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"testing"
)

func TestDemoImageIsNeverPulled(t *testing.T) {
	dial := func(_ context.Context, _, address string) (net.Conn, error) {
		t.Errorf("the agent connected to %s", address)
		return nil, net.ErrClosed
	}
	open := openRegistry(Config{RegistryDial: dial}, slog.New(slog.DiscardHandler))

	if _, err := open(t.Context(), "skein/demo:v1"); !errors.Is(err, errDemoImage) {
		t.Errorf("got %v, want %v", err, errDemoImage)
	}
}
