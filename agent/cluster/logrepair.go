package cluster

import (
	"context"

	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// LeaveRaft asks the leader to remove this node from Raft, because its log is damaged. It returns
// the index of a committed configuration without this node.
func (c *Cluster) LeaveRaft(ctx context.Context, damage string) (uint64, error) {
	leader := c.Leader()
	if leader == "" {
		return 0, ErrNoLeader
	}
	resp, err := c.Client(leader).LeaveRaft(ctx, &skeinv1.LeaveRaftRequest{Damage: damage})
	return resp.GetIndex(), err
}

// ReportLogRepair reports a repair of this node's Raft log to the leader, which may be this node.
func (c *Cluster) ReportLogRepair(ctx context.Context, req *skeinv1.ReportLogRepairRequest) error {
	leader := c.Leader()
	switch leader {
	case "":
		return ErrNoLeader
	case c.name:
		return c.duties.RecordLogRepair(ctx, leader, req)
	}
	_, err := c.Client(leader).ReportLogRepair(ctx, req)
	return err
}

// requestedAddresses returns the addresses that claims do not release.
func requestedAddresses(claims []*skeinv1.AddressClaim) (addresses []string) {
	for _, claim := range claims {
		if !claim.GetReleased() {
			addresses = append(addresses, claim.GetAddress())
		}
	}
	return addresses
}
