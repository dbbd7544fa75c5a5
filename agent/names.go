package agent

import (
	"context"
	"path/filepath"
	"sync"
	"time"

	leadernames "github.com/skein-dev/skein/agent/leader/volume/names"
	"github.com/skein-dev/skein/agent/node"
	"github.com/skein-dev/skein/agent/volume/names"
	"github.com/skein-dev/skein/consensus"
	"github.com/skein-dev/skein/internal/storage/volumename"
	"github.com/skein-dev/skein/internal/storage/volumename/namemsg"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/runtime/volume"
)

// newNameKeeper returns the component that keeps the names of this node's volumes.
func (a *Agent) newNameKeeper() *names.Keeper {
	cfg := names.Config{
		Node: a.cfg.Name, Dir: filepath.Join(a.cfg.DataDir, VolumesDir), Store: a.replica.Store(), Synced: a.replica.SyncedC(),
		Leader: a.nameLeader, LeaderChanged: a.cluster.LeaderChanged, Running: a.runningContainers, Now: a.cfg.Host.Now, Logger: a.log,
		Origin: func() volumename.Origin {
			return volumename.Origin{Cluster: a.id.ClusterID(), Recoveries: a.id.Generation().Number}
		},
	}
	if store, onDisk := a.volumes.(*volume.Store); onDisk {
		cfg.Disk = store
	}
	return names.New(cfg)
}

func (a *Agent) nameLeader() names.Leader {
	switch leader := a.cluster.Leader(); leader {
	case "":
		return nil
	case a.cfg.Name:
		return localNameLeader{volumeNames{a}}
	default:
		return a.cluster.Volumes(leader)
	}
}

func (a *Agent) runningContainers(ctx context.Context) ([]names.Container, error) {
	uses, err := a.node.RunningImages(ctx)
	var containers []names.Container
	for _, use := range uses {
		containers = append(containers, names.Container(use))
	}
	return containers, err
}

func (a *Agent) recordImage(ctx context.Context, use node.ImageUse) error {
	return a.names.Starting(ctx, names.Container(use))
}

// localNameLeader is the names.Leader of an agent that is itself the leader.
type localNameLeader struct{ names volumeNames }

func (l localNameLeader) ReportNames(ctx context.Context, req *skeinv1.ReportNamesRequest) (*skeinv1.ReportNamesResponse, error) {
	return l.names.ReportNames(ctx, l.names.agent.cfg.Name, req)
}

func (l localNameLeader) RecordRuns(ctx context.Context, req *skeinv1.RecordRunsRequest) (*skeinv1.RecordRunsResponse, error) {
	return l.names.RecordRuns(ctx, l.names.agent.cfg.Name, req)
}

// volumeNames gives the API access to the names of volumes.
type volumeNames struct{ agent *Agent }

func (v volumeNames) Registry() *leadernames.Registry { return v.agent.leader.VolumeNames() }

func (v volumeNames) ReportNames(ctx context.Context, node string, req *skeinv1.ReportNamesRequest) (*skeinv1.ReportNamesResponse, error) {
	registry := v.Registry()
	if registry == nil {
		return nil, consensus.ErrNotLeader
	}
	v.agent.api.DiscardAbandoned(ctx, node, req.GetStaged())
	return registry.Report(node, req)
}

// storeRunsTimeout is how long a container waits for other nodes to store its image.
const storeRunsTimeout = 2 * time.Second

func (v volumeNames) RecordRuns(ctx context.Context, node string, req *skeinv1.RecordRunsRequest) (*skeinv1.RecordRunsResponse, error) {
	registry := v.Registry()
	if registry == nil {
		return nil, consensus.ErrNotLeader
	}
	project, others := registry.Started(node, namemsg.ProjectOf(req.GetRuns()))
	runs := namemsg.Project(project)

	ctx, cancel := context.WithTimeout(ctx, storeRunsTimeout)
	defer cancel()

	// A node that fails gets the runs in the response to its next report.
	var calls sync.WaitGroup
	for _, other := range others {
		store := v.StoreRuns
		if other != v.agent.cfg.Name {
			if alive, _ := v.agent.gossip.Alive(other); !alive {
				continue
			}
			store = v.agent.cluster.Volumes(other).StoreRuns
		}
		calls.Go(func() { _, _ = store(ctx, &skeinv1.StoreRunsRequest{Runs: runs}) })
	}
	calls.Wait()
	return &skeinv1.RecordRunsResponse{Runs: runs}, nil
}

func (v volumeNames) StoreRuns(ctx context.Context, req *skeinv1.StoreRunsRequest) (*skeinv1.StoreRunsResponse, error) {
	return &skeinv1.StoreRunsResponse{}, v.agent.names.Store(ctx, namemsg.ProjectOf(req.GetRuns()))
}
