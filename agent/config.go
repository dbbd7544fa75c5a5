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

	"github.com/skein-dev/skein/agent/bootstrap"
	"github.com/skein-dev/skein/agent/node/imagegc"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/networking"
	"github.com/skein-dev/skein/runtime/runc"
)

// DefaultPort is where agents listen, TCP and UDP.
const DefaultPort = 7373

// DefaultFormat is the newest form of objects, log entries and files that this
// build reads and writes. It reads all before it.
const DefaultFormat = object.FormatNewest

// How many Pods a node takes unless it is told, and at most.
const (
	DefaultPodLimit = 250
	maxPodLimit     = 1000
)

// Config is what the operator says of one agent, and what it is handed of the
// world.
type Config struct {
	DataDir   string // state that survives a reboot, 0700
	RunDir    string // what does not: namespaces, runc's own state
	Socket    string // of root on this machine; empty: none
	ShimDir   string // where the shim and its agents meet
	UsersDir  string // where Pods with users of their own find their roots; every user can walk to it
	Listen    netip.AddrPort
	Advertise netip.AddrPort // how others reach this machine; zero: found out
	Name      string
	Labels    map[string]string

	Init bool     // make a new cluster, unless one of Join is in one
	Join []string // ip:port of machines of the cluster to join
	// Addresses are those that a new cluster may give to Services, as an AddressPool has them.
	Addresses []string
	Token     string // to join with

	SnapshotDir   string        // where to keep snapshots of the cluster, while this node votes; empty: nowhere
	SnapshotEvery time.Duration // 0: 1 h
	SnapshotKeep  int           // 0: 24
	// SnapshotPassphraseFile holds what opens their Secrets on any cluster; empty: they
	// open on this one alone.
	SnapshotPassphraseFile string

	RegistryConfig string // a folder as registry.Options.ConfigDir has it
	RegistryKeys   string // a config.json of docker's
	// RegistryDial reaches registries in the place of this machine's network; nil:
	// that network.
	RegistryDial func(ctx context.Context, network, addr string) (net.Conn, error)

	EncryptPods bool   // what goes to Pods of other machines; with those that do not there is no way
	PodNetwork  string // how Pods reach those of other machines, as fabric.Mode has it; empty: auto

	SeccompDir string // seccomp profiles of this machine that Pods may name; empty: none

	ImageGC imagegc.Policy // when images that nothing needs are given up

	CgroupParent string // of all containers, below each controller's mount
	PodLimit     int64  // how many Pods may run here
	DemoImages   bool   // keep the images that are carried along

	Runc         func() ([]byte, error) // the program
	Resident     func() ([]byte, error) // the program that starts containers in place of runc; may be nil
	PauseProgram func() ([]byte, error) // the shim's program, to hold processes that a Pod shares
	RuncVersion  string                 // of it, for people
	Demo         func() ([]byte, error) // the archive of the carried images
	UnpackArgs   []string               // how to start the child that unpacks layers
	CopyArgs     []string               // how to start the child that copies files in and out of containers
	Version      string
	Format       uint32 // newest that this build reads and writes; 0: DefaultFormat
	Logger       *slog.Logger
	Announcement func(string) // what the operator wants to read once
	Heartbeat    func() error // tells the shim that the agent is well; nil: there is no shim

	Host Host // the machine around the agent; zero: the real one
}

// An UsageError says that the configuration cannot work as it stands.
type UsageError = bootstrap.UsageError

// A RemovedError says that this node is in its cluster no more, and that nothing
// runs here.
type RemovedError = bootstrap.RemovedError

// checkAddresses looks at the addresses that Services are to get.
func (c *Config) checkAddresses() error {
	if len(c.Addresses) == 0 {
		return nil
	}
	if !c.Init {
		return &UsageError{Text: "--addresses is of a new cluster", Hint: "write an AddressPool, and apply it"}
	}
	if err := networking.CheckAddresses(c.Addresses); err != nil {
		return &UsageError{Text: "--addresses: " + err.Error(), Hint: "write 192.0.2.7, 192.0.2.50-59 or 192.0.2.64/28"}
	}
	return nil
}

// check fills in defaults and refuses what cannot work.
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
	if c.UsersDir == "" {
		c.UsersDir = runc.UsersDir(c.DataDir)
	}
	if !c.Listen.IsValid() {
		c.Listen = netip.AddrPortFrom(netip.IPv4Unspecified(), DefaultPort)
	}
	if c.Name == "" {
		host, err := os.Hostname()
		if err != nil {
			return fmt.Errorf("find this machine's name: %w", err)
		}
		c.Name = host
	}
	if err := object.ValidName(c.Name); err != nil {
		return &UsageError{Text: fmt.Sprintf("node name %q: %v", c.Name, err), Hint: "choose one with --name"}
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
		return &UsageError{Text: "snapshots are a second apart at the least, and one or more of them are kept"}
	}
	if c.Format == 0 {
		c.Format = DefaultFormat
	}
	switch c.PodNetwork {
	case "", "auto", "tunnel", "direct":
	default:
		return &UsageError{Text: fmt.Sprintf("--pod-network %q: it is auto, tunnel or direct", c.PodNetwork)}
	}
	if c.PodLimit == 0 {
		c.PodLimit = DefaultPodLimit
	}
	if c.PodLimit < 1 || c.PodLimit > maxPodLimit {
		return &UsageError{Text: fmt.Sprintf("--max-pods %d: it is from 1 to %d", c.PodLimit, maxPodLimit)}
	}
	if c.Logger == nil {
		return errors.New("no logger")
	}
	return nil
}
