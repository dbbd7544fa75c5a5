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

	"github.com/skein-dev/skein/agent/auth/audit"
	"github.com/skein-dev/skein/agent/auth/identity"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/networking"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/agent/scheduling"
	"github.com/skein-dev/skein/consensus"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/project/autoupdate"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

// Consensus provides the replicated state and commits changes to it.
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

// Duties is the part of this agent that acts as the leader. It receives the reports that nodes send
// about themselves and each other.
type Duties interface {
	Suspect(reporter string, report *skeinv1.SuspectRequest) error
	StreamOpened(node string)
	StreamClosed(node string)
	Heard(node string) // records that a report arrived from node
	// Lease grants a node leases on its own Pods, identified by UID.
	Lease(ctx context.Context, node string, pods []string) (granted []string, err error)
	// LeaseAddresses grants a node addresses from pools and reclaims those it has released.
	LeaseAddresses(ctx context.Context, node string, claims []*skeinv1.AddressClaim) (granted []string, err error)
	// EndpointsAcked records the log index up to which a node has removed terminating endpoints.
	// DrainEndpoint waits until all nodes have removed the endpoints of one Pod.
	EndpointsAcked(node string, index uint64)
	DrainEndpoint(ctx context.Context, key state.Key, uid string) (late []string, err error)
	RecordEvent(event *corev1.Event) // records an event about one of a node's Pods
	// RecordKills records that some of a Compose project's services with data did not stop in time.
	RecordKills(ctx context.Context, namespace string, services []string) error
}

// Peers provides clients for other agents.
type Peers interface {
	Client(node string) skeinv1connect.PeerServiceClient
	Inside(node string) skeinv1connect.InsidePeerServiceClient
	Layers(node string) skeinv1connect.LayerServiceClient
	Records(node string) skeinv1connect.ExplainPeerServiceClient
	Router(node string) skeinv1connect.RouterPeerServiceClient
	Images(node string) skeinv1connect.ImagePeerServiceClient
	Storage(node string) skeinv1connect.StoragePeerServiceClient
	Transport() http.RoundTripper // for URLs of the form http://<node>/…
	Addr(node string) (netip.AddrPort, bool)
	// Votes reports whether a node is a voter. It is for agents that do not take part in Raft.
	Votes(node string) bool
	// Probe checks whether a node is reachable by sending it new datagrams.
	Probe(ctx context.Context, node string, addr netip.AddrPort, epoch uint64) skeinv1.ProbeResult
	// Health returns the gossiped health of every node, by name.
	Health() map[string]Health
}

// Health is a node's gossiped health: its own reports and its state as seen by other nodes.
type Health struct {
	State    string // alive, suspect or dead
	Voter    bool
	CPU      float64
	Memory   float64 // fraction in use, from 0 to 1
	Disk     float64
	Pressure string // the resource that the node is low on, if any
	Seen     time.Time

	Overloaded bool // the agent is short of CPU
}

// Pods provides access to the Pods on this node. Errors for missing Pods or containers wrap
// NotFound.
type Pods interface {
	PodLogs(ctx context.Context, req *skeinv1.PodLogsRequest, send func(*skeinv1.LogsResponse) error) error
	PodExec(ctx context.Context, req ExecRequest) (int, error)
}

// ExecRequest describes a command to run in a container on this node.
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
	Size      *skeinv1.TerminalSize // initial terminal size; nil if unknown
	Resize    <-chan *skeinv1.TerminalSize
}

// Images is this node's image store.
type Images interface {
	// Import stores an archive and returns the images in it.
	Import(ctx context.Context, r io.Reader) ([]object.ImageSpec, error)
	// Blob reads a blob from offset onwards, even while it is still being downloaded.
	Blob(ctx context.Context, digest string, offset int64) (r io.ReadCloser, size int64, err error)
	// Find answers a node's request to locate a blob. This node coordinates the downloads of that
	// blob.
	Find(node string, req *skeinv1.FindBlobRequest) *skeinv1.FindBlobResponse
}

// Voting holds the secrets that a node needs to be a voter.
type Voting interface {
	// Accept stores the sealing key, which only voters may have.
	Accept(sealingKey []byte) error
	// Authority unseals the cluster's CA from the Raft log. It requires the sealing key.
	Authority(ctx context.Context) (*identity.Authority, error)
}

