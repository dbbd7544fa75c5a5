package install

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/internal/storage/atomicfile"
	"github.com/skein-dev/skein/runtime/shim"
)

const (
	serviceUnit    = "skein.service"
	supervisorUnit = "skein-upgrade.service"
)

// A System is the operating system of a host. It has no defaults, so a test cannot reach the real
// one by accident.
type System struct {
	// Run runs a program with additional environment variables, and returns its standard output.
	Run     func(ctx context.Context, env []string, program string, args ...string) (string, error)
	Now     func() Instant
	UnitDir string
	DpkgDir string
}

// ServiceSystem returns the real system if this process belongs to the systemd service "skein".
func ServiceSystem() (System, bool) { return unitSystem(serviceUnit) }

// SupervisorSystem returns the real system if this process belongs to the supervisor's unit.
func SupervisorSystem() (System, bool) { return unitSystem(supervisorUnit) }

func unitSystem(unit string) (System, bool) {
	cgroups, err := os.ReadFile("/proc/self/cgroup")
	if err != nil || !inUnit(string(cgroups), unit) {
		return System{}, false
	}
	return System{Run: runProgram, Now: uptime, UnitDir: "/etc/systemd/system", DpkgDir: "/var/lib/dpkg"}, true
}

// inUnit reports whether the content of /proc/PID/cgroup places a process directly in a system unit.
func inUnit(cgroups, unit string) bool {
	return slices.ContainsFunc(strings.Fields(cgroups), func(line string) bool {
		return strings.HasSuffix(line, ".slice/"+unit) && !strings.Contains(line, "/user@")
	})
}

func uptime() Instant {
	var t unix.Timespec
	_ = unix.ClockGettime(unix.CLOCK_BOOTTIME, &t) // every supported kernel has this clock
	return Instant{Boot: shim.BootID(), Uptime: time.Duration(t.Nano())}
}

// maxErrorOutput limits the output in an error, which is stored in the Raft log.
const maxErrorOutput = 400

func runProgram(ctx context.Context, env []string, program string, args ...string) (string, error) {
	var stderr bytes.Buffer
	cmd := exec.CommandContext(ctx, program, args...)
	cmd.Env = append(os.Environ(), env...)
	cmd.Stderr = &stderr
	cmd.WaitDelay = time.Second
	out, err := cmd.Output()
	if err == nil || errors.Is(err, exec.ErrWaitDelay) {
		return string(out), nil
	}
	if text := strings.Join(strings.Fields(stderr.String()), " "); text != "" {
		err = fmt.Errorf("%w: %s", err, strings.ToValidUTF8(text[:min(len(text), maxErrorOutput)], ""))
	}
	return "", fmt.Errorf("%s: %w", filepath.Base(program), err)
}

// requireService returns an error unless the parent of this process, the shim, is the service's main
// process.
func (s System) requireService(ctx context.Context) error {
	pid, err := s.Run(ctx, nil, "systemctl", "show", "--property=MainPID", "--value", serviceUnit)
	if err == nil && strings.TrimSpace(pid) != strconv.Itoa(os.Getppid()) {
		return errors.New("this agent is not the host's " + serviceUnit)
	}
	return err
}

// Reboot begins an orderly reboot. After an error, the host stays up.
func (s System) Reboot(ctx context.Context) error {
	if err := s.requireService(ctx); err != nil {
		return err
	}
	_, err := s.Run(ctx, nil, "systemctl", "reboot")
	if exit := new(exec.ExitError); errors.As(err, &exit) && !exit.Exited() {
		return nil // it was killed, so systemd may have received the request
	}
	return err
}

const unitText = `# Written by skeind for "skein cluster upgrade", and removed when the upgrade is final.
[Unit]
Description=skein upgrade supervisor
RequiresMountsFor=%[1]q
ConditionPathExists=%[1]s/job.json
StartLimitIntervalSec=0

[Service]
ExecStart="%[1]s/skeind" %[2]s %[1]q
Restart=on-failure
RestartSec=5
OOMScoreAdjust=-999

[Install]
WantedBy=multi-user.target
`

// unitFiles returns the supervisor's unit and the link that starts it at boot.
func (s System) unitFiles() (unit, link string) {
	return filepath.Join(s.UnitDir, supervisorUnit), filepath.Join(s.UnitDir, "multi-user.target.wants", supervisorUnit)
}

// enableSupervisor durably installs the supervisor's unit. "systemctl enable" does not sync its link.
func (s System) enableSupervisor(ctx context.Context, dir jobDir) error {
	if err := s.requireService(ctx); err != nil {
		return err
	}
	unit, link := s.unitFiles()
	if err := os.MkdirAll(filepath.Dir(link), 0o755); err != nil {
		return err
	}
	if err := atomicfile.Write(unit, fmt.Appendf(nil, unitText, string(dir), SuperviseCommand)); err != nil {
		return err
	}
	if err := os.Symlink(unit, link); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	if err := errors.Join(os.Chmod(unit, 0o644), atomicfile.SyncDir(filepath.Dir(link))); err != nil {
		return err
	}
	_, err := s.Run(ctx, nil, "systemctl", "daemon-reload")
	return err
}

func (s System) removeSupervisor() error {
	unit, link := s.unitFiles()
	return errors.Join(os.RemoveAll(link), os.RemoveAll(unit))
}
