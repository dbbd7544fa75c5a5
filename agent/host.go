package agent

import (
	"context"
	"fmt"
	"log/slog"
	"net/http"
	"os"
	"path/filepath"
	"time"

	"github.com/skein-dev/skein/agent/bootstrap"
	"github.com/skein-dev/skein/agent/gossip"
	"github.com/skein-dev/skein/agent/hostnet"
	"github.com/skein-dev/skein/agent/images"
	"github.com/skein-dev/skein/agent/node"
	"github.com/skein-dev/skein/agent/node/containerspec"
	"github.com/skein-dev/skein/agent/node/sysinfo"
	"github.com/skein-dev/skein/agent/node/usage"
	"github.com/skein-dev/skein/agent/volume/backup"
	"github.com/skein-dev/skein/agent/volume/freeze"
	"github.com/skein-dev/skein/consensus"
	"github.com/skein-dev/skein/runtime/disk"
	"github.com/skein-dev/skein/runtime/image"
	"github.com/skein-dev/skein/runtime/image/registry"
	"github.com/skein-dev/skein/runtime/runc"
	"github.com/skein-dev/skein/runtime/volume"
)

// A Host is the machine around an agent. What is nil is made for the machine
// that this program runs on; tests hand in another.
type Host struct {
	Network Network
	// Stores opens what raft keeps in a directory.
	Stores func(dir string, log *slog.Logger) (*consensus.Stores, error)
	// Driver opens what runs containers here.
	Driver func(Config) (Driver, error)
	// Images opens where their root file systems come from.
	Images func(Config) (images.Store, error)
	// Volumes opens what makes the folders that Pods mount.
	Volumes func(Config) (VolumeStore, error)
	// BackupVolumes is required if Volumes returns anything but a *volume.Store. It gives backups
	// access to those volumes. pods must not be called before the agent runs.
	BackupVolumes func(pods func() freeze.Pods) backup.Volumes
	// Buckets sends the S3 requests of volume backups.
	Buckets http.RoundTripper
	// Registry returns how to open an image at its registry.
	Registry func(Config) images.OpenRepository
	// Machine reads what this machine is and has.
	Machine func(Config) (containerspec.Machine, error)
	// Resolv reads a resolv.conf(5) by which names are looked up as this machine
	// does: from its own network, or else from that of a Pod.
	Resolv func(own bool) string
	// DataPlane opens this machine's part of the cluster's network. upstreams lists whom it
	// asks for names that are not the cluster's.
	DataPlane func(cfg Config, upstreams func() []string, log *slog.Logger) (DataPlane, error)
	// Disk is what holds the data directory.
	Disk func(Config) (disk.Medium, error)
	// Load returns how to measure how busy it is.
	Load func(Config) func() (gossip.Load, error)
	// Now reads the wall clock. It may jump: no duration is measured with it.
	Now func() time.Time
}

// A Network connects an agent to other hosts.
type Network = hostnet.Network

// A Driver runs containers, and notices what becomes of them until ctx ends.
type Driver = bootstrap.Driver

// VolumesDir is the folder in the data directory that holds the volumes which outlive Pods.
const VolumesDir = "persistent"

// A VolumeStore makes the volumes of one machine; volume.Store is the real one.
type VolumeStore interface {
	node.Volumes
	usage.VolumeStore
	Pods() ([]string, error)
	// Close forgets all that is kept in memory. It is for a machine whose Pods are
	// gone.
	Close() error
}

// complete fills in the real world where no other was handed in.
func (w *Host) complete(log *slog.Logger) {
	if w.Now == nil {
		w.Now = time.Now
	}
	if w.Network == nil {
		w.Network = hostnet.Kernel{}
	}
	if w.Stores == nil {
		w.Stores = consensus.OpenStores
	}
	if w.Driver == nil {
		w.Driver = func(cfg Config) (Driver, error) { return openRunc(cfg, log) }
	}
	if w.Images == nil {
		w.Images = func(cfg Config) (images.Store, error) {
			return image.Open(image.Options{
				Dir: filepath.Join(cfg.DataDir, "images"), UnpackCommand: cfg.UnpackArgs, Logger: log,
			})
		}
	}
	if w.Volumes == nil {
		w.Volumes = func(cfg Config) (VolumeStore, error) {
			return volume.Open(volume.Config{
				StateDir: volumeDirs(cfg)[0], RunDir: volumeDirs(cfg)[1], KeepDir: filepath.Join(cfg.DataDir, VolumesDir), MountsDir: cfg.RunDir,
			})
		}
	}
	if w.Registry == nil {
		w.Registry = func(cfg Config) images.OpenRepository { return openRegistry(cfg, log) }
	}
	if w.Machine == nil {
		w.Machine = machine
	}
	if w.Resolv == nil {
		w.Resolv = sysinfo.Resolv
	}
	if w.DataPlane == nil {
		w.DataPlane = openDataPlane
	}
	if w.Disk == nil {
		w.Disk = func(cfg Config) (disk.Medium, error) { return disk.Folder(cfg.DataDir) }
	}
	if w.Load == nil {
		w.Load = func(cfg Config) func() (gossip.Load, error) {
			return gossip.NewSampler(os.DirFS("/proc"), sysinfo.DiskUse(cfg.DataDir)).Sample
		}
	}
}

// openRunc opens the runtime of this machine: runc, as it is carried.
func openRunc(cfg Config, log *slog.Logger) (Driver, error) {
	bytes, err := cfg.Runc()
	if err != nil {
		return nil, fmt.Errorf("carry out runc: %w", err)
	}
	program, err := runc.Seal("runc", bytes)
	if err != nil {
		return nil, fmt.Errorf("carry out runc: %w", err)
	}
	var resident *os.File
	if cfg.Resident != nil {
		if bytes, err = cfg.Resident(); err == nil {
			resident, err = runc.Seal("resident", bytes)
		}
		if err != nil {
			return nil, fmt.Errorf("load the resident program: %w", err)
		}
	}
	return runc.New(runc.Config{
		Program:      program,
		Resident:     resident,
		StateDir:     filepath.Join(cfg.DataDir, "containers"),
		RunDir:       cfg.RunDir,
		ShimDir:      cfg.ShimDir,
		CgroupParent: cfg.CgroupParent,
		Volumes:      volumeDirs(cfg),
		SeccompDir:   cfg.SeccompDir,
		UsersDir:     cfg.UsersDir,
		PauseProgram: cfg.PauseProgram,
		CopyCommand:  cfg.CopyArgs,
		Logger:       log,
	})
}

// volumeDirs are where the volumes of Pods are: those on disk, and those in memory.
func volumeDirs(cfg Config) []string {
	return []string{filepath.Join(cfg.DataDir, "volumes"), filepath.Join(cfg.RunDir, "volumes")}
}

// openRegistry joins the registry's client with what the operator says of it.
func openRegistry(cfg Config, log *slog.Logger) images.OpenRepository {
	opt := registry.Options{ConfigDir: cfg.RegistryConfig, Dial: cfg.RegistryDial, Logger: log}
	if cfg.RegistryKeys != "" {
		opt.Keys = registry.NewFile(cfg.RegistryKeys)
	}
	client := registry.New(opt)
	return func(ctx context.Context, ref string, keys ...registry.Keys) (images.Repository, error) {
		return client.Open(ctx, ref, keys...)
	}
}
