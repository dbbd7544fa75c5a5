package dockerguard

import (
	"errors"
	"fmt"
	"io/fs"
	"net/netip"
	"os"
	"path/filepath"
	"strings"

	"github.com/skein-dev/skein/internal/storage/atomicfile"
)

// SystemUnitDir is the directory of the host's own systemd units.
const SystemUnitDir = "/etc/systemd/system"

const bootUnitName = "skein-gateways.service"

// The unit precedes sysinit.target, and with that all ordinary services and sockets.
const bootUnitText = `[Unit]
Description=Gateway addresses of the Docker networks that skein runs
DefaultDependencies=no
Before=sysinit.target

[Install]
WantedBy=sysinit.target

[Service]
Type=oneshot
`

// A BootUnit is the systemd unit that adds addresses to lo at boot. A program that listens on the gateway of
// a Docker network may start before the agent, and Docker may have been removed.
type BootUnit struct {
	Dir     string // of the units
	DataDir string // identifies the agent that maintains it
}

func (u BootUnit) header() string {
	return fmt.Sprintf("# Written by the skeind of %q, and removed by \"skeind cleanup\".\n", filepath.Clean(u.DataDir))
}

func (u BootUnit) paths() (unit, link string) {
	return filepath.Join(u.Dir, bootUnitName), filepath.Join(u.Dir, "sysinit.target.wants", bootUnitName)
}

// SetBootAddresses replaces the addresses for the next boot. Without any, it removes the unit.
func (u BootUnit) SetBootAddresses(addresses []netip.Addr) error {
	if len(addresses) == 0 {
		return u.Remove()
	}

	var text strings.Builder
	text.WriteString(u.header() + bootUnitText)
	for _, addr := range addresses {
		fmt.Fprintf(&text, "ExecStart=ip address replace %s/32 dev lo scope host label lo:skein\n", addr)
	}

	unit, link := u.paths()
	if err := os.MkdirAll(filepath.Dir(link), 0o755); err != nil {
		return err
	}
	if err := atomicfile.Write(unit, []byte(text.String())); err != nil {
		return err
	}
	if err := os.Symlink(unit, link); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	return errors.Join(os.Chmod(unit, 0o644), atomicfile.SyncDir(filepath.Dir(link)))
}

// Remove removes the unit, unless it belongs to another agent.
func (u BootUnit) Remove() error {
	unit, link := u.paths()
	text, _ := os.ReadFile(unit) // most hosts have none
	if !strings.HasPrefix(string(text), u.header()) {
		return nil
	}

	if err := os.Remove(link); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return os.Remove(unit)
}
