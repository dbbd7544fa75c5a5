package agent

import (
	"context"
	"errors"
	"net/netip"
	"time"

	"github.com/skein-dev/skein/agent/leader/certificate"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// routerRetry is the delay between queries of a router that is still starting.
const routerRetry = 50 * time.Millisecond

func (a *Agent) certificateConfig() certificate.Config {
	return certificate.Config{
		Public: a.cfg.PublicCA, AwaitRouter: a.awaitRouter,
		Lookup: func(ctx context.Context, host string) ([]netip.Addr, error) {
			return a.cfg.Host.LookupIP(ctx, "ip", host+".") // the trailing dot disables the host's search domains
		},
	}
}

// awaitRouter waits until a node's router has applied the log up to index and accepts connections.
// One open port is enough, because either port can answer an ACME challenge.
func (a *Agent) awaitRouter(ctx context.Context, node string, index uint64) error {
	problem := errors.New("the router has not applied its configuration")
	for {
		status, err := a.api.RouterOn(ctx, node, &skeinv1.RouterStatusRequest{WaitIndex: index})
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
