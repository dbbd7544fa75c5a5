package backend

import (
	"context"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/identity"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/scheduling"
	"github.com/skein-dev/skein/consensus"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

// Consensus is the agreed state and the way to change it.
type Consensus interface {
	Store() *state.Store
	Commit(ctx context.Context, txn *logv1.Txn) (uint64, error)
	Confirm(ctx context.Context) error
	IsLeader() bool
	Leader() string
	LeaderChanged() <-chan struct{}
	Contact() time.Time
	CaughtUp() bool
	Members() ([]consensus.Member, uint64, error)
	Progress(name string) (consensus.Progress, bool)
	Remove(ctx context.Context, name string, prevIndex uint64) error
	TransferLeadership(ctx context.Context, name string) error
}

// Duties is the leader's half of this agent, which hears what nodes say of
// each other.
type Duties interface {
	Suspect(reporter string, report *skeinv1.SuspectRequest)
	StreamOpened(node string)
	StreamClosed(node string)
	Heard(node string) // a report of its own came in
	// Lease grants a node leases of its own Pods, by uid.
	Lease(ctx context.Context, node string, pods []string) (granted []string, err error)
	// LeaseAddresses grants a node addresses of pools, and takes back what it has let go.
	LeaseAddresses(ctx context.Context, node string, claims []*skeinv1.AddressClaim) (granted []string, err error)
	// EndpointsAcked hears up to where a node has let go of endpoints that go, and Released
	// waits for all to have let go of one Pod.
	EndpointsAcked(node string, index uint64)
	DrainEndpoint(ctx context.Context, key state.Key, uid string) (late []string, err error)
	RecordEvent(event *corev1.Event) // an event about one of its Pods
}

// Peers reaches other agents.
type Peers interface {
	Client(node string) skeinv1connect.PeerServiceClient
	Inside(node string) skeinv1connect.InsidePeerServiceClient
	Layers(node string) skeinv1connect.LayerServiceClient
	Records(node string) skeinv1connect.ExplainPeerServiceClient
	Images(node string) skeinv1connect.ImagePeerServiceClient
	Storage(node string) skeinv1connect.StoragePeerServiceClient
	Transport() http.RoundTripper // of URLs http://<node>/…
	Addr(node string) (netip.AddrPort, bool)
	// Votes tells whether a node votes, for an agent that takes no part in raft.
	Votes(node string) bool
	// Probe tries to reach a node by fresh datagrams.
	Probe(ctx context.Context, node string, addr netip.AddrPort, epoch uint64) skeinv1.ProbeResult
	// Health is what gossip says of every node, by name.
	Health() map[string]Health
}

// Health is what a node says of itself by gossip, and what others say of it.
type Health struct {
	State    string // alive, suspect, dead
	Voter    bool
	CPU      float64
	Memory   float64 // used, of all, 0…1
	Disk     float64
	Pressure string // what it is short of, or empty
	Seen     time.Time
}

// Pods reaches the Pods that run on this machine. What is not there is an error
// that wraps NotFound.
type Pods interface {
	PodLogs(ctx context.Context, req *skeinv1.PodLogsRequest, send func(*skeinv1.LogsResponse) error) error
	PodExec(ctx context.Context, req ExecRequest) (int, error)
}

// ExecRequest is a program to run in a container on this machine.
type ExecRequest struct {
	UID       string
	Container string
	Command   []string
	User, Dir string // as in ExecStart
	Env       []string
	TTY       bool
	Stdin     io.Reader
	Stdout    io.Writer
	Stderr    io.Writer
	Size      *skeinv1.TerminalSize // of the terminal as the program begins; nil: not known
	Resize    <-chan *skeinv1.TerminalSize
}

// Images is this machine's store of images.
type Images interface {
	// Import keeps an archive and tells what it held.
	Import(ctx context.Context, r io.Reader) ([]object.ImageSpec, error)
	// Blob reads a piece of an image from an offset on, also one that is coming in.
	Blob(ctx context.Context, digest string, offset int64) (r io.ReadCloser, size int64, err error)
	// Find answers for the desk of a blob that is here.
	Find(node string, req *skeinv1.FindBlobRequest) *skeinv1.FindBlobResponse
}

// Voting is what a node holds so that it may vote.
type Voting interface {
	// Accept keeps what only voters may know.
	Accept(sealingKey []byte) error
	// Authority opens the cluster's CA out of the log. It needs the sealing key.
	Authority(ctx context.Context) (*identity.Authority, error)
}

// Config is what a Server needs.
type Config struct {
	Name       string
	Version    string
	Versions   *skeinv1.VersionResponse
	Consensus  Consensus
	Duties     Duties
	Peers      Peers
	Pods       Pods
	Containers Containers
	Volumes    Volumes
	Backups    Backups
	Restores   RestorePlacer
	Copies     VolumeCopies // of volumes; nil: this agent has nothing to do with any
	DataPlane  DataPlane
	Images     Images
	Holdings   Holdings
	// Pulls tells of images that are on their way here, and when one begins or
	// ends; nil: none ever.
	Pulls  func() (pulls []*skeinv1.ImagePull, changed <-chan struct{})
	Voting Voting
	Sealer object.Sealer // of Secrets; nil: there can be none
	Format func() uint32 // newest that may be written, see object.Format; nil: any
	// FormatHeldBack names the nodes for which that is older than what this build writes, ""
	// if it is not; nil: the same.
	FormatHeldBack func() string
	Replica        Replica           // nil where there is none
	Throttles      func() []Throttle // that the leader holds here; nil: none
	// Records tell what this machine has written down of its Pods; nil: nothing.
	Records Records
	// Refusal says why no node takes a Pod now, where this node leads; nil: nobody can tell.
	Refusal func(state.Key) (why *scheduling.Refusal, told bool)
	// Simulate returns where the leader would place groups of Pods that do not exist. The Pods of
	// groups[i] share volumes[i].
	Simulate func(groups [][]*corev1.Pod, volumes []scheduling.Claim) ([]scheduling.Choice, error)
	// Pressure names what this machine is short of now, by the type of the
	// condition that says so; nil: nothing.
	Pressure func() map[string]string
	Cluster  Cluster
	Now      func() time.Time // the wall clock, for what others are told; nil: time.Now
	UID      func() string
	Random   io.Reader
	Logger   *slog.Logger
}

// Volumes are the persistent volumes of this machine.
type Volumes interface {
	// VolumeUsage tells what they hold. The leader says what each may grow to, by ID.
	VolumeUsage(ctx context.Context, sizes map[string]int64) (*skeinv1.VolumeUsageResponse, error)
}

// A Throttle is something that the leader holds back so that one trouble does not
// become another.
type Throttle struct {
	Name  string    `json:"name"`           // verdicts, moves, node or new-leader
	Node  string    `json:"node,omitempty"` // of which it is held
	Since time.Time `json:"since"`
	Until time.Time `json:"until"`
	Open  bool      `json:"open"` // it may be held for longer than that
	Why   string    `json:"why"`
}

// Cluster is what a newcomer must be told.
type Cluster struct {
	ID         string
	CA         []byte // DER
	GossipKeys func() [][]byte
	// Own is this node's address as others reach it.
	Advertise func() netip.AddrPort
	// Epoch is the newest epoch of the cluster that this node obeys, as the CA
	// has signed it; nil: the first one.
	Epoch func() *skeinv1.SignedEpoch
}

// Containers reaches into the containers that run on this machine. What is not there
// is an error that wraps NotFound; why files were not copied, a CopyError.
type Containers interface {
	PodAttach(ctx context.Context, req AttachRequest) (int, error)
	PodCopyOut(ctx context.Context, req *skeinv1.CopyOutRequest, w io.Writer) (notices []string, err error)
	PodCopyIn(ctx context.Context, req *skeinv1.CopyInStart, r io.Reader) (notices []string, err error)
	PodDial(ctx context.Context, uid string, port uint16) (net.Conn, error)
	Usage(ctx context.Context) ([]*skeinv1.ContainerUsage, error)
	// Samples reads what the containers of some Pods have used so far, by the Pods' uids;
	// of all Pods where none is named.
	Samples(ctx context.Context, pods ...string) ([]*skeinv1.ContainerSample, error)
}

// An AttachRequest is what is joined to a container on this machine.
type AttachRequest struct {
	UID       string
	Container string
	Stdin     io.Reader // nil: none
	Stdout    io.Writer
	Stderr    io.Writer
	Size      *skeinv1.TerminalSize
	Resize    <-chan *skeinv1.TerminalSize
	Replay    bool
}

// A CopyError is what a container's file system said of a copy.
type CopyError struct{ Err error }

func (e CopyError) Error() string { return e.Err.Error() }

// Unwrap returns Err.
func (e CopyError) Unwrap() error { return e.Err }

// Records tell what a machine has written down of its Pods.
type Records interface {
	// PodRecord reads an object.Record as JSON. What is not there is an error that
	// wraps NotFound.
	PodRecord(uid string) ([]byte, error)
}

// DataPlane tell what this node believes of the cluster's network, and try it.
type DataPlane interface {
	Inspect(ctx context.Context, pods map[string]netip.Addr) (*skeinv1.InspectResponse, error)
	// Traffic tells what has come to some Services through this node, by NAMESPACE/NAME; to
	// all Services where none is named.
	Traffic(ctx context.Context, services ...string) ([]*skeinv1.ServiceTraffic, error)
	// OpenByEndpoint counts the open connections that have come to each of some addresses of
	// Pods through this node.
	OpenByEndpoint(ctx context.Context, addresses []string) (map[string]int64, error)
}

// Holdings are the images of this machine, for people.
type Holdings interface {
	// Holds lists what is here.
	Holds(ctx context.Context) ([]*skeinv1.HeldImage, error)
	// PullHere brings an image here and tells how far it is, at the end for certain.
	PullHere(ctx context.Context, ref string, tell func(*skeinv1.ImagePull) error) error
	// Inspect resolves a reference and returns the image's configuration.
	Inspect(ctx context.Context, ref string, policy skeinv1.PullPolicy) (*skeinv1.InspectImageResponse, error)
	// Copy stores a complete copy of a pushed image that the nodes in sources have.
	Copy(ctx context.Context, img object.ImageSpec, sources []string) error
	// GiveUp takes images away, or only says which.
	GiveUp(ctx context.Context, req *skeinv1.GiveUpImagesRequest) ([]*skeinv1.ImageEntry, error)
	// BeginPush begins to take an archive in of which parts may be here.
	BeginPush(ctx context.Context, entries []*skeinv1.PushEntry) (Push, error)
	// Having lists other machines that may have a blob, and ReadFrom reads it there.
	Having(digest string) []string
	ReadFrom(ctx context.Context, node, digest string) (io.ReadCloser, error)
	// Touched tells that what is here has changed.
	Touched()
	// Familiar is the form of a reference that images are listed by.
	Familiar(ref string) (string, error)
}

// A Push is an archive of which only those parts come that are not here.
type Push interface {
	// Lacks lists the entries that are to come.
	Lacks() []int
	Take(entry int, r io.Reader) error
	// Finish names what came, the one image that ref means if ref is not empty.
	Finish(ref string) ([]object.ImageSpec, error)
	Close()
}

// A Replica is what an agent without a vote keeps of the agreed objects: the
// Nodes, the Images and the Pods that are its own.
type Replica interface {
	Store() *state.Store
	Contact() time.Time // when it was last up to date, zero if not since the start
}
