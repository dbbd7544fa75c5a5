package agent

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"time"

	"github.com/skein-dev/skein/agent/cluster/bootstrap"
	"github.com/skein-dev/skein/agent/node/imagegc"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/networking"
	mirrorprocess "github.com/skein-dev/skein/agent/volume/mirror/process"
	"github.com/skein-dev/skein/internal/protocol/compat"
	"github.com/skein-dev/skein/runtime/overlay"
)

// DefaultPort is the TCP and UDP port that agents listen on.
const DefaultPort = 7373

// DefaultFormat is the newest stored format of objects, log entries and files that this build
// supports. The build also reads all earlier formats.
const DefaultFormat = compat.Format

// Default and maximum number of Pods per node.
const (
	DefaultPodLimit = 250
	maxPodLimit     = 1000
)

// Config holds an agent's settings and dependencies.
type Config struct {
	DataDir   string // state that survives a reboot; mode 0700
	RunDir    string // volatile state: namespaces and runc's state
	Socket    string // local API socket for root; empty disables it
	ShimDir   string // directory shared by the shim and the agents that it starts
	Listen    netip.AddrPort
	Advertise netip.AddrPort // address that other nodes use; detected if zero
	Name      string
	Labels    map[string]string

	Init bool     // create a cluster, unless a node in Join already has one
	Join []string // ip:port of nodes to join through
	// Addresses is the initial address pool for Services in a new cluster, in AddressPool syntax.
	Addresses []string
	Token     string // join token
	// PodCIDR and ServiceCIDR are the address ranges of a new cluster. Zero selects the default, or
	// the range of the existing cluster.
	PodCIDR, ServiceCIDR netip.Prefix
	// HostNetworks lists the networks that the ranges must not overlap. If it is nil, overlaps are
	// neither refused nor reported.
	HostNetworks func() ([]overlay.HostNetwork, error)

	SnapshotDir   string        // directory for cluster snapshots, written while this node is a voter; empty disables them
	SnapshotEvery time.Duration // defaults to 1h
	SnapshotKeep  int           // defaults to 24
	// SnapshotPassphraseFile is the path of a file with a passphrase that lets any cluster decrypt
	// the Secrets in the snapshots. If the path is empty, only this cluster can decrypt them.
	SnapshotPassphraseFile string

	RegistryConfig string // see registry.Options.ConfigDir
	RegistryKeys   string // path of a Docker config.json
	// RegistryDial, if set, is used instead of the host's network to connect to registries.
	RegistryDial func(ctx context.Context, network, addr string) (net.Conn, error)

	// PublicCA makes Let's Encrypt the default source of certificates. It is false in labs and tests.
	PublicCA bool

	EncryptPods bool   // encrypt Pod traffic between nodes; Pods cannot reach nodes that do not encrypt
	PodNetwork  string // an overlay.Mode; defaults to auto

	ManageFirewall bool // maintain skein's chains in iptables
	LocalAPI       bool // close the port of Listen to other machines

	SeccompDir string // directory of seccomp profiles that Pods may use; optional

	// AddressProgram is the absolute path of the program that routes the addresses of pools whose
	// provider is "program". It is optional.
	AddressProgram string

	ForbidUpgrades bool // refuse upgrades through the API

	ImageGC imagegc.Policy // when to delete unused images

	LogRetention time.Duration // how long logs and Events are archived; 0 disables the archive
	LogDiskShare float64       // fraction of the disk that the archive may use

	CgroupParent string // parent cgroup of all containers, relative to each controller's mount
	PodLimit     int64  // maximum number of Pods on this node
	DemoImages   bool   // import the embedded demo images

	Runc         func() ([]byte, error) // returns the runc binary
	Resident     func() ([]byte, error) // returns the binary that starts containers instead of runc; may be nil
	PauseProgram func() ([]byte, error) // returns the shim binary, which holds a Pod's shared PID namespace
	RuncVersion  string                 // for display
	Demo         func() ([]byte, error) // returns the archive of demo images
	UnpackArgs   []string               // command of the child process that unpacks layers
	CopyArgs     []string               // command of the child process that copies files to and from containers
	Version      string
	Format       uint32 // newest supported stored format; defaults to DefaultFormat
	Logger       *slog.Logger
	Announcement func(string) // prints a one-time message for the operator
	Heartbeat    func() error // reports to the shim that the agent is healthy; nil without a shim

	Host Host // the agent's environment; the zero value is the real host
}

