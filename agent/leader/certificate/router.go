package certificate

import (
	"context"
	"errors"
	"time"

	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// routerRetry is the delay between queries of a router that is still starting.
const routerRetry = 50 * time.Millisecond

// Routers reads the status of the router on any node.
type Routers interface {
	RouterOn(ctx context.Context, node string, req *skeinv1.RouterStatusRequest) (*skeinv1.RouterStatusResponse, error)
}

// AwaitRouter waits until a node's router has applied the log up to index and accepts connections.
// One open port is enough, because either port can answer an ACME challenge.
func AwaitRouter(ctx context.Context, routers Routers, node string, index uint64) error {
	problem := errors.New("the router has not applied its configuration")
	for {
		status, err := routers.RouterOn(ctx, node, &skeinv1.RouterStatusRequest{WaitIndex: index})
		if err != nil {
			return err
		}
		listening := status.GetReady()
		for _, l := range status.GetListeners() {
			listening = listening || l.GetError() == ""
		}
		if listening && status.GetIndex() >= index {
			return nil
		}
		if status.GetMessage() != "" {
			problem = errors.New(status.GetMessage())
		}
		select {
		case <-ctx.Done():
			return problem
		case <-time.After(routerRetry):
		}
	}
}
