package agent

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"time"

	"github.com/google/uuid"
	"k8s.io/apiserver/pkg/authentication/user"

	"github.com/skein-dev/skein/agent/api"
	"github.com/skein-dev/skein/agent/auth/identity"
	"github.com/skein-dev/skein/agent/leader"
	"github.com/skein-dev/skein/agent/leader/addressroute"
	"github.com/skein-dev/skein/agent/leader/certificate"
	"github.com/skein-dev/skein/agent/leader/directories"
	"github.com/skein-dev/skein/agent/leader/dnsrecords"
	leadermaintenance "github.com/skein-dev/skein/agent/leader/maintenance"
	"github.com/skein-dev/skein/agent/leader/pathmoves"
	"github.com/skein-dev/skein/agent/leader/releases"
	"github.com/skein-dev/skein/agent/leader/releases/write"
	"github.com/skein-dev/skein/agent/network/dnsprovider"
	"github.com/skein-dev/skein/agent/network/dnsprovider/providers"
	"github.com/skein-dev/skein/agent/node"
	"github.com/skein-dev/skein/agent/object"
	clusterobject "github.com/skein-dev/skein/agent/object/cluster"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/agent/store"
	"github.com/skein-dev/skein/internal/backup/clusterbackup"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// newLeader returns the controllers that run while this node is the leader.
func newLeader(cfg *Config, auth *authGroup, cluster *clusterGroup, runtime *runtimeGroup, network *networkGroup, node *node.Node, api later[api.Server]) *leader.Leader {
	usage := nodeUsage{self: cfg.Name, cluster: cluster, network: network, node: node}
	return leader.New(leader.Config{
		Name:           cfg.Name,
		Consensus:      cluster.raft,
		Voting:         cluster.raft,
		Prober:         prober{cluster},
		Answers:        prober{cluster}.Answers,
		Preparer:       cluster.VoterKeys(),
		Sampler:        usage,
		VolumeUsage:    usage,
		Backups:        dueBackups{api},
		ClusterBackups: scheduledBackups{api},
		Maintenance:    maintainedCluster{api},
		Registry:       runtime.images,
		Admitter:       admitter{api},
		AwaitClosure:   network.activity.AwaitClosureOn,
		AddressRoutes:  addressRouteConfig(cfg, auth.id),
		Activity:       network.activity,
		Inspector:      func() releases.Inspector { return api().Inspection },
		DataWork:       func(namespace string, claims []string) string { return api().DataWorkOn(namespace, claims) },
		Objects:        func() *store.Store { return api().Store },
		Files:          func() write.Files { return api().ReleaseFiles },
		Aggregated:     func() leader.AggregatedAPIs { return api().Aggregated },
		PathMoves:      func() pathmoves.API { return api().PathMoves },
		Directories:    func() directories.API { return api().Directories },
		ActAs:          func(ctx context.Context, s *release.Submitter) (write.Actor, error) { return api().ActAs(ctx, s) },
		CA:             auth.id.CA(),
		ClusterID:      auth.id.ClusterID(),
		Certificates:   certificateConfig(cfg, api),
		DNS:            dnsConfig(cfg, auth.id),
		Observers:      func() func(string) []string { return cluster.gossip.Ring().Observers },
		Load:           cluster.nodeLoad,
		DiskFree:       cluster.nodeDiskFree,
		Generation:     func() uint64 { return auth.id.Generation().Number },
		Now:            cfg.Host.Now,
		UID:            uuid.NewString,
		Random:         randomNumber,
		Sealer:         cluster.VoterKeys(),
		Format:         cluster.format.Writable,
		Ranges:         auth.ranges,
		Logger:         cfg.Logger,
	})
}

func addressRouteConfig(cfg *Config, id *identity.Identity) addressroute.Config {
	return addressroute.Config{
		Dial: cfg.Host.DialOutward, Program: cfg.AddressProgram,
		Cluster: func() string { return fmt.Sprintf("%s-%d", id.ClusterID(), id.Generation().Number) },
	}
}

func dnsConfig(cfg *Config, id *identity.Identity) dnsrecords.Config {
	return dnsrecords.Config{ClusterID: id.ClusterID(), Open: func(provider dnsprovider.Config) (dnsprovider.Provider, error) {
		provider.Dial = cfg.Host.DialOutward
		return providers.New(provider)
	}}
}

func certificateConfig(cfg *Config, api later[api.Server]) certificate.Config {
	return certificate.Config{
		Public: cfg.PublicCA,
		AwaitRouter: func(ctx context.Context, node string, index uint64) error {
			return certificate.AwaitRouter(ctx, api(), node, index)
		},
		DNS: certificate.DNSConfig{Resolver: net.DefaultResolver, Dial: cfg.Host.DialOutward},
		Lookup: func(ctx context.Context, host string) ([]netip.Addr, error) {
			return cfg.Host.LookupIP(ctx, "ip", host+".") // the trailing dot disables the host's search domains
		},
	}
}

// admitter gives the leader's controllers the API's webhooks.
type admitter struct{ api later[api.Server] }

func (w admitter) MatchesCreate(obj object.Object) bool {
	return w.api().Webhooks.MatchesCreate(obj)
}

