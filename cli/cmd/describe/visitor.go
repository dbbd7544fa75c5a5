package describe

import (
	"fmt"
	"net/netip"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/target"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// explainVisitor prints the IPv6 networks for which an address stands in.
func explainVisitor(s *cmdutil.Session, c *cli.Context, addr netip.Addr) error {
	if c.String("output") != "" {
		return clierr.Usage("", "--output does not apply to an address")
	}
	cluster, err := target.ConnectFor(s, c, nil)
	if err != nil {
		return err
	}
	resp, err := cluster.ExplainVisitor(c.Context, &skeinv1.ExplainVisitorRequest{Address: addr.String()})
	if err != nil {
		return err
	}

	if silent := resp.GetSilentNodes(); len(silent) > 0 {
		s.Warn([]string{"these nodes did not answer: " + strings.Join(silent, ", ")})
	}
	if len(resp.GetNetworks()) == 0 {
		return clierr.Failed("a node remembers its latest visitors until it is upgraded or rebooted",
			"%s stands in for an IPv6 visitor, but no node remembers one with that address", addr)
	}
	fmt.Fprintf(s.Stdout, "%s stands in for IPv6 visitors from %s\n", addr, strings.Join(resp.GetNetworks(), " and "))
	return nil
}