// A UsageError reports an invalid configuration.
type UsageError = bootstrap.UsageError

// A RemovedError reports that this node was removed from its cluster and no longer runs any Pods.
type RemovedError = bootstrap.RemovedError

// checkAddresses validates the flags that configure addresses, each on its own.
func (c *Config) checkAddresses() error {
	if len(c.Addresses) > 0 && !c.Init {
		return &UsageError{Text: "--addresses can only be used when creating a cluster", Hint: "to add addresses to an existing cluster, apply an AddressPool"}
	}
	if c.AddressProgram != "" && !filepath.IsAbs(c.AddressProgram) {
		return &UsageError{Text: fmt.Sprintf("--address-program %q: must be an absolute path", c.AddressProgram)}
	}
	if err := networking.CheckPodRange(c.PodCIDR); c.PodCIDR.IsValid() && err != nil {
		return &UsageError{Text: fmt.Sprintf("--pod-cidr %s %v", c.PodCIDR, err)}
	}
	if err := networking.CheckServiceRange(c.ServiceCIDR); c.ServiceCIDR.IsValid() && err != nil {
		return &UsageError{Text: fmt.Sprintf("--service-cidr %s %v", c.ServiceCIDR, err)}
	}
	return nil
}

// check applies defaults and validates the configuration.
func (c *Config) check() error {
	if err := c.checkAddresses(); err != nil {
		return err
	}
	if c.DataDir == "" {
		c.DataDir = "/var/lib/skein"
	}
	if c.RunDir == "" {
		c.RunDir = filepath.Join(c.DataDir, "run")
	}
	if c.ShimDir == "" {
		c.ShimDir = filepath.Join(c.DataDir, "keeper")
	}
	if !c.Listen.IsValid() {
		c.Listen = netip.AddrPortFrom(netip.IPv4Unspecified(), DefaultPort)
	}
	if c.Name == "" {
		host, err := os.Hostname()
		if err != nil {
			return fmt.Errorf("get hostname: %w", err)
		}
		c.Name = host
	}
	if err := object.ValidName(c.Name); err != nil {
		return &UsageError{Text: fmt.Sprintf("node name %q: %v", c.Name, err), Hint: "set a valid name with --name"}
	}
	if c.CgroupParent == "" {
		c.CgroupParent = "/skein"
	}
	if c.SnapshotEvery == 0 {
		c.SnapshotEvery = time.Hour
	}
	if c.SnapshotKeep == 0 {
		c.SnapshotKeep = 24
	}
	if c.SnapshotEvery < time.Second || c.SnapshotKeep < 1 {
		return &UsageError{Text: "--snapshot-every must be at least 1s, and --snapshot-keep must be at least 1"}
	}
	if c.Format == 0 {
		c.Format = DefaultFormat
	}
	switch c.PodNetwork {
	case "", "auto", "tunnel", "direct":
	default:
		return &UsageError{Text: fmt.Sprintf("--pod-network %q: must be auto, tunnel or direct", c.PodNetwork)}
	}
	if c.PodLimit == 0 {
		c.PodLimit = DefaultPodLimit
	}
	if c.PodLimit < 1 || c.PodLimit > maxPodLimit {
		return &UsageError{Text: fmt.Sprintf("--max-pods %d: must be between 1 and %d", c.PodLimit, maxPodLimit)}
	}
	if c.Logger == nil {
		return errors.New("a logger is required")
	}
	return nil
}

// Check validates cfg without changing anything on the host.
func Check(cfg Config) error {
	if err := cfg.check(); err != nil {
		return err
	}
	if err := cfg.enrollment().Check(); err != nil {
		return err
	}
	if err := bootstrap.CheckRunningAgent(cfg.ShimDir); err != nil {
		return err
	}
	return checkMirrorProcess(cfg)
}

// checkMirrorProcess refuses a mirror process that is too old for this build.
func checkMirrorProcess(cfg Config) error {
	return bootstrap.CheckMirrorProcess(mirrorprocess.Find(mirrorConfig(cfg).RunDir))
}