func (w admitter) MutatesCreate(obj object.Object) bool {
	return w.api().Webhooks.MutatesCreate(obj)
}

func (w admitter) AdmitCreate(ctx context.Context, by user.Info, obj object.Object) (object.Object, error) {
	return w.api().Webhooks.AdmitCreate(ctx, by, obj)
}

// scheduledBackups lets the leader run backups through the API server.
type scheduledBackups struct{ api later[api.Server] }

func (s scheduledBackups) CreateBackup(ctx context.Context, b *clusterobject.BackupSchedule) (*clusterbackup.Record, *clusterbackup.Contents, error) {
	return s.api().ClusterBackups.CreateBackup(ctx, b)
}

func (s scheduledBackups) PruneBackups(ctx context.Context, b *clusterobject.BackupSchedule, latest string) (*clusterbackup.Pruned, error) {
	return s.api().ClusterBackups.PruneBackups(ctx, b, latest)
}

func (s scheduledBackups) CheckPacks(ctx context.Context, b *clusterobject.BackupSchedule, cursor string, limit time.Duration) (clusterbackup.PackCheck, error) {
	return s.api().ClusterBackups.CheckPacks(ctx, b, cursor, limit)
}

func (s scheduledBackups) LastVerification(ctx context.Context, b *clusterobject.BackupSchedule) (clusterbackup.Verification, error) {
	return s.api().ClusterBackups.LastVerification(ctx, b)
}

// dueBackups runs the backups and verifications that the leader schedules.
type dueBackups struct{ api later[api.Server] }

func (d dueBackups) RunBackup(ctx context.Context, node string, req *skeinv1.StoreVolumeRequest) (*skeinv1.StoreVolumeResponse, error) {
	out, err := d.api().StoreVolume(ctx, node, req)
	return out, d.api().ErrorWithHint(ctx, err)
}

func (d dueBackups) VerifyBackup(ctx context.Context, namespace, claim string) (*skeinv1.VerifyBackupResponse, error) {
	out, err := d.api().VerifyClaim(ctx, &skeinv1.VerifyBackupStart{Namespace: namespace, Claim: claim})
	return out, d.api().ErrorWithHint(ctx, err)
}

// maintainedCluster lets the leader reach the hosts through the API server.
type maintainedCluster struct{ api later[api.Server] }

func (c maintainedCluster) Observe(ctx context.Context, op *clusterobject.Operation) (*leadermaintenance.Observation, error) {
	return c.api().Maintenance.Observe(ctx, op)
}

func (c maintainedCluster) Command(ctx context.Context, node string, command *skeinv1.HostCommand) error {
	return c.api().Maintenance.Command(ctx, node, command)
}

func (c maintainedCluster) StepDown(ctx context.Context) error {
	return c.api().Maintenance.StepDown(ctx)
}

// nodeUsage collects the usage of Pods, Services and volumes from nodes.
type nodeUsage struct {
	self    string // this node's name
	cluster *clusterGroup
	network *networkGroup
	node    *node.Node
}

func (u nodeUsage) Samples(ctx context.Context, node string, pods []string) ([]*skeinv1.ContainerSample, error) {
	if node == u.self {
		return u.node.Samples(ctx, pods...)
	}
	res, err := u.cluster.Inside(node).PodSamples(ctx, &skeinv1.PodSamplesRequest{PodUids: pods})
	if err != nil {
		return nil, err
	}
	return res.GetContainers(), nil
}

func (u nodeUsage) Traffic(ctx context.Context, node string, services []string) ([]*skeinv1.ServiceTraffic, error) {
	if node == u.self {
		return dataPlaneReport{DataPlane: u.network.dataplane}.Traffic(ctx, services...)
	}
	res, err := u.cluster.Inside(node).ServiceTraffic(ctx, &skeinv1.ServiceTrafficRequest{Services: services})
	if err != nil {
		return nil, err
	}
	return res.GetServices(), nil
}

func (u nodeUsage) Requests(ctx context.Context, node string, objects []string) (map[string]int64, error) {
	count := u.network.activity.RouterRequests
	if node != u.self {
		count = u.cluster.Router(node).RouterRequests
	}
	res, err := count(ctx, &skeinv1.RouterRequestsRequest{Objects: objects})
	return res.GetStarted(), err
}

func (u nodeUsage) OpenByEndpoint(ctx context.Context, node string, addresses []string) (map[string]int64, error) {
	if node == u.self {
		return u.network.dataplane.OpenByEndpoint(ctx, addresses)
	}
	res, err := u.cluster.Inside(node).ServiceTraffic(ctx, &skeinv1.ServiceTrafficRequest{Endpoints: addresses})
	if err != nil {
		return nil, err
	}
	return res.GetOpenByEndpoint(), nil
}

func (u nodeUsage) VolumeUsage(ctx context.Context, node string, sizes map[string]int64) (*skeinv1.VolumeUsageResponse, error) {
	if node == u.self {
		return u.node.VolumeUsage(ctx, sizes)
	}
	return u.cluster.Storage(node).VolumeUsage(ctx, &skeinv1.VolumeUsageRequest{Sizes: sizes})
}