// Config holds the dependencies of a Server.
type Config struct {
	Name         string
	Versions     *skeinv1.VersionResponse
	Consensus    Consensus
	Duties       Duties
	Peers        Peers
	Pods         Pods
	Containers   Containers
	Volumes      Volumes
	Backups      Backups
	Restores     RestorePlacer
	Snapshotter  Snapshotter
	Releases     Releases     // nil if no controllers run
	Copies       VolumeCopies // nil if this agent does not replicate volumes
	DataPlane    DataPlane
	Placement    Placement
	Router       Router // may be nil
	Activity     Activity
	Images       Images
	ImageManager ImageManager
	History      History // may be nil
	// LogDamage describes why this node runs without its Raft log. It is "" if the log is intact.
	LogDamage string
	// Expel removes a node with a damaged log from Raft; see [consensus.Node.Expel].
	Expel func(ctx context.Context, node string) (index uint64, err error)
	// PackSnapshot writes a tar archive of a path in a snapshot on this node. volume and snapshot are
	// IDs. An error that is due to the path is a CopyError.
	PackSnapshot func(ctx context.Context, volume, snapshot, path string, w io.Writer) (notices []string, err error)
	// ListSnapshot is like PackSnapshot, but lists a directory.
	ListSnapshot func(ctx context.Context, volume, snapshot, path string) (*skeinv1.SnapshotListing, error)
	// CloneVolumes implements ProjectCopyPeerService on this node, and may be nil. It passes each stage
	// and the progress to report, which returns from a stage when all nodes have reached it.
	CloneVolumes func(ctx context.Context, volumes []*skeinv1.VolumeClone, report func(context.Context, *skeinv1.CloneVolumesResponse) error) (*skeinv1.CloneResult, error)
	// RouterLogs sends batches of lines from a log of this node's router.
	RouterLogs func(ctx context.Context, req *skeinv1.RouterLogsRequest, send func(lines []byte) error) error
	// UsageHistory reads this node's usage history. It may be nil.
	UsageHistory func(*skeinv1.NodeUsageHistoryRequest) (*skeinv1.UsageHistoryResponse, error)
	// Pulls returns the image pulls in progress on this node, and a channel that signals when one
	// starts or ends. It may be nil.
	Pulls  func() (pulls []*skeinv1.ImagePull, changed <-chan struct{})
	Voting Voting
	Sealer object.Sealer // encrypts Secrets; if nil, Secrets are unsupported
	Audit  *audit.Log    // nil disables the audit log

	Format func() uint32 // newest writable format; nil means any
	// FormatHeldBack names the nodes that prevent the cluster from using this build's stored
	// format, or returns "" if there are none. The function may be nil.
	FormatHeldBack func() string
	Replica        Replica           // nil if the agent has no local state
	Throttles      func() []Throttle // throttles in effect while this node leads; may be nil
	// Records provides this node's Pod records. It may be nil.
	Records Records
	// Refusal returns the reason that a Pod cannot be scheduled, if this node is the leader. The
	// function may be nil.
	Refusal func(state.Key) (refusal *scheduling.Refusal, known bool)
	// Simulate returns the nodes on which the leader would place groups of hypothetical Pods. The
	// Pods of groups[i] share volumes[i].
	Simulate func(groups [][]*corev1.Pod, volumes []scheduling.Claim) ([]scheduling.Choice, error)
	// Evict calls remove unless a PodDisruptionBudget forbids the disruption of a Pod. remove
	// returns the log index of the deletion. blocked describes each budget that forbids it.
	Evict func(ctx context.Context, pod state.Key, remove func() (uint64, error)) (blocked []string, err error)
	// Resize orders the resize of a Pod with the placement of others; see store.Config. It may be nil.
	Resize func(ctx context.Context, commit func() (uint64, error)) error
	// NodeDown reports whether gossip suspects that a node has failed. It may be nil.
	NodeDown func(node string) bool
	// DialOutward connects to notification targets and webhooks. Nil means outward.Dial.
	DialOutward func(ctx context.Context, network, address string) (net.Conn, error)
	// Buckets sends the S3 requests of cluster backups. Nil means s3bucket.RemoteTransport.
	Buckets http.RoundTripper
	// LookupIP resolves the names of sites. It may be nil.
	LookupIP func(ctx context.Context, network, host string) ([]netip.Addr, error)
	// Pressure describes the resources that this node is low on, by condition type. The function
	// may be nil.
	Pressure func() map[string]string
	// MirrorReports has reports only while this node leads. It may be nil.
	MirrorReports MirrorReports
	Names         VolumeNames // may be nil
	// DiskUsage returns a node's latest report on its disk, while this node leads. It may be nil.
	DiskUsage func(node string) (usage storage.DiskUsage, reported bool)
	Cluster   Cluster
	Now       func() time.Time // wall clock for reported times; defaults to time.Now
	UID       func() string
	Random    io.Reader
	Logger    *slog.Logger
}

// Volumes provides access to the persistent volumes on this node.
type Volumes interface {
	// VolumeUsage returns the disk usage of the volumes. The leader passes each volume's maximum
	// size in sizes, keyed by volume ID.
	VolumeUsage(ctx context.Context, sizes map[string]int64) (*skeinv1.VolumeUsageResponse, error)
}

// Throttle describes an action that the leader is delaying to keep a failure from cascading.
type Throttle struct {
	Name  string    `json:"name"`           // verdicts, moves, node, return, new-leader or joins
	Node  string    `json:"node,omitempty"` // the affected node
	Since time.Time `json:"since"`
	Until time.Time `json:"until"`
	Open  bool      `json:"open"` // if set, Until may be extended
	Why   string    `json:"why"`
}

