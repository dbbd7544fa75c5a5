package main

import (
	"context"
	"fmt"
	"net/netip"
	"time"

	"github.com/skein-dev/skein/agent/lab/pebble"
)

// certificates measures how long a new site takes to respond with a certificate from Pebble. The
// first run also starts the routers and creates the ACME account.
func certificates(ctx context.Context, b *bench) error {
	return b.withLab(ctx, 3, func(l *lab) error {
		if err := l.awaitNodes(3); err != nil {
			return err
		}
		node := netip.MustParseAddrPort("10.213.0.2:443") // n2
		ca, err := pebble.Start(ctx, labName, b.dir, node.Addr())
		if err != nil {
			return err
		}
		defer ca.Stop()
		if _, err := l.command(ca.Router, "skein", "apply", "-f", "-"); err != nil {
			return err
		}
		f := figure{name: "expose --host: command to first 200 over TLS (ACME)", unit: "s", goal: "3 s"}
		for i := range b.runs {
			name := fmt.Sprint("web", i)
			if _, err := l.skein("run", name, "--image", "skein/demo:v1", "--port", "8080"); err != nil {
				return err
			}
			took, err := timed(func() error {
				if _, err := l.skein("expose", "deploy/"+name, "--port", "8080", "--host", name+".example.com"); err != nil {
					return err
				}
				return l.until("wait for the certificate", time.Minute, func() (bool, error) {
					_, err := ca.Get(ctx, node.String(), "https://"+name+".example.com/")
					if err != nil {
						sleep(ctx, 20*time.Millisecond)
					}
					return err == nil, err
				})
			})
			if err != nil {
				return err
			}
			f.values = append(f.values, seconds(took))
		}
		b.report(f)
		return nil
	})
}
