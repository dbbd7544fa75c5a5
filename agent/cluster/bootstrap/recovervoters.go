package bootstrap

import (
	"context"
	"crypto"
	"fmt"
	"net"
	"slices"
	"strings"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connecthttp"

	"github.com/skein-dev/skein/agent/auth/identity"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

// otherVoters lists the reachable voters of a generation.
type otherVoters struct {
	intact  []string // have not reported damage
	damaged []string // cannot vote
}

// voters returns the names of the voters, including this node. A salvaged state may be older than a
// promotion, so the voters that the node has recorded in its identity count too.
func (f *voterLog) voters(id *identity.Identity) []string {
	var names []string
	for _, m := range f.copy.Members {
		if m.Voter {
			names = append(names, m.Name)
		}
	}
	if f.salvage == nil {
		return names
	}

	for _, p := range id.Peers() {
		if !slices.Contains(names, p.Name) {
			names = append(names, p.Name)
		}
	}
	return names
}

// hasDamagedLog reports whether a node of id's generation says that it cannot use its Raft log.
func hasDamagedLog(ctx context.Context, id *identity.Identity, peer identity.Peer) bool {
	ctx, cancel := context.WithTimeout(ctx, voterQueryTimeout)
	defer cancel()

	// As for a query of the generation, a certificate of the cluster's CA is enough.
	dialer := identity.NewDialer(id, func(string, crypto.PublicKey, string) error { return nil }, identity.TCPDialer())
	client := identity.NodeClient(func(ctx context.Context, node string) (net.Conn, error) {
		conn, err := dialer.Dial(ctx, peer.Addr.String(), identity.ProtoNode, node)
		if err != nil {
			return nil, err
		}
		return conn, nil
	})
	defer client.CloseIdleConnections()

	service := skeinv1connect.NewPeerServiceClient(connect.NewClient(connecthttp.NewTransport(client, "http://"+peer.Name)))
	resp, err := service.Leader(ctx, &skeinv1.LeaderRequest{})
	return err == nil && resp.GetLogDamage() != ""
}

// checkAlone refuses to recover from a damaged log while other voters run. They may have a newer state.
func (r Recovery) checkAlone(others otherVoters, voters int) error {
	const compare = `run "skeind recover" on each voter, and then "skeind recover --yes --force" on only one: that with the highest last entry`

	switch {
	case r.Force:
	case len(others.intact)*2 > voters:
		return &UsageError{
			Text: "a majority of the voters is reachable and reports no damage, so the cluster can replace this node's Raft log by itself",
			Hint: `run "skein status" to see why it has not`,
		}
	case len(others.intact) > 0:
		return &UsageError{
			Text: strings.Join(others.intact, " and ") + " reported no damage, so a recovery here would lose more",
			Hint: `run "skeind recover" on ` + others.intact[0] + " instead",
		}
	case len(others.damaged) > 0 && r.Yes:
		return &UsageError{Text: "the damaged files of " + strings.Join(others.damaged, " or ") + " may have a newer state", Hint: compare}
	case len(others.damaged) > 0:
		fmt.Fprintf(r.Out, "No reachable voter has an intact log. To lose the least, %s.\n", compare)
	}
	return nil
}