// Cluster holds the information that a joining node needs.
type Cluster struct {
	ID         string
	CA         []byte // DER
	Ranges     networking.Ranges
	GossipKeys func() [][]byte
	// Advertise returns the address at which other nodes reach this one.
	Advertise func() netip.AddrPort
	// Epoch returns the newest CA-signed cluster epoch that this node has accepted. Nil means the
	// first epoch.
	Epoch func() *skeinv1.SignedEpoch
	// Generation returns the number of that epoch.
	Generation func() uint64
}

// Containers provides access to the containers on this node. Errors for missing containers wrap
// NotFound, and file copy failures are CopyErrors.
type Containers interface {
	PodAttach(ctx context.Context, req AttachRequest) (int, error)
	PodCopyOut(ctx context.Context, req *skeinv1.CopyOutRequest, w io.Writer) (notices []string, err error)
	PodCopyIn(ctx context.Context, req *skeinv1.CopyInStart, r io.Reader) (notices []string, err error)
	PodDial(ctx context.Context, uid string, port uint16) (net.Conn, error)
	Usage(ctx context.Context) ([]*skeinv1.ContainerUsage, error)
	// Samples returns the cumulative resource usage of the containers in the Pods with the given
	// UIDs, or in all Pods if none is given.
	Samples(ctx context.Context, pods ...string) ([]*skeinv1.ContainerSample, error)
}

// AttachRequest describes the streams to attach to a container on this node.
type AttachRequest struct {
	UID       string
	Container string
	Stdin     io.Reader // may be nil
	Stdout    io.Writer
	Stderr    io.Writer
	Size      *skeinv1.TerminalSize
	Resize    <-chan *skeinv1.TerminalSize
	Replay    bool
}

// CopyError is an error from the file system of a container or a snapshot during a copy.
type CopyError struct{ Err error }

func (e CopyError) Error() string { return e.Err.Error() }

// Unwrap returns Err.
func (e CopyError) Unwrap() error { return e.Err }

// Records provides the records that a node keeps about its Pods.
type Records interface {
	// PodRecord returns an object.Record as JSON. The error wraps NotFound if there is no record.
	PodRecord(uid string) ([]byte, error)
}

// DataPlane reports and tests this node's view of the cluster network.
type DataPlane interface {
	Inspect(ctx context.Context, pods map[string]netip.Addr) (*skeinv1.InspectResponse, error)
	// Traffic returns the traffic through this node to the given Services, named NAMESPACE/NAME, or
	// to all Services if none is given.
	Traffic(ctx context.Context, services ...string) ([]*skeinv1.ServiceTraffic, error)
	// OpenByEndpoint returns the number of open connections through this node to each of the given
	// Pod addresses.
	OpenByEndpoint(ctx context.Context, addresses []string) (map[string]int64, error)
}

// ImageManager implements the image commands for this node.
type ImageManager interface {
	// List returns the images on this node.
	List(ctx context.Context) ([]*skeinv1.HeldImage, error)
	// PullLocal pulls an image to this node. It calls progress during the pull, and always at the
	// end.
	PullLocal(ctx context.Context, ref string, progress func(*skeinv1.ImagePull) error) error
	// Inspect resolves a reference and returns the image's configuration.
	Inspect(ctx context.Context, ref string, policy skeinv1.PullPolicy) (*skeinv1.InspectImageResponse, error)
	// Variants describes a digest for each architecture that can run it.
	Variants(ctx context.Context, q autoupdate.Query, digest string) (autoupdate.Variants, error)
	// Copy fetches a complete copy of a pushed image from the nodes in sources.
	Copy(ctx context.Context, img object.ImageSpec, sources []string) error
	// Remove deletes images and returns them. A dry run only returns them.
	Remove(ctx context.Context, req *skeinv1.GiveUpImagesRequest) ([]*skeinv1.ImageEntry, error)
	// BeginPush starts receiving an image archive. This node may already have some of its entries.
	BeginPush(ctx context.Context, entries []*skeinv1.PushEntry) (Push, error)
	// NodesWithBlob lists other nodes that may have a blob. ReadFrom reads the blob from one of
	// them.
	NodesWithBlob(digest string) []string
	ReadFrom(ctx context.Context, node, digest string) (io.ReadCloser, error)
	// NotifyChanged signals that this node's images have changed.
	NotifyChanged()
	// Familiar returns the short form of a reference. Images are listed under this form.
	Familiar(ref string) (string, error)
}

// Push is an archive upload that transfers only the entries this node is missing.
type Push interface {
	// Missing returns the indexes of the entries that must be uploaded.
	Missing() []int
	Receive(entry int, r io.Reader) error
	// Finish registers the uploaded images. If ref is not empty, it registers only that image.
	Finish(ref string) ([]object.ImageSpec, error)
	Close()
}

// Replica is the local state of a non-voter: the Nodes, the Images and its own Pods.
type Replica interface {
	Store() *state.Store
	Contact() time.Time // time of the last sync; zero if there was none since startup
}
